package command

import (
	"bytes"
	"iter"

	"holdfast/resp"
)

// transaction is an open MULTI, with the commands that were answered +QUEUED.
type transaction struct {
	queue        []byte
	commands     int
	queueLost    bool // a command was not kept, or the queue exceeded its limit
	stateful     bool // it has commands that change the state of the connection when EXEC runs
	loadsScripts bool // it has commands that may load a script
	aborts       bool // a command was refused instead of queued
	pinAfterExec Pin  // why the connection stays pinned: a command's effect on it is unknown

	executing      bool // the reply to EXEC is arriving; queue holds the commands without a result yet
	pendingResults int  // confirmations still due for the first of them; without a queue, results still due
}

// InMulti reports whether a transaction is open.
func (v *State) InMulti() bool { return v != nil && v.multi != nil }

// Transient reports whether a reply may end something: a transaction or a CLIENT CACHING.
func (v *State) Transient() bool { return v != nil && (v.multi != nil || v.caching != nil) }

// UseUp records that a command was answered, which ends a CLIENT CACHING. In a transaction only
// EXEC does.
func (v *State) UseUp() {
	if v != nil && v.multi == nil {
		v.caching = nil
	}
}

// Begin applies an accepted MULTI.
func (v *State) Begin() {
	v.changes++
	v.multi = &transaction{}
}

// End applies the end of a transaction, executed or discarded. The server also forgets the
// watched keys.
func (v *State) End() {
	v.changes++
	v.multi, v.watching, v.watchLost = nil, false, false
}

// Queue records a command that was answered +QUEUED. limit bounds the bytes kept for the whole
// transaction. lasts is why the connection will stay pinned after EXEC.
func (v *State) Queue(k Kind, cmd []byte, limit int, pin Pin) {
	v.changes++
	t := v.multi
	if len(cmd) == 0 || len(t.queue)+len(cmd) > limit {
		t.queueLost, t.queue = true, nil
	}
	t.commands++
	t.stateful = t.stateful || k.Stateful()
	t.loadsScripts = t.loadsScripts || k == Script
	if pin != PinNone {
		t.pinAfterExec = pin
	}
	if !t.queueLost && !t.aborts {
		t.queue = append(t.queue, cmd...)
	}
}

// Refuse records an error in place of +QUEUED. EXEC will then abort, and must do so on the next
// node, too. Two errors have no such effect.
func (v *State) Refuse(k Kind, reply []byte) {
	if !v.InMulti() || k == Exec || bytes.HasPrefix(reply, []byte("-ERR MULTI calls can not be nested")) ||
		bytes.HasPrefix(reply, []byte("-ERR WATCH inside MULTI is not allowed")) {
		return
	}
	v.multi.aborts, v.multi.queue = true, nil
}

// Aborts reports whether the server will refuse to execute the transaction.
func (v *State) Aborts() bool { return v.InMulti() && v.multi.aborts }

// Shed records that the proxy answered a command with an error and did not forward it: the
// transaction that contains it must abort; if it would have ended the transaction, that is
// over.
func (v *State) Shed(k Kind) {
	switch {
	case !v.InMulti():
	case k == Exec || k == NullExec || k == Discard:
		v.End()
	default:
		v.changes++
		v.multi.queueLost, v.multi.queue = true, nil
	}
}

// Queued returns the commands of a transaction that will change the state of the connection,
// and whether it will. If the commands were not kept, there are none.
func (v *State) Queued() (cmds []byte, stateful bool) {
	if !v.InMulti() || !v.multi.stateful {
		return nil, false
	}
	return v.multi.queue, true
}

// Holds reports whether the open transaction is kept, none of it has run, and each of its commands is
// as wanted. Without a transaction it is so, too.
func (v *State) Holds(match func(cmd []byte) bool) bool {
	if !v.InMulti() {
		return true
	}
	if v.multi.queueLost || v.multi.executing {
		return false
	}
	var req resp.Request
	for rest := v.multi.queue; len(rest) > 0; {
		n, _, _ := req.Scan(rest)
		if !match(rest[:n]) {
			return false
		}
		rest = rest[n:]
	}
	return true
}

