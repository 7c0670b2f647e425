package proxy

import (
	"context"
	"errors"
	"os"
	"time"

	"holdfast/proxy/internal/connect"
	"holdfast/sentinel"
)

// controlConn carries holdfast's own requests to a master, one at a time. Each ackTracker and each
// offsetQuery has one. The loop reads and writes it directly, because a goroutine per request takes
// up to twice the CPU per write.
type controlConn struct {
	owner     controlOwner
	essential bool    // clients depend on it, so it may take the last descriptors
	retry     backoff // the owner starts no request while this is active

	view       *sentinel.View     // nil if it is neither open nor being dialed
	upstream   *upstream          // nil unless it is open
	cancel     context.CancelFunc // cancels the dial
	dialSeq    uint32             // the result of any other dial is stale
	request    []byte             // the last one
	written    int                // how much of it is written
	sentAt     instant            // when it was sent
	hasReplied bool               // at least one request succeeded since the dial
}

// controlOwner makes the requests of a controlConn, and interprets the replies.
type controlOwner interface {
	onConnected(l *loop)
	// handleReply is like loop.handleReply. isLast is set if no more data has arrived. A pointer to the
	// replyBuffer would move it to the heap, for every read from a node.
	handleReply(l *loop, reply []byte, isLast bool) bool
	// onError handles a failed dial, a lost connection or a timeout. It must close the connection.
	onError(l *loop, err error)
}

var (
	errControlConnLost = errors.New("the connection was lost")
	errControlReply    = errors.New("the master sent an unexpected reply")
)

func (cc *controlConn) isDialing() bool { return cc.view != nil && cc.upstream == nil }

// dialControlConn connects to the master of v. If ctx ends first, the owner is not called.
func (l *loop) dialControlConn(ctx context.Context, cc *controlConn, backend *backend, v *sentinel.View, spec connect.Spec) {
	ctx, cc.cancel = context.WithCancel(ctx)
	cc.view = v
	l.enqueueDial(dialRequest{role: roleControl, control: cc, seq: cc.dialSeq, backend: backend, view: v, ctx: ctx, spec: spec})
}

func (l *loop) onControlConnDialed(req dialRequest, c *connect.Conn, err error) {
	cc := req.control
	switch {
	case req.seq != cc.dialSeq:
		return
	case req.ctx.Err() != nil:
		l.closeControlConn(cc)
		return
	case err == nil:
		cc.upstream, err = l.addUpstream(roleControl, req.backend, cc.view, c)
	}
	if err != nil {
		cc.owner.onError(l, err)
		return
	}
	cc.upstream.control = cc
	cc.owner.onConnected(l)
}

// sendControlRequest starts a request on an open connection.
func (l *loop) sendControlRequest(cc *controlConn, request []byte) {
	cc.request, cc.written, cc.sentAt = request, 0, l.now
	l.flushControlConn(cc)
}

// flushControlConn writes as much of the request as the socket takes.
func (l *loop) flushControlConn(cc *controlConn) {
	for u := cc.upstream; !u.writeBlocked && (cc.written < len(cc.request) || u.tls.HasUnsent()); {
		n, ok := l.submit(u, cc.request[cc.written:])
		if !ok {
			cc.owner.onError(l, errControlConnLost)
			return
		}
		cc.written += n
	}
}

// expireControlRequest fails the request in flight if it was sent more than limit ago.
func (l *loop) expireControlRequest(cc *controlConn, limit time.Duration) {
	if cc.upstream != nil && l.now.Sub(cc.sentAt) > limit {
		cc.owner.onError(l, os.ErrDeadlineExceeded)
	}
}

// closeControlConn closes the connection or cancels its dial, if there is one.
func (l *loop) closeControlConn(cc *controlConn) {
	if cc.view == nil {
		return
	}
	if cc.cancel(); cc.upstream != nil {
		l.closeUpstream(cc.upstream)
	}
	cc.view, cc.upstream, cc.hasReplied = nil, nil, false
	cc.dialSeq++
}
