package proxy

import (
	"slices"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// A listener may promise that acknowledged writes are replicated (listeners[].acknowledge). The
// reply to a write, and everything after it for the same client, is then withheld until enough
// replicas have confirmed an offset that covers the write. A separate connection asks for this,
// with a PUBLISH that has no subscribers and a WAIT. One question covers all clients of the listener
// that wait by then (group commit), and the connections that carry data are never delayed.

const (
	// ackWaitTimeout bounds one question. A write that it does not confirm is covered by the next.
	ackWaitTimeout = 100 * time.Millisecond
	// ackChannel is a shard channel, so that subscribers to all patterns do not receive it.
	ackChannel = "holdfast:wait"
)

// ackTracker is the state of one loop's questions about the replicas of a listener's master. Each
// listener has its own, so that no client waits for more replicas than its listener wants.
type ackTracker struct {
	listener      *listener
	backend       *backend
	sessions      []*session   // sessions with withheld replies
	requestSeq    uint64       // number of questions so far
	request       ackRequest   // the last one, until it is answered
	control       *controlConn // nil: not connected
	needsPoll     bool         // there is something to ask although no reply is withheld
	lastRequestAt time.Time    // when the last question was asked
	retryAt       time.Time    // no question before this time, because the last one has failed
	lastReplyAt   time.Time    // when the master last answered a question, even with an error

	replicationState
}

// ackTracker returns the state for the session's listener, which has one if it waits for replicas or
// bounds what they lack.
func (s *session) ackTracker() *ackTracker {
	trackers := s.backend.ackTrackers
	return trackers[slices.IndexFunc(trackers, func(acks *ackTracker) bool { return acks.listener == s.listener })]
}

// ackRequest is a question: whether so many replicas have all that a master has written.
type ackRequest struct {
	view     *sentinel.View
	replicas int
}

// requestInFlight reports whether the last question is not answered yet.
func (acks *ackTracker) requestInFlight() bool { return acks.request.view != nil }

// replyNeedsAck reports whether the reply to the first entry, which begins with reply, must wait for
// replicas. If so, it records what the reply means to the client. large: more of the reply follows.
func (s *session) replyNeedsAck(reply []byte, large bool) bool {
	if s.listener.cfg.Acknowledge == config.AckMaster || s.out.replyMode != replyModeOn || !s.isReplicatedWrite(reply) {
		return false
	}
	m, e, cmd := s.backend.master, s.pending.currentEntry(), s.pending.currentCommand()
	customErrors := m.allowsCustomErrors(e, cmd) || e.kind == command.Exec && !s.state.AllQueued(func(cmd []byte) bool { return !m.route(cmd).Worded })
	s.out.replyEffect = command.ClassifyWriteReply(cmd, reply, customErrors, large)
	return s.out.replyEffect != command.ResultEmpty
}

// isReplicatedWrite reports whether replicas get something from the first entry, whose reply begins with reply.
func (s *session) isReplicatedWrite(reply []byte) bool {
	e, cmd := s.pending.currentEntry(), s.pending.currentCommand()
	switch e.kind {
	case command.Exec: // null: a watched key has changed
		return (len(reply) == 0 || !resp.IsNull(reply)) && !s.state.AllQueued(s.backend.master.isNotReplicated)
	case command.Plain, command.Script: // in a transaction it is only queued
		return !s.state.InMulti() && (len(cmd) == 0 || !s.backend.master.isNotReplicated(cmd))
	}
	return false
}

// sendSeparately handles a reply that cannot be sent together with those before it, because it is
// replaced or withheld. It returns false if the session is closed.
func (l *replyHandler) sendSeparately(s *session, u *upstream, before, reply []byte, deliver bool) bool {
	replacement, needsAck := u.replacement, s.out.needsAck
	u.replacement, s.out.needsAck = nil, false
	if deliver {
		replacement = reply
	}
	if !l.send(s, before) {
		return false
	}
	if !needsAck || len(replacement) == 0 || replacement[0] == '-' {
		return l.send(s, replacement)
	}
	if s.state.ExecInProgress() { // more of the reply follows
		l.bufferUnconfirmed(s, nil)
		return l.send(s, replacement)
	}
	l.bufferUnconfirmed(s, replacement)
	return s.phase != phaseClosed
}

// countLinkedReplicas returns how many replicas follow the master.
func countLinkedReplicas(v *sentinel.View) (n int) {
	for _, r := range v.Replicas() {
		if r.LinkUp {
			n++
		}
	}
	return n
}

// sendAckRequests sends the next questions. It runs at the end of a round, so that one question
// covers everything answered in the round.
func (l *replyHandler) sendAckRequests() {
	for _, backend := range l.backends {
		for _, acks := range backend.ackTrackers {
			if l.draining && l.numSessions == 0 {
				l.cancelAckRequest(acks)
			} else if acks.startRequest(l.now) {
				l.sendAckRequest(acks)
			}
			if acks.requestInFlight() || len(acks.sessions) > 0 || acks.shouldPoll(l.now) {
				l.scheduleTick(tickInterval)
			}
		}
	}
}

// shouldPoll reports whether there is something to ask although no reply is withheld. That is so during a
// fence, too: the failover may be called off.
func (acks *ackTracker) shouldPoll(now time.Time) bool {
	return acks.needsPoll && !acks.backend.view.Overtakes(acks.view, now)
}

// startRequest opens the next question, and reports whether there is one now.
func (acks *ackTracker) startRequest(now time.Time) bool {
	switch {
	case acks.requestInFlight() || now.Before(acks.retryAt):
		return false
	case len(acks.sessions) > 0:
		acks.request.view = acks.sessions[0].out.unconfirmed.writes[0].view
		for _, s := range acks.sessions {
			acks.request.replicas = max(acks.request.replicas, s.out.unconfirmed.writes[0].replicas, s.out.unconfirmed.newest().replicas)
		}
	case acks.shouldPoll(now) && now.Sub(acks.lastRequestAt) >= tickInterval:
		acks.request = ackRequest{acks.view, acks.listener.requiredReplicas(acks.view)}
	default:
		return false
	}
	acks.needsPoll, acks.lastRequestAt = false, now
	acks.requestSeq++
	acks.coverWrites()
	return true
}

// onAckResult gives clients the replies that enough replicas have confirmed. If another node may
// have been promoted by now, they prove nothing: that node may lack the write.
func (l *replyHandler) onAckResult(acks *ackTracker, result ackResult, err error) {
	backend, v := acks.backend, acks.request.view
	acks.applyResult(v, result.linked, err == nil && result.acked >= acks.request.replicas, err, l.now)
	acks.request = ackRequest{}
	if err == nil || node.Refused(err) {
		acks.lastReplyAt = l.now
	}
	if node.Refused(err) && v == backend.view {
		l.rateLimited(logKeyAckFailed, l.log.Error()).Str("master", backend.master.name).Str("node", v.Master).Str("reason", err.Error()).
			Msg("cannot check whether replicas have confirmed writes; holdfast's own user may need +spublish, +wait and &" + ackChannel)
	}
	valid := err == nil && !backend.freshView(time.Now()).Overtakes(v, time.Now())
	if !valid {
		acks.retryAt = l.now.Add(ackWaitTimeout)
	}
	l.releaseConfirmed(acks, func(w *unconfirmedWrite) bool {
		return valid && w.requestSeq <= acks.requestSeq && w.replicas <= result.acked && sameProcess(w.view, v)
	})
}

// onView applies a new View. Nobody will confirm what a former master has written, and what it
// was asked is not waited for.
func (l *replyHandler) onView(backend *backend) {
	for _, acks := range backend.ackTrackers {
		if acks.retryAt = (time.Time{}); !backend.view.Serving() {
			continue
		}
		if otherProcess(backend.view, acks.view) {
			l.cancelAckRequest(acks)
		}
		acks.setView(backend.view)
	}
	l.expireAcks(backend)
}

// cancelAckRequest gives up the open question, if there is one, and its connection.
func (l *replyHandler) cancelAckRequest(acks *ackTracker) {
	l.closeControlConn(acks)
	acks.request = ackRequest{}
}
