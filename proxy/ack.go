package proxy

import (
	"slices"
	"sync/atomic"
	"time"

	"holdfast/internal/rights"
	"holdfast/node"
	"holdfast/proxy/internal/replication"
	"holdfast/sentinel"
)

// A listener can guarantee that acknowledged writes are replicated (listeners[].acknowledge). The
// reply to a write, and all later output for the same client, is then buffered until enough
// replicas have confirmed an offset that covers the write. The confirmation comes from an ack
// request on a separate control connection:
//
//	SPUBLISH  moves the offset, so that only a replica that still follows this master can reach it
//	ROLE      returns that offset
//	WAIT      makes the replicas acknowledge, and returns when enough have
//	ROLE      names the replicas, with their offsets
//
// One request covers all of the listener's clients that are waiting when it is sent (group commit),
// and the connections that carry client commands are never blocked.

const (
	// ackWaitTimeout is the timeout of the WAIT in an ack request. It is short because WAIT does not
	// end when replicas reach the offset of an earlier request.
	ackWaitTimeout = tickInterval
	// ackRetryDelay is the delay after a request that has failed.
	ackRetryDelay = 100 * time.Millisecond
	// ackChannel is the channel that ack requests publish to. It is a shard channel, so pattern
	// subscribers do not receive the messages.
	ackChannel = rights.AckChannel
)

// ackTracker tracks the ack requests of one listener in one loop. Each listener has its own, so
// that no client waits for more replicas than its listener requires.
type ackTracker struct {
	listener      *listener
	backend       *backend
	sessions      []*session     // sessions with unconfirmed replies
	requestSeq    uint64         // number of requests started so far
	requestView   *sentinel.View // whose master the request in flight asks; nil if there is none
	checksRights  bool           // that request is only for the rights, and waits for no replica
	hasBarrier    bool           // the control connection has sent a barrier since the last reply was withheld
	waitFor       int            // the count for the next WAIT
	control       controlConn    // carries the requests
	result        ackResult      // of the request in flight
	lastRequestAt instant        // when the last request was started
	lastReplyAt   instant        // when the master last replied to a request, even with an error

	confirmedOffset int64 // the writes that the last request has confirmed end at or before it

	view     *sentinel.View // the most recent serving View, if there has been one
	replicas replicaSupply
	rights   ackRights
	replication.Progress
	oldest    *atomic.Pointer[unreplicatedWrite] // its part of listener.unreplicated
	resumedAt instant                            // when view was applied, or a stall of the master ended
}

// ackTracker returns the tracker of the session's listener. The listener must have one, that is, it
// must wait for replicas or set max_unreplicated.
func (s *session) ackTracker() *ackTracker {
	trackers := s.backend.ackTrackers
	return trackers[slices.IndexFunc(trackers, func(acks *ackTracker) bool { return acks.listener == s.listener })]
}

func (acks *ackTracker) requestInFlight() bool { return acks.requestView != nil }

// sendAckRequests sends the ack requests that are due. It runs at the end of a round, so that one
// request covers all writes answered in that round.
func (l *loop) sendAckRequests() {
	for _, backend := range l.backends {
		for _, acks := range backend.ackTrackers {
			if l.draining && l.numSessions == 0 {
				l.cancelAckRequest(acks)
			} else if acks.startRequest(l.now) {
				l.sendAckRequest(acks)
			}
			l.updateClock(acks)
		}
	}
}

// shouldPoll reports whether a request is needed even though no session has unconfirmed replies.
// Polling continues while the master is fenced, because the failover may be aborted. acks.view is the
// last serving View, if there was one.
func (acks *ackTracker) shouldPoll(now instant) bool {
	return (acks.rights.checkWanted || acks.HasUnreplicated() && acks.view.Serving() || acks.replicas.lacking || acks.replicas.isOutdated(acks.view.ReplicaSet(), acks.listener)) &&
		!acks.backend.view.MayHaveReplaced(acks.view, now.Time())
}

