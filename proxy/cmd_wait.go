package proxy

import (
	"bytes"
	"slices"
	"strconv"

	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// WAIT and WAITAOF ask how many replicas have the last write of their own connection. On
// another connection Redis would truthfully answer that all do. So a session remembers where
// its last write was sent.

// cmdWaitBarrier is sent before a WAIT that uses another connection than the last write. It makes WAIT
// ask about the server's present offset, changes no data, and reaches no subscriber: PSUBSCRIBE
// does not cover shard channels. Before Redis 7.2 any command has this effect.
var cmdWaitBarrier = command.Encode("SPUBLISH", "holdfast:wait", "")

// unreachableUpstream stands for the upstream of a write that no WAIT can ask about.
var unreachableUpstream = &upstream{view: &sentinel.View{}}

// recordWrite records that the session now writes on another upstream.
func (st *sendState) recordWrite(u *upstream) {
	st.multipleUpstreams = st.writeUpstream != nil && sameProcess(st.writeUpstream.view, u.view)
	st.writeUpstream = u
}

// handleWait makes sure that a WAIT asks about the right writes. done: it is queued.
func (l *localHandler) handleWait(s *session, frame []byte) (handled bool) {
	lastWrite := s.lastSend.writeUpstream
	switch {
	case lastWrite == nil: // the session has written nothing
	case lastWrite == s.upstream && !s.lastSend.multipleUpstreams || s.state.InMulti() || !isValidWait(frame):
	case !sameProcess(lastWrite.view, s.upstream.view):
		// That master is gone. The new one decides whether this client may send WAIT at all.
		l.requests.enqueue(s, command.Wait, frame)
		s.pending.last().flags |= flagWaitBarrier
		return true
	case !s.backend.master.commandTable.Load().MayHave("spublish"):
		l.placement.enqueueInternal(s, cmdPing)
	default:
		l.placement.enqueueInternal(s, cmdWaitBarrier)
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

// onWaitBarrierRefused handles a refused cover. Each WAIT behind it, which is already sent, is answered with 0
// replicas. If the client can never publish, so is each further one until the client writes again, and
// from now on the writes of its user are sent on connections of their own, where a WAIT covers them.
func (l *localHandler) onWaitBarrierRefused(s *session, refusal []byte) {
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

// hasWrite reports whether any of the commands that will be sent writes.
func (p *pendingQueue) hasWrite(m *master) bool {
	off := p.headOff
	return slices.ContainsFunc(p.entries[p.head:], func(e pendingEntry) bool {
		cmd := p.log[off : off+int(e.size)]
		off += len(cmd)
		return e.kind != command.LocalReply && m.route(cmd).Writes
	})
}

// zeroWaitReply returns the answer that no replica has the write.
func zeroWaitReply(cmd []byte) syntheticReply {
	if command.Is(resp.Name(cmd), "waitaof") {
		return replyWaitAOFZero
	}
	return replyWaitZero
}
