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
	Soft    bool   // errors are tolerated, for example from an older server
	What    string // name of the step in error messages
	Alone   bool   // must be sent by itself, with no other command in flight; set for logins
}

// Abort is a command that no server implements, so queuing it aborts the transaction.
var Abort = Encode("HOLDFAST.QUEUE.NOT.KEPT")

// subscribeBatch is the maximum number of channels in one replayed SUBSCRIBE.
const subscribeBatch = 512

// Replay returns the commands that restore the state on a new connection after its login.
// Subscriptions come after the settings, because RESP2 does not allow those commands in subscribed
// mode.
func (s *State) Replay() []Step {
	if s == nil {
		return nil
	}
	return append(s.stateSteps(func(*Identity) bool { return true }), s.transientSteps()...)
}

// ReplayByLogin returns a replay in which each command runs under the login that originally sent
// it, because an earlier user may have had permissions that the current one lacks. The connection
// must start with the login first, which is nil for no login. If steps is nil, only one login is
// involved and Replay is sufficient.
func (s *State) ReplayByLogin() (first *Identity, steps []Step) {
	if s == nil || s.login == nil {
		return nil, nil
	}
	earlier := s.earlierLogins()
	if len(earlier) == 0 {
		return nil, nil
	}
	for i, login := range append(earlier, s.login) {
		if i > 0 {
			steps = append(steps, Step{Cmd: Encode("AUTH", login.User, login.Pass), Replies: 1, What: "login", Alone: true})
		}
		steps = append(steps, s.stateSteps(login.sameUser)...)
	}
	return earlier[0], append(steps, s.transientSteps()...)
}

// earlierLogins returns the previous logins whose changes are still in effect. The nil login comes
// first, because a connection cannot return to the unauthenticated state.
func (s *State) earlierLogins() (all []*Identity) {
	add := func(login *Identity) {
		switch {
		case login.sameUser(s.login) || slices.ContainsFunc(all, login.sameUser):
		case login == nil:
			all = slices.Insert(all, 0, login)
		default:
			all = append(all, login)
		}
	}
	for i, login := range s.setBy {
		if i < settingCount && s.settings[i] != nil || i == setBySelect && s.db != 0 || i == setByReadonly && s.readonly || i == setByMonitor && s.monitor {
			add(login)
		}
	}
	for _, family := range s.subs {
		for _, login := range family {
			add(login)
		}
	}
	return all
}

// stateSteps returns the steps for the settings and subscriptions made by the logins that include
// selects.
func (s *State) stateSteps(include func(*Identity) bool) (steps []Step) {
	add := func(slot int, cmd []byte, soft bool, name string) {
		if include(s.setBy[slot]) {
			steps = append(steps, Step{Cmd: cmd, Replies: 1, Soft: soft, What: name})
		}
	}
	for i, cmd := range s.settings {
		if cmd != nil && i != settingTracking {
			add(i, cmd, true, "CLIENT")
		}
	}
	if s.db != 0 {
		add(setBySelect, Encode("SELECT", strconv.Itoa(s.db)), false, "SELECT")
	}
	if cmd := s.settings[settingTracking]; cmd != nil {
		add(settingTracking, cmd, false, "CLIENT TRACKING")
	}
	if s.readonly {
		add(setByReadonly, Encode("READONLY"), true, "READONLY")
	}
	if s.monitor {
		add(setByMonitor, Encode("MONITOR"), false, "MONITOR")
	}
	for family, name := range [...]string{"SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"} {
		steps = append(steps, subscribeSteps(name, s.subs[family], include)...)
	}
	return steps
}

// transientSteps returns the steps for a pending CLIENT CACHING and an open transaction.
func (s *State) transientSteps() (steps []Step) {
	add := func(cmd []byte, replies int, soft bool, name string) {
		steps = append(steps, Step{Cmd: cmd, Replies: replies, Soft: soft, What: name})
	}
	if s.caching != nil {
		add(s.caching, 1, true, "CLIENT CACHING")
	}
	if t := s.multi; t != nil {
		add(Encode("MULTI"), 1, false, "MULTI")
		// If the new node rejects a queued command, EXEC fails with EXECABORT, as it would have on
		// the old node. A transaction whose queue was too large to retain is aborted deliberately.
		if t.queueLost || t.aborts {
			add(Abort, 1, true, "MULTI queue")
		} else if t.commands > 0 {
			add(slices.Clone(t.queue), t.commands, true, "MULTI queue") // the steps may outlive the transaction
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
