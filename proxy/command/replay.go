package command

import (
	"slices"
	"strconv"
)

// Step is a part of a replay: commands that are written together, and how the server must
// answer before the connection may be used.
type Step struct {
	Cmd     []byte
	Replies int    // how many replies it has; messages do not count
	Soft    bool   // an error is acceptable (an older server)
	What    string // names it in errors
	Alone   bool   // nothing else may be in flight, as with any login
}

// Abort is a command that no server knows, and which therefore aborts its transaction.
var Abort = Encode("HOLDFAST.QUEUE.NOT.KEPT")

// subscribeBatch is the number of channels in one replayed SUBSCRIBE.
const subscribeBatch = 512

// Replay returns the commands that give the next connection the acknowledged state, after its
// login, in an order that Redis accepts: commands that RESP2 forbids to subscribers come before
// the subscriptions.
func (v *State) Replay() []Step {
	if v == nil {
		return nil
	}
	return append(v.stateSteps(func(*Identity) bool { return true }), v.transientSteps()...)
}

// Retrace returns the replay in its original order if the client has had several logins: an
// earlier user may have had a right that the present one lacks. It begins with the login first;
// nil for none. If steps is nil, Replay does the same.
func (v *State) Retrace() (first *Identity, steps []Step) {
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

// earlierLogins returns the earlier logins under which the client did something that is still in
// force. No login comes first, because a connection cannot return to it.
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

// stateSteps returns the commands that the selected logins have applied to the connection.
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

// transientSteps returns the commands for what is still open on the connection.
func (v *State) transientSteps() (steps []Step) {
	add := func(cmd []byte, replies int, soft bool, name string) {
		steps = append(steps, Step{Cmd: cmd, Replies: replies, Soft: soft, What: name})
	}
	if v.caching != nil {
		add(v.caching, 1, true, "CLIENT CACHING")
	}
	if t := v.multi; t != nil {
		add(Encode("MULTI"), 1, false, "MULTI")
		// A command that is refused now aborts the transaction, as it would have on the old
		// node: EXEC answers EXECABORT. A transaction whose queue was too large to be kept is
		// aborted on purpose.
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