// startRequest sets up the next ack request if one is due, and reports whether it did.
func (acks *ackTracker) startRequest(now instant) bool {
	interval := tickInterval
	if acks.rights.refusal != "" {
		interval = refusedPollInterval
	}
	switch {
	case acks.requestInFlight() || acks.control.retry.isActive(now):
		return false
	case len(acks.sessions) > 0:
		acks.requestView = acks.sessions[0].out.unconfirmed.writes[0].view
	case acks.shouldPoll(now) && now.Sub(acks.lastRequestAt) >= interval:
		acks.requestView = acks.view
	default:
		return false
	}
	acks.lastRequestAt, acks.checksRights = now, acks.rights.checkWanted && len(acks.sessions) == 0 && !acks.isOverdue(now)
	acks.requestSeq++
	acks.StartRequest(acks.requestSeq)
	return true
}

// onAckResult releases the replies that enough replicas have confirmed. The result is ignored if
// another node may have been promoted in the meantime, because that node may lack the writes.
func (l *loop) onAckResult(acks *ackTracker, result *ackResult, err error) {
	backend, v := acks.backend, acks.requestView
	acks.requestView = nil
	if err == nil || node.Refused(err) {
		acks.lastReplyAt = l.now
	}
	if node.Refused(err) && v == backend.view {
		l.rateLimited("ack failed", l.log.Error()).Str("master", backend.master.name).Str("node", v.Master).Str("reason", err.Error()).
			Msg("cannot check whether replicas have confirmed writes; holdfast's own user may need +spublish, +role, +wait and &" + ackChannel)
	}
	current, confirmedSeq := backend.freshView(), uint64(0)
	set := current.ReplicaSet()
	switch {
	case current.MayHaveReplaced(v, time.Now()) || otherMaster(acks.view, v):
		acks.control.retry.delay(l.now, ackRetryDelay)
	case err != nil:
		acks.control.retry.delay(l.now, ackRetryDelay)
		l.recordRights(acks, err)
		l.recordSupply(acks, set, acks.replicas.last, acks.rights.refusal != "" || set.Lacks(acks.listener.cfg.Acknowledge))
	case acks.checksRights: // the replicas had no time to answer
		l.recordRights(acks, nil)
	default:
		c := set.Confirm(result.replicas, acks.listener.cfg.Acknowledge, result.target)
		confirmedSeq, acks.waitFor = acks.RecordResult(result.target, c.Offset), c.WaitFor
		acks.confirmedOffset = min(c.Offset, result.target)
		if confirmedSeq < acks.requestSeq { // otherwise WAIT could keep returning at once, with replicas that do not count
			acks.waitFor = max(c.WaitFor, result.acked+1)
		}
		acks.publishOldest(l.now)
		l.recordRights(acks, nil)
		l.recordSupply(acks, set, c, c.Lacks())
	}
	l.releaseConfirmed(acks, func(w *unconfirmedWrite) bool {
		return w.requestSeq <= confirmedSeq && sameMaster(w.view, v)
	})
}

// applyViewToAcks applies a new View. If a different process is now master, the old master's writes can
// never be confirmed, so the request in flight is cancelled.
func (l *loop) applyViewToAcks(backend *backend) {
	for _, acks := range backend.ackTrackers {
		acks.control.retry = backoff{}
		if !backend.view.Serving() {
			continue
		}
		if acks.view.Serving() && otherMaster(backend.view, acks.view) { // the first master keeps inherited writes
			l.cancelAckRequest(acks)
			acks.Progress, acks.replicas, acks.rights, acks.waitFor = replication.Progress{}, replicaSupply{}, ackRights{}, 0
		}
		if cc := &acks.control; acks.requestInFlight() && cc.isDialing() && sameMaster(cc.view, backend.view) {
			l.closeAckConn(acks) // its handshake may be waiting for a probe that confirms the previous View
			l.sendAckRequest(acks)
		}
		acks.view, acks.resumedAt = backend.view, l.now
	}
	l.expireAcks(backend)
}

// cancelAckRequest abandons the request in flight, if any, and closes the control connection.
func (l *loop) cancelAckRequest(acks *ackTracker) {
	l.closeAckConn(acks)
	acks.requestView = nil
}