// Results yields the elements of the reply to EXEC, each with its command. That is empty for a message
// among the results, and if the commands were not kept. The pairs are wrong after a subscription to
// several channels, which has a result for each.
func (v *State) Results(frame []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(cmd, result []byte) bool) {
		if !v.InMulti() {
			return
		}
		var req resp.Request
		queue := v.multi.queue
		for result := range resp.Elements(frame) {
			n := 0
			if !v.Among(result) {
				n, _, _ = req.Scan(queue)
			}
			if !yield(queue[:n], result) {
				return
			}
			queue = queue[n:]
		}
	}
}

// Lasts returns why the connection stays pinned after the transaction; PinNone if it does not.
func (v *State) Lasts() Pin {
	if !v.InMulti() {
		return PinNone
	}
	return v.multi.pinAfterExec
}

// Execute applies the reply to EXEC. frame is nil if it was too large to be kept; then every
// queued command is assumed to have succeeded. More of the reply may follow, see Running.
// script is called with commands that may have loaded a script, and their results.
func (v *State) Execute(frame []byte, onScript func(cmd, result []byte)) {
	t, notExecuted := v.multi, len(frame) > 0 && (frame[0] == '-' || resp.IsNull(frame))
	switch {
	case t == nil || notExecuted:
		v.End()
		return
	case len(t.queue) == 0: // it had no commands, or they were not kept
		v.unknown = v.unknown || t.stateful
		if t.pendingResults = v.countMessages(frame); t.pendingResults == 0 {
			v.End()
		}
		t.executing = true
		return
	case !t.stateful && !t.loadsScripts && (len(frame) == 0 || !v.Subscribed()):
		v.End()
		return
	}
	if t.executing { // a large result has come behind the announced ones, and others may follow
		v.Lose()
	}
	t.executing = true
	for result := range resp.Elements(frame) {
		if !v.Running() {
			v.Lose() // there are more results than commands
			return
		}
		v.Ran(result, onScript)
	}
	for len(frame) == 0 && v.Running() {
		v.Ran(nil, onScript)
	}
}

// Running reports whether more of the reply to EXEC is due. The reply announces one element for
// each command, but a subscription to n channels has n results, and messages may arrive between
// results.
func (v *State) Running() bool { return v.InMulti() && v.multi.executing }

// Among reports whether an element of the reply to EXEC is a message between two results. RESP2
// has no other place for one, and Redis 7.0 puts there what a transaction publishes to its own
// client.
func (v *State) Among(result []byte) bool {
	if len(result) == 0 || result[0] != '>' && (result[0] != '*' || v.RESP3() || !v.Subscribed()) {
		return false
	}
	kind, _ := resp.FirstTwo(result)
	return IsMessage(kind)
}

// countMessages returns how many messages are among the elements of the reply to EXEC. As many results
// follow it.
func (v *State) countMessages(frame []byte) (n int) {
	if v.Subscribed() {
		for result := range resp.Elements(frame) {
			if v.Among(result) {
				n++
			}
		}
	}
	return n
}

// Ran applies the next result of a queued command; nil if it was not kept.
func (v *State) Ran(result []byte, onScript func(cmd, result []byte)) {
	if v.Among(result) {
		return
	}
	t := v.multi
	if len(t.queue) == 0 {
		if t.pendingResults--; t.pendingResults == 0 {
			v.End()
		}
		return
	}
	var req resp.Request
	n, _, _ := req.Scan(t.queue)
	cmd := t.queue[:n]
	switch k := KindOf(resp.Name(cmd)); {
	case k == Script:
		onScript(cmd, result)
	case len(result) > 0 && result[0] == '-':
	case k.Subscription() && len(result) == 0:
		args := resp.Args(nil, cmd)
		if len(args) != 2 { // it may have had several results, so that others are still to come
			v.Lose()
		}
		for _, channel := range args[1:] {
			v.Confirm([]byte(Lower(args[0])), channel)
		}
	case k.Subscription():
		if t.pendingResults == 0 {
			t.pendingResults = v.Confirmations(cmd)
		}
		v.Confirm(resp.FirstTwo(result))
		if t.pendingResults--; t.pendingResults > 0 {
			return
		}
	case k.Stateful():
		v.Accept(k, cmd)
	}
	if t.queue = t.queue[n:]; len(t.queue) == 0 {
		v.End()
	}
}

// MayExecute reports whether the server would accept this EXEC: its arguments are right and the
// client may send it.
func (v *State) MayExecute(exec []byte) bool {
	return len(resp.Args(nil, exec)) == 1 && (v.RESP3() || !v.Subscribed())
}
