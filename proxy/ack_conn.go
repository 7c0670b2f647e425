package proxy

import (
	"context"
	"errors"
	"os"
	"strconv"

	"holdfast/node"
	"holdfast/proxy/internal/connect"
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
	sentAt     instant            // when the last request was written
	result     ackResult          // of the request in flight
	hasReplied bool               // at least one request succeeded on this connection
}

var errControlConnBroken = errors.New("the master closed the control connection or sent an unexpected reply")

// sendAckRequest sends the current ack request, or dials a control connection for it.
func (l *loop) sendAckRequest(acks *ackTracker) {
	cc := acks.control
	if cc == nil || !sameMaster(cc.view, acks.request.view) {
		l.closeControlConn(acks)
		ctx, cancel := context.WithCancel(context.Background())
		acks.control = &controlConn{tracker: acks, view: acks.request.view, cancel: cancel}
		l.enqueueDial(dialRequest{role: roleControl, control: acks.control, backend: acks.backend, view: acks.request.view, ctx: ctx,
			spec: connect.Spec{Purpose: connect.Control, Plan: connect.Plan{Login: acks.listener.redisLogin}}})
		return
	}
	publish := "SPUBLISH"
	if !acks.backend.master.server.Table().MayHave("spublish") {
		publish = "PUBLISH"
	}
	request := resp.AppendRequest(l.buffers.appendTo(nil, nil), publish, ackChannel, "")
	request = resp.AppendRequest(request, "ROLE")
	request = resp.AppendRequest(request, "WAIT", strconv.Itoa(acks.request.replicas), ackWaitTimeoutArg)
	_, ok := l.submit(cc.upstream, request)
	l.buffers.put(request)
	cc.sentAt = l.now
	if !ok || cc.upstream.writeBlocked {
		l.onControlConnError(acks, errControlConnBroken)
	}
}

var ackWaitTimeoutArg = strconv.FormatInt(ackWaitTimeout.Milliseconds(), 10)

// onControlConnDialed registers a new control connection and sends the current request on it.
func (l *loop) onControlConnDialed(cc *controlConn, c *connect.Conn, err error) {
	acks := cc.tracker
	if cc != acks.control { // the dial was cancelled because the master changed
		return
	}
	if err == nil {
		cc.upstream, err = l.addUpstream(roleControl, acks.backend, cc.view, c)
	}
	if err != nil {
		l.onControlConnError(acks, err)
		return
	}
	cc.upstream.control = cc
	l.sendAckRequest(acks)
}

// handleAckReply is handleReply for the replies to an ack request.
func (l *loop) handleAckReply(cc *controlConn, in *replyBuffer) bool {
	acks := cc.tracker
	done, err := cc.result.add(in.reply())
	if err == nil && (!acks.requestInFlight() || done && in.end < len(in.data)) {
		err = errControlConnBroken
	}
	switch result := cc.result; {
	case err != nil:
		l.onControlConnError(acks, err)
	case done:
		cc.result, cc.hasReplied = ackResult{}, true
		l.onAckResult(acks, result, nil)
	}
	return err == nil && !done
}

// ackResult is the result of an ack request.
type ackResult struct {
	replies int // number of replies so far
	acked   int // replicas that have all writes made before the request
	linked  int // replicas connected to the master and not loading
}

// add records the next of the replies to PUBLISH, ROLE and WAIT, and reports whether it was the last.
func (r *ackResult) add(reply node.Reply) (done bool, err error) {
	r.replies++
	switch r.replies {
	case 2:
		r.linked = countRoleReplicas(reply)
	case 3:
		acked, _ := resp.Int(reply)
		r.acked, r.linked = int(acked), max(r.linked, int(acked)) // a replica may have connected between ROLE and WAIT
	}
	return r.replies == 3, reply.Err()
}

// countRoleReplicas returns the number of replicas in a master's reply to ROLE. It leaves out those
// with the offset 0, which have acknowledged nothing because they are still loading a full copy. Any
// other replica acknowledges as soon as a WAIT asks it to.
func countRoleReplicas(role node.Reply) (n int) {
	fields, err := role.List()
	if err != nil || len(fields) < 3 {
		return 0
	}
	replicas, _ := fields[2].List()
	for _, replica := range replicas {
		if entry, _ := replica.Strings(); len(entry) < 3 || entry[2] != "0" { // host, port, offset
			n++
		}
	}
	return n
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
