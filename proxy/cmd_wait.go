package proxy

import (
	"bytes"

	"holdfast/internal/rights"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/sentinel"
)

// WAIT and WAITAOF report how many replicas have the last write made on the same connection. On a
// different connection, Redis would report that all of them do. A session therefore records the
// upstream of its last write.

// cmdWaitBarrier is sent before a WAIT that uses a different upstream than the last write. It makes
// WAIT cover the server's current offset. It changes no data and reaches no subscriber, because
// PSUBSCRIBE does not match shard channels. Before Redis 7.2, any command works as a barrier.
var cmdWaitBarrier = command.Encode("SPUBLISH", rights.AckChannel, "")

// unreachableUpstream is a placeholder for the upstream of a write that no WAIT can cover.
var unreachableUpstream = &upstream{view: &sentinel.View{}}

// recordWrite records that the session's writes now go to a different upstream, u.
func (st *sendState) recordWrite(u *upstream) {
	st.multipleUpstreams = st.writeUpstream != nil && sameMaster(st.writeUpstream.view, u.view)
	st.writeUpstream = u
}

// handleWait ensures that a WAIT covers the session's writes. It reports whether it has queued the
// WAIT itself.
func (l *loop) handleWait(s *session, frame []byte) (handled bool) {
	lastWrite := s.lastSend.writeUpstream
	switch {
	case lastWrite == nil: // the session has written nothing
	case lastWrite == s.upstream && !s.lastSend.multipleUpstreams || s.state.InMulti() || !inflight.IsValidWait(frame):
	case !sameMaster(lastWrite.view, s.upstream.view):
		// The master that took the write is gone. Forward the WAIT anyway, so that the new master
		// checks the client's permission.
		l.enqueue(s, command.Wait, frame)
		s.pending.Last().Flags |= inflight.WaitBarrier
		return true
	case !s.backend.master.server.Table().MayHave("spublish"):
		l.enqueueInternal(s, cmdPing)
	default:
		l.enqueueInternal(s, cmdWaitBarrier)
		s.pending.Last().Flags |= inflight.WaitBarrier
		s.lastSend.writeUpstream, s.lastSend.multipleUpstreams = s.upstream, false
	}
	if s.listener.shared {
		s.pin.pinTemporarily(command.PinBlocking) // so that the next write and its WAIT use the same connection
	}
	return false
}

// onWaitBarrierRefused handles an error reply to cmdWaitBarrier. Every WAIT already sent after the
// barrier is answered with 0 replicas. If the refusal is permanent (NOPERM or an unknown command),
// later WAITs also report 0 until the client writes again, and all further writes of its user are
// sent on exclusive upstreams, where WAIT needs no barrier.
func (l *loop) onWaitBarrierRefused(s *session, refusal []byte) {
	for e := range s.pending.All() {
		if e.Kind == command.Wait {
			e.Flags |= inflight.WaitBarrier
		}
	}
	if !bytes.HasPrefix(refusal, []byte("-NOPERM")) && !bytes.HasPrefix(refusal, []byte("-ERR unknown command")) {
		s.lastSend.multipleUpstreams = true
		return
	}
	s.lastSend.writeUpstream = unreachableUpstream
	s.backend.pinWritesUsers[sessionKey(s).user] = true
}

// hasPendingWrite reports whether any of the commands to be sent is a write.
func (s *session) hasPendingWrite() bool {
	for e, cmd := range s.pending.All() {
		if e.Kind != command.LocalReply && s.backend.master.route(cmd).Writes {
			return true
		}
	}
	return false
}
