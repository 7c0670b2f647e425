package command

import (
	"slices"
	"strconv"
)

// Step is one part of a replay: commands that are written together, and the replies required before
// the connection can be used.
type Step struct {
	Cmd     []byte
	Replies int    // number of replies, not counting Pub/Sub messages
	Soft    bool   // an error reply is tolerated, for example from an older server
	What    string // name of the step in error messages
	Alone   bool   // no other command may be in flight, as for any login
}

// Abort is a command that no server implements, so queuing it aborts the transaction.
var Abort = Encode("HOLDFAST.QUEUE.NOT.KEPT")

// subscribeBatch is the maximum number of channels in one replayed SUBSCRIBE.
const subscribeBatch = 512

// Replay returns the commands that restore the state on a new connection after its login.
// Subscriptions come after the settings, because RESP2 does not allow those commands in subscribed
// mode.
func (v *State) Replay() []Step {
	if v == nil {
		return nil
	}
	return append(v.stateSteps(func(*Identity) bool { return true }), v.transientSteps()...)
}

// ReplayByLogin returns a replay in which each command runs under the login that originally sent
// it, because an earlier user may have had permissions that the current one lacks. The connection
// must start with the login first, which is nil for no login. If steps is nil, only one login is
// involved and Replay is sufficient.
func (v *State) ReplayByLogin() (first *Identity, steps []Step) {
	if v == nil || v.login == nil {
		return nil, nil
	}
	earlier := v.earlierLogins()
	if len(earlier) == 0 {
		return nil, nil
	}
	for i, login := range append(earlier, v.login) {
		if i > 0 {
			steps = append(steps, Step{Cmd: Encode("AUTH", login.User, login.Pass), Replies: 1, What: "login", Alone: true})
		}
		steps = append(steps, v.stateSteps(login.sameUser)...)
	}
	return earlier[0], append(steps, v.transientSteps()...)
}

// earlierLogins returns the previous logins whose changes are still in effect. The nil login comes
// first, because a connection cannot return to the unauthenticated state.
func (v *State) earlierLogins() (all []*Identity) {
	add := func(login *Identity) {
		switch {
		case login.sameUser(v.login) || slices.ContainsFunc(all, login.sameUser):
		case login == nil:
			all = slices.Insert(all, 0, login)
		default:
			all = append(all, login)
		}
	}
	for i, login := range v.setBy {
		if i < settingCount && v.settings[i] != nil || i == setBySelect && v.db != 0 || i == setByReadonly && v.readonly || i == setByMonitor && v.monitor {
			add(login)
		}
	}
	for _, family := range v.subs {
		for _, login := range family {
			add(login)
		}
	}
	return all
}

// stateSteps returns the steps for the settings and subscriptions made by the logins that include
// selects.
func (v *State) stateSteps(include func(*Identity) bool) (steps []Step) {
	add := func(slot int, cmd []byte, soft bool, name string) {
		if include(v.setBy[slot]) {
			steps = append(steps, Step{Cmd: cmd, Replies: 1, Soft: soft, What: name})
		}
	}
	for i, cmd := range v.settings {
		if cmd != nil && i != settingTracking {
			add(i, cmd, true, "CLIENT")
		}
	}
	if v.db != 0 {
		add(setBySelect, Encode("SELECT", strconv.Itoa(v.db)), false, "SELECT")
	}
	if cmd := v.settings[settingTracking]; cmd != nil {
		add(settingTracking, cmd, false, "CLIENT TRACKING")
	}
	if v.readonly {
		add(setByReadonly, Encode("READONLY"), true, "READONLY")
	}
	if v.monitor {
		add(setByMonitor, Encode("MONITOR"), false, "MONITOR")
	}
	for family, name := range [...]string{"SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"} {
		steps = append(steps, subscribeSteps(name, v.subs[family], include)...)
	}
	return steps
}

// transientSteps returns the steps for a pending CLIENT CACHING and an open transaction.
func (v *State) transientSteps() (steps []Step) {
	add := func(cmd []byte, replies int, soft bool, name string) {
		steps = append(steps, Step{Cmd: cmd, Replies: replies, Soft: soft, What: name})
	}
	if v.caching != nil {
		add(v.caching, 1, true, "CLIENT CACHING")
	}
	if t := v.multi; t != nil {
		add(Encode("MULTI"), 1, false, "MULTI")
		// If the new node rejects a queued command, EXEC fails with EXECABORT, as it would have on
		// the old node. A transaction whose queue was too large to retain is aborted deliberately.
		if t.queueLost || t.aborts {
			add(Abort, 1, true, "MULTI queue")
		} else if t.commands > 0 {
			add(t.queue, t.commands, true, "MULTI queue")
		}
	}
	return steps
}

func subscribeSteps(name string, set map[string]*Identity, include func(*Identity) bool) []Step {
	var steps []Step
	batch := []string{name}
	flush := func() {
		if len(batch) > 1 {
			steps = append(steps, Step{Cmd: Encode(batch...), Replies: len(batch) - 1, What: name})
			batch = batch[:1]
		}
	}
	for channel, login := range set {
		if !include(login) {
			continue
		}
		if batch = append(batch, channel); len(batch) > subscribeBatch {
			flush()
		}
	}
	flush()
	return steps
}
