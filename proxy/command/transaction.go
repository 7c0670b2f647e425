package command

import (
	"bytes"
	"iter"

	"holdfast/resp"
)

// transaction is an open MULTI and the commands that the server answered with +QUEUED.
type transaction struct {
	queue        []byte
	commands     int
	queueLost    bool // a command was not retained, or the queue exceeded its limit
	stateful     bool // contains commands that change the connection state when EXEC runs
	loadsScripts bool // contains commands that may load a script
	aborts       bool // the server rejected a command instead of queuing it
	pinAfterExec Pin  // set if a command has an unknown effect on the connection, which then stays pinned

	executing      bool // the EXEC reply is arriving; queue contains the commands that have no result yet
	pendingResults int  // confirmations still expected for the first queued command; without a queue, results still expected
}

// InMulti reports whether a transaction is open.
func (v *State) InMulti() bool { return v != nil && v.multi != nil }

// Transient reports whether there is state that a reply may end: an open transaction or a pending
// CLIENT CACHING.
func (v *State) Transient() bool { return v != nil && (v.multi != nil || v.caching != nil) }

// ConsumeCaching records that a command was answered, which ends a pending CLIENT CACHING. Inside a
// transaction, only EXEC ends it.
func (v *State) ConsumeCaching() {
	if v != nil && v.multi == nil {
		v.caching = nil
	}
}

// Begin applies an accepted MULTI.
func (v *State) Begin() {
	v.changes++
	v.multi = &transaction{}
}

// End records that the transaction was executed or discarded. The server also unwatches all keys.
func (v *State) End() {
	v.changes++
	v.multi, v.watching, v.watchLost = nil, false, false
}

// Queue records a command that the server answered with +QUEUED. limit is the maximum number of
// bytes retained for the whole transaction. pin, unless it is PinNone, is the reason why the
// connection stays pinned after EXEC.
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

// Refuse records that the server replied with an error instead of +QUEUED. EXEC will then abort,
// and must also abort on the next node. The errors for a nested MULTI and for WATCH inside MULTI do
// not abort the transaction.
func (v *State) Refuse(k Kind, reply []byte) {
	if !v.InMulti() || k == Exec || bytes.HasPrefix(reply, []byte("-ERR MULTI calls can not be nested")) ||
		bytes.HasPrefix(reply, []byte("-ERR WATCH inside MULTI is not allowed")) {
		return
	}
	v.multi.aborts, v.multi.queue = true, nil
}

// Aborts reports whether the server will refuse to execute the transaction.
func (v *State) Aborts() bool { return v.InMulti() && v.multi.aborts }

// RecordRejected records that the proxy answered a command with an error instead of forwarding it.
// An EXEC or DISCARD ends the open transaction; any other command makes it abort.
func (v *State) RecordRejected(k Kind) {
	switch {
	case !v.InMulti():
	case k == Exec || k == NullExec || k == Discard:
		v.End()
	default:
		v.changes++
		v.multi.queueLost, v.multi.queue = true, nil
	}
}

// Queued reports whether the open transaction will change the connection state, and if so returns
// its commands. cmds is empty if they were not retained.
func (v *State) Queued() (cmds []byte, stateful bool) {
	if !v.InMulti() || !v.multi.stateful {
		return nil, false
	}
	return v.multi.queue, true
}

// AllQueued reports whether the open transaction is fully retained, has not started executing, and
// match returns true for each of its commands. It returns true if no transaction is open.
func (v *State) AllQueued(match func(cmd []byte) bool) bool {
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

// ExecResults yields each element of an EXEC reply with its command. The command is empty for an
// interleaved message, and if the commands were not retained. The pairing is wrong after a
// subscription to several channels, which has one result per channel.
func (v *State) ExecResults(frame []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(cmd, result []byte) bool) {
		if !v.InMulti() {
			return
		}
		var req resp.Request
		queue := v.multi.queue
		for result := range resp.Elements(frame) {
			n := 0
			if !v.IsInterleavedMessage(result) {
				n, _, _ = req.Scan(queue)
			}
			if !yield(queue[:n], result) {
				return
			}
			queue = queue[n:]
		}
	}
}

// PinAfterExec returns the reason why the connection stays pinned after the transaction, or
// PinNone.
func (v *State) PinAfterExec() Pin {
	if !v.InMulti() {
		return PinNone
	}
	return v.multi.pinAfterExec
}

// Execute applies an EXEC reply. frame is nil if the reply was too large to retain, in which case
// all queued commands are assumed to have succeeded. More results may follow; see ExecInProgress.
// onScript is called with each command that may have loaded a script, and its result.
func (v *State) Execute(frame []byte, onScript func(cmd, result []byte)) {
	t, notExecuted := v.multi, len(frame) > 0 && (frame[0] == '-' || resp.IsNull(frame))
	switch {
	case t == nil || notExecuted:
		v.End()
		return
	case len(t.queue) == 0: // there were no commands, or they were not retained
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
	if t.executing { // a large result arrived after the announced ones, and more may follow
		v.MarkUnknown()
	}
	t.executing = true
	for result := range resp.Elements(frame) {
		if !v.ExecInProgress() {
			v.MarkUnknown() // there are more results than commands
			return
		}
		v.ApplyResult(result, onScript)
	}
	for len(frame) == 0 && v.ExecInProgress() {
		v.ApplyResult(nil, onScript)
	}
}

// ExecInProgress reports whether more results of EXEC are expected. The reply header announces one
// element per command, but a subscription to n channels has n results, and messages may arrive
// between results.
func (v *State) ExecInProgress() bool { return v.InMulti() && v.multi.executing }

// IsInterleavedMessage reports whether an element of an EXEC reply is a Pub/Sub message instead of
// a result. RESP2 cannot deliver messages any other way, and Redis 7.0 puts messages there that a
// transaction publishes to its own client.
func (v *State) IsInterleavedMessage(result []byte) bool {
	if len(result) == 0 || result[0] != '>' && (result[0] != '*' || v.RESP3() || !v.Subscribed()) {
		return false
	}
	kind, _ := resp.FirstTwo(result)
	return IsMessage(kind)
}

// countMessages returns the number of interleaved messages in an EXEC reply. The same number of
// results follows after the frame.
func (v *State) countMessages(frame []byte) (n int) {
	if v.Subscribed() {
		for result := range resp.Elements(frame) {
			if v.IsInterleavedMessage(result) {
				n++
			}
		}
	}
	return n
}

// ApplyResult applies the next result of a queued command. result is nil if it was not retained.
func (v *State) ApplyResult(result []byte, onScript func(cmd, result []byte)) {
	if v.IsInterleavedMessage(result) {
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
		if len(args) != 2 { // it may have had several results, so more may still follow
			v.MarkUnknown()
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

// MayExecute reports whether the server would accept this EXEC: it has no arguments, and the client
// is not in RESP2 subscribed mode.
func (v *State) MayExecute(exec []byte) bool {
	return len(resp.Args(nil, exec)) == 1 && (v.RESP3() || !v.Subscribed())
}
