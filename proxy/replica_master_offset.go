package proxy

import (
	"bytes"
	"errors"
	"maps"
	"time"

	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/replication"
)

// offsetQuery queries a master's replication offset on a separate connection, and publishes it in the
// master's KeyTable. Each loop has one per master. One query covers everything that the master has
// answered before, so their number does not grow with the traffic.
type offsetQuery struct {
	backend *backend
	control controlConn

	requested bool
	interval  time.Duration     // the requested query is sent this long after the previous one
	epoch     replication.Epoch // of the query in flight; 0 if there is none

	// If the master refuses holdfast's own login, or INFO for it, a client's login is used.
	needsLogin bool
	clientSpec *connect.Spec
	refusedAt  map[string]instant // by user; clientSpec is that of clientUser
	clientUser string

	initial   replication.Epoch // where new clients start; see newReadPosition
	initialAt instant
}

// minOffsetQueryInterval limits the queries for reads that go to the master in the meantime.
const minOffsetQueryInterval = 2 * time.Millisecond

// refusedUserRetryInterval is how long the login of a user is not tried after a refusal.
const refusedUserRetryInterval = 5 * time.Second

// cmdOffsetQuery queries a node's replication ID and offset.
var cmdOffsetQuery = command.Encode("INFO", "replication")

// request asks for a query, at the latest interval after the previous one.
func (q *offsetQuery) request(interval time.Duration) {
	if !q.requested || interval < q.interval {
		q.requested, q.interval = true, interval
	}
}

// isAvailable reports whether a requested query will be sent without a delay.
func (q *offsetQuery) isAvailable(now instant) bool {
	return !q.needsLogin && !q.control.retry.isActive(now)
}

// wantsOffset reports whether a query is requested and can be sent sooner or later. A fenced master
// is still queried on the existing connection, so that replicas can answer for its last writes.
func (backend *backend) wantsOffset() bool {
	q := &backend.offsetQuery
	return q.requested && !q.needsLogin && backend.master.keys != nil && (backend.view.Serving() || q.control.upstream != nil)
}

// offerLogin lets the query use the login of a client that may read from replicas, if it needs one.
func (l *loop) offerLogin(s *session) {
	q := &s.backend.offsetQuery
	if !q.needsLogin {
		return
	}
	if k := sessionKey(s); !k.loginRequired && l.now.Sub(q.refusedAt[k.user]) >= refusedUserRetryInterval {
		spec := s.listener.connectSpec(connect.Shared, false, s.state.ForSharedConn(0, false))
		q.clientSpec, q.clientUser, q.needsLogin = &spec, k.user, false
	}
}

// sendOffsetQueries sends the queries that are due. It runs at the end of a round.
func (l *loop) sendOffsetQueries() {
	for _, backend := range l.backends {
		q := &backend.offsetQuery
		switch {
		case !backend.wantsOffset() || q.epoch != 0 || q.control.isDialing() || q.control.retry.isActive(l.now) || l.now.Sub(q.control.sentAt) < q.interval:
		case l.draining && l.numSessions == 0:
		case q.control.upstream == nil:
			spec := connect.Spec{Purpose: connect.Control, Plan: connect.Plan{Login: backend.master.offsetLogin}}
			if q.clientSpec != nil {
				spec = *q.clientSpec
			}
			l.dialControlConn(backend.ctx, &q.control, backend, backend.view, spec)
		default:
			q.requested, q.epoch = false, backend.master.keys.BeginQuery()
			l.sendControlRequest(&q.control, cmdOffsetQuery)
		}
	}
}

// onConnected leaves the query to sendOffsetQueries, so that it covers the whole round.
func (q *offsetQuery) onConnected(*loop) {}

func (q *offsetQuery) handleReply(l *loop, reply []byte, isLast bool) bool {
	backend := q.backend
	info, ok := replication.ParseInfo(reply)
	switch {
	case q.epoch == 0 || !isLast:
		q.onError(l, errors.New(reasonStrayReply))
	case !ok && isOffsetDenied(reply):
		l.onOffsetRefused(backend, firstLine(reply))
	case !ok || !info.IsMaster:
		q.onError(l, errors.New("the node is busy or not a master"))
	case backend.freshView() != backend.view: // another loop may already have written to a new master
		q.epoch = 0
		q.request(0)
	default:
		backend.master.keys.Publish(q.epoch, replication.Checkpoint{Position: info.Position, At: l.now.Time()})
		backend.replID, q.epoch, q.control.retry = info.ID, 0, backoff{}
	}
	return false
}

// onOffsetRefused makes the query wait for another login.
func (l *loop) onOffsetRefused(backend *backend, reason string) {
	q := &backend.offsetQuery
	l.closeOffsetConn(backend)
	if q.clientSpec != nil {
		l.logOffsetUnknown(backend, backend.view.Master, reason)
		maps.DeleteFunc(q.refusedAt, func(_ string, at instant) bool { return l.now.Sub(at) >= refusedUserRetryInterval })
		if q.refusedAt == nil {
			q.refusedAt = map[string]instant{}
		}
		q.refusedAt[q.clientUser] = l.now
	}
	q.needsLogin, q.clientSpec = true, nil
}

func (q *offsetQuery) onError(l *loop, err error) {
	backend := q.backend
	var replayErr *connect.ReplayError
	if node.Refused(err) || errors.As(err, &replayErr) {
		l.onOffsetRefused(backend, err.Error())
		return
	}
	l.log.Debug().Str("master", backend.master.name).Str("reason", node.StripAddrs(err).Error()).Msg("cannot query the master's replication offset")
	l.closeOffsetConn(backend)
	q.control.retry.fail(l.now)
}

// closeOffsetConn closes the connection, if there is one. A query in flight is requested again.
func (l *loop) closeOffsetConn(backend *backend) {
	q := &backend.offsetQuery
	l.closeControlConn(&q.control)
	if q.epoch != 0 {
		q.request(0)
	}
	q.epoch = 0
}

// applyViewToOffsetQuery starts over under a serving View. The query at the start lets replicas
// answer if the master is lost before any client has read.
func (l *loop) applyViewToOffsetQuery(backend *backend) {
	q := &backend.offsetQuery
	if backend.view.Serving() {
		l.closeOffsetConn(backend)
		q.requested, q.control.retry = true, backoff{}
	}
	q.interval = 0
}

// expireOffsetQuery times out the query. It runs on every tick.
func (l *loop) expireOffsetQuery(backend *backend) {
	if q := &backend.offsetQuery; q.epoch != 0 {
		l.expireControlRequest(&q.control, l.proxy.nodeTimeout)
	}
}

// isOffsetDenied reports whether a reply shows that this connection may not run cmdOffsetQuery.
func isOffsetDenied(reply []byte) bool {
	return bytes.HasPrefix(reply, []byte("-NOPERM")) || bytes.HasPrefix(reply, []byte("-NOAUTH")) || bytes.HasPrefix(reply, []byte("-ERR unknown command"))
}

// logOffsetUnknown logs that replicas cannot be used because a node does not report its offset.
func (l *loop) logOffsetUnknown(backend *backend, node, reply string) {
	l.rateLimited("offset unknown", l.log.Warn()).Str("master", backend.master.name).Str("node", node).Str("reply", reply).
		Msg("sending reads to the master because a node does not report its replication offset; the clients' ACL user may need +info")
}
