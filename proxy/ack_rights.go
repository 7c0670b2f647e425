package proxy

import (
	"strings"
	"time"

	"holdfast/legible"
	"holdfast/node"
)

// A master that refuses ack requests can confirm nothing, which counts as having too few replicas.
// A listener that then refuses writes must know it before it sends one. So unless a request has just
// ended, a write waits for one. Polling instead would move the offset of an idle master.

const (
	// rightsLifetime is how long writes rely on the outcome of an ack request.
	rightsLifetime = time.Second
	// refusedPollInterval is the time between ack requests while the master refuses them. Each takes
	// a new connection.
	refusedPollInterval = 500 * time.Millisecond
)

// ackRights is what is known about whether one master accepts a listener's ack requests.
type ackRights struct {
	refusal     string  // the master's error; "" if there was none, or a request has succeeded since
	validUntil  instant // later writes wait for another request
	checkWanted bool    // one does
}

func (r *ackRights) needCheck(now instant) bool { return r.refusal == "" && now >= r.validUntil }

// explain describes the refusal and its remedy.
func (r *ackRights) explain() string {
	return "the master refuses holdfast's requests for confirmation (" + r.refusal +
		"); holdfast's own login (redis.admin or redis.username) needs the right password, +role +wait and, since Redis 7, +spublish &" + ackChannel
}

// suffix returns the end of an error about an unconfirmed command, which names any refusal.
func (r *ackRights) suffix() string {
	if r.refusal == "" {
		return ""
	}
	return ": " + r.explain()
}

// isLastingRefusal reports whether err lasts until an operator changes a login, a right or the name of a
// command. Others, such as BUSY, must not let acknowledge_without: continue skip confirmations.
func isLastingRefusal(err error) bool {
	return node.Refused(err) && (node.LoginRefused(err) || isUnknownToNode(err) || strings.HasPrefix(err.Error(), "NOPERM") ||
		strings.HasPrefix(err.Error(), "ERR AUTH") || strings.HasPrefix(err.Error(), "ERR Client sent AUTH"))
}

func isUnknownToNode(err error) bool {
	return err != nil && strings.HasPrefix(err.Error(), "ERR unknown command")
}

// recordRights records how an ack request has ended, and resumes the sessions that waited for it.
func (l *loop) recordRights(acks *ackTracker, err error) {
	r := &acks.rights
	if r.checkWanted {
		l.wakeAll(waitUpstream) // see advance
	}
	r.checkWanted, r.validUntil = false, max(r.validUntil, l.now.Add(rightsLifetime))
	if err == nil {
		r.refusal = ""
	} else if isLastingRefusal(err) {
		r.refusal = legible.Line(strings.TrimSpace(err.Error()))
	}
}

// awaitsOnlyAckCheck reports whether a session that waits for this reason needs nothing but a check of
// the rights, or the first ack request under a View. Like a dial, that is part of normal service.
func (s *session) awaitsOnlyAckCheck(reason waitReason, now instant) bool {
	return reason == waitReplicas && s.listener.guardsWrites && !s.isBelowMinReplicas(now) && s.ackTracker().supply(now) == supplyEnough &&
		(!s.ackTracker().isOverdue(now) || now.Sub(s.ackTracker().resumedAt) < ackRetryDelay)
}
