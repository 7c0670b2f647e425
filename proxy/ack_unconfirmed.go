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

// unconfirmedReplies is what a client does not get yet: the reply to its oldest write that replicas have not
// confirmed (see confirm.go), and everything after that reply.
type unconfirmedReplies struct {
	buf      []byte
	writes   []unconfirmedWrite // divide text, oldest first; never empty
	resliced bool               // their beginnings are gone, so that they may occupy more memory than their capacities say
}

// unconfirmedWrite is a write whose reply waits for replicas.
type unconfirmedWrite struct {
	replyLen    int            // length of its own reply; 0: that reply is forwarded while it arrives
	trailingLen int            // length of what follows that reply, up to the next write's
	view        *sentinel.View // the View under which it was answered
	requestSeq  uint64         // the first question that covers it
	replicas    int            // how many replicas must confirm it
	repliedAt   time.Time
	effect      command.WriteResult
}

// unconfirmedWriteSize counts as unread for each write, because it is many times the size of a usual reply.
const unconfirmedWriteSize = int(unsafe.Sizeof(unconfirmedWrite{}))

// size returns how many bytes are kept. h may be nil.
func (q *unconfirmedReplies) size() int {
	if q == nil {
		return 0
	}
	return len(q.buf) + len(q.writes)*unconfirmedWriteSize
}

func (q *unconfirmedReplies) newest() *unconfirmedWrite { return &q.writes[len(q.writes)-1] }

// extend adds bytes behind the reply to the newest write.
func (q *unconfirmedReplies) extend(p []byte) {
	q.buf = append(q.buf, p...)
	q.newest().trailingLen += len(p)
}

// bufferUnconfirmed keeps the reply to a write back, unless too few replicas could confirm it and the
// listener is configured to continue. An empty reply stands for one that is forwarded while it
// arrives.
func (l *replyHandler) bufferUnconfirmed(s *session, reply []byte) {
	if s.listener.cfg.AcknowledgeWithout == config.Continue && l.hasReplicaShortage(s) {
		s.backend.counters.add(statUnconfirmed, 1)
		l.send(s, reply)
		return
	}
	acks := s.ackTracker()
	if s.out.unconfirmed == nil {
		s.out.unconfirmed = l.buffers.getUnconfirmed()
		acks.sessions = append(acks.sessions, s)
	}
	q := s.out.unconfirmed
	q.buf = append(q.buf, reply...)
	q.writes = append(q.writes, unconfirmedWrite{replyLen: len(reply), view: s.upstream.view, requestSeq: acks.requestSeq + 1, replicas: s.listener.requiredReplicas(s.upstream.view), repliedAt: l.now, effect: s.out.replyEffect})
	l.outputBytes += len(reply) + unconfirmedWriteSize
	l.hold.scheduleScan()
}

// releaseConfirmed gives each client everything before its first write that still waits.
func (l *replyHandler) releaseConfirmed(acks *ackTracker, confirmed func(*unconfirmedWrite) bool) {
	acks.sessions = slices.DeleteFunc(acks.sessions, func(s *session) bool {
		return s.phase == phaseClosed || l.releaseSessionReplies(s, confirmed)
	})
}

// releaseSessionReplies is releaseConfirmed for one client, with one system call however long its pipeline is. It reports
// whether nothing is withheld any more.
func (l *replyHandler) releaseSessionReplies(s *session, confirmed func(*unconfirmedWrite) bool) (allReleased bool) {
	q := s.out.unconfirmed
	var out []byte
	remaining, truncated := *q, false
	for ; len(remaining.writes) > 0; remaining.writes = remaining.writes[1:] {
		w := &remaining.writes[0]
		reply := remaining.buf[:w.replyLen]
		if !confirmed(w) {
			expired, errReply := w.checkTimeout(s.ackTracker(), l.now)
			if !expired {
				break
			}
			s.backend.counters.add(statUnconfirmed, 1)
			if errReply != nil {
				reply = errReply
			}
			if truncated = errReply != nil && w.replyLen == 0; truncated { // where that reply ends is unknown
				break
			}
		}
		out = append(l.buffers.appendTo(out, reply), remaining.buf[w.replyLen:][:w.trailingLen]...)
		remaining.buf = remaining.buf[w.replyLen+w.trailingLen:]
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
	switch {
	case truncated:
		l.closeSession(s, closePartialReply)
	case allReleased && s.closure.closing && len(s.out.buf) == 0:
		l.closeSession(s, s.closure.reason)
	}
	return allReleased || truncated
}

// checkTimeout reports whether an unconfirmed write has waited long enough, and returns the error that
// replaces its reply. That is nil if the client gets the reply all the same, because an error would
// lose the data in it.
func (w *unconfirmedWrite) checkTimeout(acks *ackTracker, now time.Time) (expired bool, errReply []byte) {
	v, limit := acks.backend.view, time.Duration(acks.listener.cfg.AcknowledgeTimeout)
	masterLost, deadline := v.Serving() && otherProcess(v, w.view), w.repliedAt.Add(limit)
	switch {
	case !masterLost && now.Before(deadline):
		return false, nil
	case w.effect == command.ResultTaken:
		return true, nil // if the next master still has the elements, they are delivered twice
	case masterLost:
		return true, fmt.Appendf(nil, "-UNCERTAIN executed, but the master was lost before %d replicas confirmed it\r\n", w.replicas)
	case w.effect == command.ResultMixed:
		// The reply may acknowledge a write, so it waits until it is known whether the master has crashed.
		failoverTimeout := config.Hold{MaxWait: config.Auto}.Wait(acks.backend.master.tracker.DownAfter())
		if expired = now.Sub(deadline) >= failoverTimeout || v.Serving() && !acks.lastReplyAt.Before(deadline); !expired || v.Serving() {
			return expired, nil
		}
	}
	return true, fmt.Appendf(nil, "-UNCERTAIN executed, but %d replicas did not confirm it within %v\r\n", w.replicas, limit)
}
