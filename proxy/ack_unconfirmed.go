package proxy

import (
	"fmt"
	"slices"
	"time"
	"unsafe"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// unconfirmedReplies buffers the output that a client must not receive yet: the reply to its oldest
// unconfirmed write (see ack.go) and everything after it.
type unconfirmedReplies struct {
	buf      []byte
	writes   []unconfirmedWrite // the writes whose replies are in buf, oldest first; never empty
	resliced bool               // buf and writes were advanced, so they may retain more memory than cap reports
}

// unconfirmedWrite is a write whose reply awaits acknowledgement by replicas. With confirmsReads it
// can also be a read, which may show the writes of others.
type unconfirmedWrite struct {
	replyLen    int            // length of the reply; 0 if it is streamed, and so counted in trailingLen
	trailingLen int            // length of the output between this reply and that of the next write
	view        *sentinel.View // the View under which the master replied
	requestSeq  uint64         // number of the first ack request that covers the write
	repliedAt   instant
	effect      command.WriteResult // ResultEmpty for a read
	command     command.ID
	numWrites   uint32 // that the reply acknowledges
}

// unconfirmedWriteSize is the size of one write's bookkeeping. It counts toward the client's
// buffered output, because it is many times larger than a typical reply.
const unconfirmedWriteSize = int(unsafe.Sizeof(unconfirmedWrite{}))

// size returns the number of bytes retained. q may be nil.
func (q *unconfirmedReplies) size() int {
	if q == nil {
		return 0
	}
	return len(q.buf) + len(q.writes)*unconfirmedWriteSize
}

func (q *unconfirmedReplies) newest() *unconfirmedWrite { return &q.writes[len(q.writes)-1] }

// extend appends output that follows the reply to the newest write.
func (q *unconfirmedReplies) extend(p []byte) {
	q.buf = append(q.buf, p...)
	q.newest().trailingLen += len(p)
}

// bufferUnconfirmed buffers the reply to a write until replicas confirm it. If there are too few
// replicas and acknowledge_without is "continue", it sends the reply immediately. An empty reply is
// a placeholder for a streamed one.
func (l *loop) bufferUnconfirmed(s *session, reply []byte) {
	l.withhold(s, reply, s.upstream.view, s.out.replyEffect, s.upstream.replyWrites)
}

// bufferUnconfirmedRead is bufferUnconfirmed for one complete reply from a replica, on a listener
// with confirmsReads. The session needs neither an upstream nor a pending command. The replica must
// have read it while the most recent serving View's master was master.
func (l *loop) bufferUnconfirmedRead(s *session, reply []byte) {
	s.out.replyTo = command.Other // a batch does not record the names of its commands
	l.withhold(s, reply, s.ackTracker().view, command.ResultEmpty, 0)
}

func (l *loop) withhold(s *session, reply []byte, v *sentinel.View, effect command.WriteResult, numWrites int) {
	acks := s.ackTracker()
	if effect == command.ResultEmpty {
		numWrites = 0
	}
	if acks.waivesConfirmation(v, l.now) {
		l.countWrites(s.backend, numWrites)
		s.countUnconfirmed(effect)
		l.send(s, reply)
		return
	}
	if s.out.unconfirmed == nil {
		s.out.unconfirmed = popOrNew(&l.buffers.unconfirmed)
		acks.sessions = append(acks.sessions, s)
	}
	acks.hasBarrier = false
	q := s.out.unconfirmed
	q.buf = append(q.buf, reply...)
	q.writes = append(q.writes, unconfirmedWrite{replyLen: len(reply), view: v, requestSeq: acks.requestSeq + 1, repliedAt: l.now, effect: effect, command: s.out.replyTo, numWrites: uint32(numWrites)})
	l.outputBytes += len(reply) + unconfirmedWriteSize
}

// releaseConfirmed sends each client its output up to the first write that is neither confirmed nor
// timed out.
func (l *loop) releaseConfirmed(acks *ackTracker, confirmed func(*unconfirmedWrite) bool) {
	acks.sessions = slices.DeleteFunc(acks.sessions, func(s *session) bool {
		return s.phase == phaseClosed || l.releaseSessionReplies(s, confirmed)
	})
}

// releaseSessionReplies is releaseConfirmed for one session. It makes one system call regardless of
// the length of the pipeline, and reports whether no unconfirmed replies remain.
func (l *loop) releaseSessionReplies(s *session, confirmed func(*unconfirmedWrite) bool) (allReleased bool) {
	q := s.out.unconfirmed
	var out []byte
	remaining, truncated, failed, numConfirmed := *q, false, false, 0
	for ; len(remaining.writes) > 0; remaining.writes = remaining.writes[1:] {
		w := &remaining.writes[0]
		reply := remaining.buf[:w.replyLen]
		if !confirmed(w) {
			expired, errReply := w.checkTimeout(s.ackTracker(), l.now)
			if !expired {
				break
			}
			s.countUnconfirmed(w.effect)
			if failed = s.listener.closesInsteadOfError(errReply); failed {
				s.countError(w.command)
				remaining = unconfirmedReplies{}
				break
			}
			if errReply != nil {
				reply = errReply
				s.countError(w.command)
			}
			if truncated = errReply != nil && w.replyLen == 0; truncated { // a streamed reply cannot be replaced: its end is unknown
				break
			}
			if errReply == nil {
				l.countWrites(s.backend, int(w.numWrites))
			}
		} else {
			numConfirmed += int(w.numWrites)
		}
		out = append(l.buffers.appendTo(out, reply), remaining.buf[w.replyLen:][:w.trailingLen]...)
		remaining.buf = remaining.buf[w.replyLen+w.trailingLen:]
	}
	if numConfirmed > 0 {
		s.backend.writes.AddConfirmed(numConfirmed, s.ackTracker().confirmedOffset, time.Duration(l.now))
	}
	l.outputBytes -= q.size() - remaining.size()
	l.writeOrBuffer(s, out)
	l.buffers.put(out)
	if allReleased = len(remaining.writes) == 0; allReleased {
		s.out.unconfirmed = nil
		l.buffers.putUnconfirmed(q)
		s.updateDrainState()
	} else if len(remaining.writes) < len(q.writes) {
		*q = unconfirmedReplies{buf: remaining.buf, writes: remaining.writes, resliced: true}
	}
	if truncated {
		l.closeSession(s, closePartialReply)
	} else if failed {
		l.closeFailed(s)
	} else {
		l.closeIfFlushed(s)
	}
	return allReleased || truncated
}

// countUnconfirmed counts a command that replicas have not confirmed, if it is a write.
func (s *session) countUnconfirmed(effect command.WriteResult) {
	if effect != command.ResultEmpty {
		s.backend.counters.add(statUnconfirmed, 1)
	}
}

// mayContinue reports whether acknowledge_without: continue can apply to a reply from the master of
// v: that master still serves, and lacks replicas.
func (acks *ackTracker) mayContinue(v *sentinel.View) bool {
	current := acks.backend.view
	return acks.replicas.lacking && acks.listener.cfg.AcknowledgeWithout == config.Continue && !current.MayHaveReplaced(v, time.Now()) && !otherMaster(current, v)
}

// waivesConfirmation reports whether a reply from the master of v need not wait at all.
func (acks *ackTracker) waivesConfirmation(v *sentinel.View, now instant) bool {
	return acks.mayContinue(v) && acks.supply(now) == supplyShort
}

// checkTimeout reports whether to stop waiting for the write's confirmation, and returns the error
// that replaces its reply. errReply is nil if the client should get the original reply anyway,
// because of acknowledge_without or because an error would lose the data in it.
func (w *unconfirmedWrite) checkTimeout(acks *ackTracker, now instant) (expired bool, errReply []byte) {
	v, limit := acks.backend.view, time.Duration(acks.listener.cfg.AcknowledgeTimeout)
	masterLost, deadline := v.Serving() && otherMaster(v, w.view) || acks.listener.failingFast.Load(), w.repliedAt.Add(limit)
	switch {
	case acks.waivesConfirmation(w.view, now), now >= deadline && v.Serving() && acks.mayContinue(w.view):
		return true, nil
	case !masterLost && now < deadline:
		return false, nil
	case !masterLost && v.Serving() && acks.supply(now) == supplyAwaited && now.Sub(w.repliedAt) < acks.listener.waitInService():
		return false, nil // it was sent just before later commands began to wait for the same replicas
	case w.effect == command.ResultEmpty && (masterLost || !v.Serving()):
		return true, []byte("-MASTERDOWN the master was lost before replicas confirmed what this command read (consistency: strong); it changed nothing\r\n")
	case w.effect == command.ResultEmpty:
		return true, fmt.Appendf(nil, "-NOREPLICAS not enough replicas confirmed what this command read within %v (%d required, consistency: strong)%s; it changed nothing\r\n", limit, acks.required(), acks.rights.suffix())
	case w.effect == command.ResultTaken:
		return true, nil // if the next master still has the removed elements, they are delivered twice
	case masterLost:
		return true, fmt.Appendf(nil, "-UNCERTAIN executed, but the master was lost before enough replicas confirmed it (%d required)\r\n", acks.required())
	case w.effect == command.ResultMixed:
		// The client may treat this reply as an acknowledgement, so wait until it is known whether
		// the master has crashed.
		failoverTimeout := config.Hold{MaxWait: config.Auto}.Wait(acks.backend.master.tracker.DownAfter())
		if expired = now.Sub(deadline) >= failoverTimeout || v.Serving() && acks.lastReplyAt >= deadline; !expired || v.Serving() {
			return expired, nil
		}
	}
	return true, fmt.Appendf(nil, "-UNCERTAIN executed, but not enough replicas confirmed it within %v (%d required)%s\r\n", limit, acks.required(), acks.rights.suffix())
}
