package command

import (
	"bytes"
	"iter"
	"sync"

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
func (s *State) InMulti() bool { return s != nil && s.multi != nil }

// Transient reports whether there is state that a reply may end: an open transaction or a pending
// CLIENT CACHING.
func (s *State) Transient() bool { return s != nil && (s.multi != nil || s.caching != nil) }

// ConsumeCaching records that a command was answered, which ends a pending CLIENT CACHING. Inside a
// transaction, only EXEC ends it.
func (s *State) ConsumeCaching() {
	if s != nil && s.multi == nil {
		s.caching = nil
	}
}

// Begin applies an accepted MULTI.
func (s *State) Begin() {
	s.changes++
	s.multi = transactions.Get().(*transaction)
}

// transactions recycles those that were executed, so that an ordinary one allocates nothing.
var transactions = sync.Pool{New: func() any { return new(transaction) }}

const maxRecycledQueue = 32 << 10

func (t *transaction) recycle() {
	if cap(t.queue) <= maxRecycledQueue {
		*t = transaction{queue: t.queue[:0]}
		transactions.Put(t)
	}
}

// End records that the transaction was executed or discarded. The server also unwatches all keys.
func (s *State) End() {
	s.changes++
	s.multi, s.watching, s.watchLost = nil, false, false
}

// Queue records a command that the server answered with +QUEUED. limit is the maximum number of
// bytes retained for the whole transaction. pin, unless it is PinNone, is the reason why the
// connection stays pinned after EXEC.
func (s *State) Queue(k Kind, cmd []byte, limit int, pin Pin) {
	s.changes++
	t := s.multi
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
func (s *State) Refuse(k Kind, reply []byte) {
	if !s.InMulti() || k == Exec || bytes.HasPrefix(reply, []byte("-ERR MULTI calls can not be nested")) ||
		bytes.HasPrefix(reply, []byte("-ERR WATCH inside MULTI is not allowed")) {
		return
	}
	s.multi.aborts, s.multi.queue = true, nil
}

// Aborts reports whether the server will refuse to execute the transaction.
func (s *State) Aborts() bool { return s.InMulti() && s.multi.aborts }

// RecordRejected records that the proxy answered a command with an error instead of forwarding it.
// An EXEC or DISCARD ends the open transaction; any other command makes it abort.
func (s *State) RecordRejected(k Kind) {
	switch {
	case !s.InMulti():
	case k == Exec || k == NullExec || k == Discard:
		s.End()
	default:
		s.changes++
		s.multi.queueLost, s.multi.queue = true, nil
	}
}

// Queued reports whether the open transaction will change the connection state, and if so returns
// its commands. cmds is empty if they were not retained.
func (s *State) Queued() (cmds []byte, stateful bool) {
	if !s.InMulti() || !s.multi.stateful {
		return nil, false
	}
	return s.multi.queue, true
}

// AllQueued reports whether the open transaction is fully retained, has not started executing, and
// match returns true for each of its commands. It returns true if no transaction is open.
func (s *State) AllQueued(match func(cmd []byte) bool) bool {
	if !s.InMulti() {
		return true
	}
	if s.multi.queueLost || s.multi.executing {
		return false
	}
	var req resp.Request
	for rest := s.multi.queue; len(rest) > 0; {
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
func (s *State) ExecResults(frame []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(cmd, result []byte) bool) {
		if !s.InMulti() {
			return
		}
		var req resp.Request
		queue := s.multi.queue
		for result := range resp.Elements(frame) {
			n := 0
			if !s.IsInterleavedMessage(result) {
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
func (s *State) PinAfterExec() Pin {
	if !s.InMulti() {
		return PinNone
	}
	return s.multi.pinAfterExec
}

// Execute applies an EXEC reply. frame is nil if the reply was too large to retain, in which case
// all queued commands are assumed to have succeeded. More results may follow; see ExecInProgress.
// onScript is called with each command that may have loaded or called a script, and its result.
func (s *State) Execute(frame []byte, onScript func(cmd, result []byte)) {
	t, notExecuted := s.multi, len(frame) > 0 && (frame[0] == '-' || resp.IsNull(frame))
	switch {
	case t == nil || notExecuted:
		s.End()
		return
	case len(t.queue) == 0: // there were no commands, or they were not retained
		s.unknown = s.unknown || t.stateful
		if t.pendingResults = s.countMessages(frame); t.pendingResults == 0 {
			s.End()
		}
		t.executing = true
		return
	case !t.stateful && !t.loadsScripts && (len(frame) == 0 || !s.Subscribed()):
		s.End()
		t.recycle()
		return
	}
	if t.executing { // a large result arrived after the announced ones, and more may follow
		s.MarkUnknown()
	}
	t.executing = true
	for result := range resp.Elements(frame) {
		if !s.ExecInProgress() {
			s.MarkUnknown() // there are more results than commands
			return
		}
		s.ApplyResult(result, onScript)
	}
	for len(frame) == 0 && s.ExecInProgress() {
		s.ApplyResult(nil, onScript)
	}
}

// ExecInProgress reports whether more results of EXEC are expected. The reply header announces one
// element per command, but a subscription to n channels has n results, and messages may arrive
// between results.
func (s *State) ExecInProgress() bool { return s.InMulti() && s.multi.executing }

// IsInterleavedMessage reports whether an element of an EXEC reply is a Pub/Sub message instead of
// a result. RESP2 cannot deliver messages any other way, and Redis 7.0 puts messages there that a
// transaction publishes to its own client.
func (s *State) IsInterleavedMessage(result []byte) bool {
	if len(result) == 0 || result[0] != '>' && (result[0] != '*' || s.RESP3() || !s.Subscribed()) {
		return false
	}
	kind, _ := resp.FirstTwo(result)
	return IsMessage(kind)
}

// countMessages returns the number of interleaved messages in an EXEC reply. The same number of
// results follows after the frame.
func (s *State) countMessages(frame []byte) (n int) {
	if s.Subscribed() {
		for result := range resp.Elements(frame) {
			if s.IsInterleavedMessage(result) {
				n++
			}
		}
	}
	return n
}

// ApplyResult applies the next result of a queued command. result is nil if it was not retained.
func (s *State) ApplyResult(result []byte, onScript func(cmd, result []byte)) {
	if s.IsInterleavedMessage(result) {
		return
	}
	t := s.multi
	if len(t.queue) == 0 {
		if t.pendingResults--; t.pendingResults == 0 {
			s.End()
		}
		return
	}
	var req resp.Request
	n, _, _ := req.Scan(t.queue)
	cmd := t.queue[:n]
	switch k := KindOf(resp.Name(cmd)); {
	case k == Script || CalledSHA(cmd) != nil:
		onScript(cmd, result)
	case len(result) > 0 && result[0] == '-':
	case k.Subscription() && len(result) == 0:
		args := resp.Args(nil, cmd)
		if len(args) != 2 { // it may have had several results, so more may still follow
			s.MarkUnknown()
		}
		for _, channel := range args[1:] {
			s.Confirm([]byte(Lower(args[0])), channel)
		}
	case k.Subscription():
		if t.pendingResults == 0 {
			t.pendingResults = s.Confirmations(cmd)
		}
		s.Confirm(resp.FirstTwo(result))
		if t.pendingResults--; t.pendingResults > 0 {
			return
		}
	case k.Stateful():
		s.Accept(k, cmd)
	}
	if t.queue = t.queue[n:]; len(t.queue) == 0 {
		s.End()
	}
}

// MayExecute reports whether the server would accept this EXEC: it has no arguments, and the client
// is not in RESP2 subscribed mode.
func (s *State) MayExecute(exec []byte) bool {
	return len(resp.Args(nil, exec)) == 1 && (s.RESP3() || !s.Subscribed())
}
