package proxy

import (
	"context"
	"errors"
	"os"
	"strconv"
	"syscall"
	"time"

	"holdfast/node"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/sys"
	"holdfast/resp"
	"holdfast/sentinel"
)

// controlConn is the connection that carries ack requests to a master (see ack.go). The loop reads
// and writes it directly, because a goroutine per request takes up to twice the CPU per write.
type controlConn struct {
	tracker    *ackTracker
	view       *sentinel.View
	upstream   *upstream          // nil while dialing
	cancel     context.CancelFunc // cancels the dial
	sentAt     time.Time          // when the last request was written
	hasReplied bool               // at least one request succeeded on this connection
}

var errControlConnBroken = errors.New("the master closed the control connection or sent an unexpected reply")

// sendAckRequest sends the current ack request, or dials a control connection for it. The request
// contains no client command, so it bypasses submit. This lets writes from before a fence still be
// confirmed.
func (l *loop) sendAckRequest(acks *ackTracker) {
	cc := acks.control
	if cc == nil || !sameProcess(cc.view, acks.request.view) {
		l.closeControlConn(acks)
		ctx, cancel := context.WithCancel(context.Background())
		acks.control = &controlConn{tracker: acks, view: acks.request.view, cancel: cancel}
		l.enqueueDial(dialRequest{control: acks.control, backend: acks.backend, view: acks.request.view, ctx: ctx, replayPlan: connect.Plan{Login: acks.listener.redisLogin}})
		return
	}
	publish := "SPUBLISH"
	if !acks.backend.master.server.Table().MayHave("spublish") {
		publish = "PUBLISH"
	}
	request := resp.AppendRequest(l.buffers.appendTo(nil, nil), publish, ackChannel, "")
	request = resp.AppendRequest(request, "ROLE")
	request = resp.AppendRequest(request, "WAIT", strconv.Itoa(acks.request.replicas), ackWaitTimeoutArg)
	_, full, errno := l.writeTo(cc.upstream, request)
	l.buffers.put(request)
	if cc.sentAt = l.now; full || errno != 0 {
		l.onControlConnError(acks, errControlConnBroken)
	}
}

var ackWaitTimeoutArg = strconv.FormatInt(ackWaitTimeout.Milliseconds(), 10)

// onControlConnDialed registers a new control connection and sends the current request on it.
func (l *loop) onControlConnDialed(cc *controlConn, res dialResult) {
	acks := cc.tracker
	if cc != acks.control { // the dial was cancelled because the master changed
		if res.err == nil {
			sys.Close(res.FD)
		}
		return
	}
	if res.err == nil {
		cc.upstream = &upstream{control: cc, backend: acks.backend, fd: res.FD, tls: res.TLS, view: cc.view}
		_, res.err = l.registerFD(res.FD, nil, cc.upstream)
		l.initUpstream(cc.upstream)
	}
	if res.err != nil {
		l.onControlConnError(acks, res.err)
		return
	}
	l.sendAckRequest(acks)
}

// onControlConnEvent reads the replies to an ack request.
func (l *loop) onControlConnEvent(cc *controlConn, ev uint32) {
	acks, u := cc.tracker, cc.upstream
	n, full, errno := l.readFrom(u.fd, u.tls, l.buf)
	if errno == syscall.EAGAIN {
		return
	}
	u.in = append(u.in, l.buf[:n]...)
	if n == 0 || full || ev&sys.EventPeerClosed != 0 || len(u.in) > maxBufferedReply || !acks.requestInFlight() {
		l.onControlConnError(acks, errControlConnBroken)
		return
	}
	switch result, done, err := parseAckResult(u.in); {
	case err != nil:
		l.onControlConnError(acks, err)
	case done:
		u.in, cc.hasReplied = u.in[:0], true
		l.onAckResult(acks, result, nil)
	}
}

// ackResult is the result of an ack request.
type ackResult struct {
	acked  int // replicas that have all writes made before the request
	linked int // replicas connected to the master
}

// parseAckResult parses the replies to PUBLISH, ROLE and WAIT. done is false if they are
// incomplete.
func parseAckResult(in []byte) (result ackResult, done bool, err error) {
	var replies [3]node.Reply
	for i := range replies {
		var reply resp.Reply
		n, done, err := reply.Scan(in)
		if err != nil || !done {
			return result, false, err
		}
		if replies[i], in = in[:n], in[n:]; replies[i].Err() != nil {
			return result, false, replies[i].Err()
		}
	}
	if len(in) > 0 {
		return result, false, errControlConnBroken
	}
	acked, _ := resp.Int(replies[2])
	return ackResult{int(acked), max(int(acked), countRoleReplicas(replies[1]))}, true, nil // a replica may have connected between ROLE and WAIT
}

// countRoleReplicas returns the number of replicas in a master's reply to ROLE.
func countRoleReplicas(role node.Reply) int {
	fields, err := role.List()
	if err != nil || len(fields) < 3 {
		return 0
	}
	replicas, _ := fields[2].List()
	return len(replicas)
}

// onControlConnError closes the control connection. If the connection worked before, the master may
// have closed it for being idle, so the request in flight is retried on a new one.
func (l *loop) onControlConnError(acks *ackTracker, cause error) {
	reconnect := acks.control.hasReplied
	switch l.closeControlConn(acks); {
	case !acks.requestInFlight():
	case reconnect:
		l.sendAckRequest(acks)
	default:
		l.onAckResult(acks, ackResult{}, cause)
	}
}

// closeControlConn closes the control connection or cancels its dial, if there is one.
func (l *loop) closeControlConn(acks *ackTracker) {
	if acks.control == nil {
		return
	}
	if acks.control.cancel(); acks.control.upstream != nil {
		l.closeUpstream(acks.control.upstream)
	}
	acks.control = nil
}

// expireAcks times out ack requests and unconfirmed writes. It runs on every tick.
func (l *loop) expireAcks(backend *backend) {
	for _, acks := range backend.ackTrackers {
		if acks.requestInFlight() && acks.control.upstream != nil && l.now.Sub(acks.control.sentAt) > ackWaitTimeout+l.proxy.nodeTimeout {
			l.onControlConnError(acks, os.ErrDeadlineExceeded)
		}
		l.releaseConfirmed(acks, func(*unconfirmedWrite) bool { return false })
	}
}
