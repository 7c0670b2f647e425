package proxy

import (
	"bytes"
	"slices"
	"strconv"

	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// WAIT and WAITAOF report how many replicas have the last write made on the same connection. On a
// different connection, Redis would report that all of them do. A session therefore records the
// upstream of its last write.

// cmdWaitBarrier is sent before a WAIT that uses a different upstream than the last write. It makes
// WAIT cover the server's current offset. It changes no data and reaches no subscriber, because
// PSUBSCRIBE does not match shard channels. Before Redis 7.2, any command works as a barrier.
var cmdWaitBarrier = command.Encode("SPUBLISH", "holdfast:wait", "")

// unreachableUpstream is a placeholder for the upstream of a write that no WAIT can cover.
var unreachableUpstream = &upstream{view: &sentinel.View{}}

// recordWrite records that the session's writes now go to a different upstream, u.
func (st *sendState) recordWrite(u *upstream) {
	st.multipleUpstreams = st.writeUpstream != nil && sameProcess(st.writeUpstream.view, u.view)
	st.writeUpstream = u
}

// handleWait ensures that a WAIT covers the session's writes. It reports whether it has queued the
// WAIT itself.
func (l *loop) handleWait(s *session, frame []byte) (handled bool) {
	lastWrite := s.lastSend.writeUpstream
	switch {
	case lastWrite == nil: // the session has written nothing
	case lastWrite == s.upstream && !s.lastSend.multipleUpstreams || s.state.InMulti() || !isValidWait(frame):
	case !sameProcess(lastWrite.view, s.upstream.view) || s.backend.masterChangedAfter(lastWrite.view):
		// The master that took the write is gone. Forward the WAIT anyway, so that the new master
		// checks the client's permission.
		l.enqueue(s, command.Wait, frame)
		s.pending.last().flags |= flagWaitBarrier
		return true
	case !s.backend.master.commandTable.Load().MayHave("spublish"):
		l.enqueueInternal(s, cmdPing)
	default:
		l.enqueueInternal(s, cmdWaitBarrier)
		s.pending.last().flags |= flagWaitBarrier
		s.lastSend.writeUpstream, s.lastSend.multipleUpstreams = s.upstream, false
	}
	if s.listener.shared {
		s.pin.pinTemporarily(command.PinBlocking) // so that the next write and its WAIT use the same connection
	}
	return false
}

// isValidWait reports whether the server will accept the arguments of a WAIT or WAITAOF.
func isValidWait(frame []byte) bool {
	args := resp.Args(nil, frame)
	numArgs := 3
	if command.Is(resp.Name(frame), "waitaof") {
		numArgs = 4
	}
	return len(args) == numArgs && !slices.ContainsFunc(args[1:], func(arg []byte) bool {
		_, err := strconv.ParseUint(string(arg), 10, 63)
		return err != nil
	})
}

// onWaitBarrierRefused handles an error reply to cmdWaitBarrier. Every WAIT already sent after the
// barrier is answered with 0 replicas. If the refusal is permanent (NOPERM or an unknown command),
// later WAITs also report 0 until the client writes again, and all further writes of its user are
// sent on exclusive upstreams, where WAIT needs no barrier.
func (l *loop) onWaitBarrierRefused(s *session, refusal []byte) {
	for i := s.pending.current; i < len(s.pending.entries); i++ {
		if e := &s.pending.entries[i]; e.kind == command.Wait {
			e.flags |= flagWaitBarrier
		}
	}
	if !bytes.HasPrefix(refusal, []byte("-NOPERM")) && !bytes.HasPrefix(refusal, []byte("-ERR unknown command")) {
		s.lastSend.multipleUpstreams = true
		return
	}
	s.lastSend.writeUpstream = unreachableUpstream
	user := sessionKey(s).user
	if s.backend.pinWritesUsers == nil {
		s.backend.pinWritesUsers = map[string]bool{}
	}
	s.backend.pinWritesUsers[user] = true
	for _, pool := range s.backend.sharedPools {
		pool.pinWrites = pool.pinWrites || pool.key.user == user
	}
}

// hasWrite reports whether any of the commands to be sent is a write.
func (p *pendingQueue) hasWrite(m *master) bool {
	off := p.headOff
	return slices.ContainsFunc(p.entries[p.head:], func(e pendingEntry) bool {
		cmd := p.log[off : off+int(e.size)]
		off += len(cmd)
		return e.kind != command.LocalReply && m.route(cmd).Writes
	})
}

// zeroWaitReply returns the reply to WAIT or WAITAOF that reports zero replicas.
func zeroWaitReply(cmd []byte) syntheticReply {
	if command.Is(resp.Name(cmd), "waitaof") {
		return replyWaitAOFZero
	}
	return replyWaitZero
}
