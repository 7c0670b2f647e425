package proxy

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"

	"holdfast/node"
	"holdfast/proxy/command"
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
	request    []byte             // the last one
	written    int                // how much of it is written
	sentAt     instant            // when the last request was written
	result     ackResult          // of the request in flight
	hasReplied bool               // at least one request succeeded on this connection
}

var errControlConnBroken = errors.New("the master closed the control connection or sent an unexpected reply")

// sendAckRequest sends the current ack request, or dials a control connection for it.
func (l *loop) sendAckRequest(acks *ackTracker) {
	cc := acks.control
	if cc == nil || !sameMaster(cc.view, acks.requestView) {
		l.closeControlConn(acks)
		if v := acks.backend.view; v.Serving() && sameMaster(v, acks.requestView) {
			acks.requestView = v // a handshake cannot verify a superseded View
		}
		ctx, cancel := context.WithCancel(context.Background())
		acks.control = &controlConn{tracker: acks, view: acks.requestView, cancel: cancel}
		l.enqueueDial(dialRequest{role: roleControl, control: acks.control, backend: acks.backend, view: acks.requestView, ctx: ctx,
			spec: connect.Spec{Purpose: connect.Control, Plan: connect.Plan{Login: acks.listener.redisLogin}}})
		return
	}
	request := append(cc.request[:0], acks.barrier()...)
	cc.result = ackResult{awaitsBarrier: len(request) > 0, needsBarrier: acks.listener.confirmsReads, replicas: cc.result.replicas[:0]}
	request = append(request, cmdRole...)
	count := max(acks.waitFor, int(acks.listener.cfg.Acknowledge), 1)
	if acks.checksRights {
		count = 0
	}
	request = resp.AppendRequest(request, "WAIT", strconv.Itoa(count), ackWaitTimeoutArg)
	cc.request, cc.written, cc.sentAt = append(request, cmdRole...), 0, l.now
	l.flushControlConn(cc)
}

// flushControlConn writes as much of the request as the socket takes.
func (l *loop) flushControlConn(cc *controlConn) {
	for u := cc.upstream; !u.writeBlocked && (cc.written < len(cc.request) || u.tls.HasUnsent()); {
		n, ok := l.submit(u, cc.request[cc.written:])
		if !ok {
			l.onControlConnError(cc.tracker, errControlConnBroken)
			return
		}
		cc.written += n
	}
}

var (
	ackWaitTimeoutArg  = strconv.FormatInt(ackWaitTimeout.Milliseconds(), 10)
	cmdRole            = command.Encode("ROLE")
	cmdLoadEmptyScript = command.Encode("SCRIPT", "LOAD", "")
)

// barrier returns the command that begins an ack request, or nil. Redis 6.2 has no SPUBLISH, and
// clients could receive a PUBLISH. Its WAIT covers the offset at the connection's last command of any
// kind, so writes need no barrier there. A read moves no offset, but SCRIPT LOAD does before Redis 7.
func (acks *ackTracker) barrier() []byte {
	m := acks.backend.master
	switch version := m.tracker.MasterVersion(); {
	case version.Known() && version.Major < 7 && acks.listener.confirmsReads:
		return cmdLoadEmptyScript
	case acks.listener.confirmsReads, m.server.Table().MayHave("spublish") && (!version.Known() || version.Major >= 7):
		return cmdWaitBarrier
	}
	return nil
}

// onControlConnDialed registers a new control connection and sends the current request on it.
func (l *loop) onControlConnDialed(cc *controlConn, c *connect.Conn, err error) {
	acks := cc.tracker
	if cc != acks.control { // the dial was cancelled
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
	switch {
	case err != nil:
		l.onControlConnError(acks, err)
	case done:
		cc.hasReplied = true
		l.onAckResult(acks, &cc.result, nil)
	}
	return err == nil && !done
}

// ackResult is the result of an ack request.
type ackResult struct {
	awaitsBarrier bool                  // the next reply is that to the barrier
	needsBarrier  bool                  // otherwise the master may lack that command; see barrier
	replies       int                   // number of replies after that
	target        int64                 // the offset that covers all writes made before the request
	acked         int                   // the reply to WAIT
	replicas      []sentinel.ReplicaAck // as of the end of the WAIT
}

// add records the next reply to an ack request, and reports whether it was the last.
func (r *ackResult) add(reply node.Reply) (done bool, err error) {
	if err := reply.Err(); err != nil || r.awaitsBarrier {
		if r.awaitsBarrier && !r.needsBarrier && isUnknownToNode(err) {
			err = nil
		}
		r.awaitsBarrier = false
		return false, err
	}
	switch r.replies++; r.replies {
	case 1:
		r.target, _, err = parseMasterRole(reply)
		r.target = max(r.target, 1) // a replica that is loading has the offset 0
	case 2:
		acked, _ := resp.Int(reply)
		r.acked = int(acked)
	default:
		var list []byte
		if _, list, err = parseMasterRole(reply); err == nil {
			r.replicas = appendReplicaAcks(r.replicas, list)
		}
	}
	return r.replies >= 3, err
}

// parseMasterRole returns the offset and the array of replicas in a master's reply to ROLE.
func parseMasterRole(role []byte) (offset int64, replicas []byte, err error) {
	fields := firstThree(role)
	offset, ok := resp.Int(fields[1])
	if name, _ := resp.String(fields[0]); string(name) != "master" || !ok || fields[2] == nil {
		return 0, nil, errControlConnBroken
	}
	return offset, fields[2], nil
}

// appendReplicaAcks appends the replicas in an array of host, port and offset.
func appendReplicaAcks(acks []sentinel.ReplicaAck, list []byte) []sentinel.ReplicaAck {
	for replica := range resp.Elements(list) {
		fields := firstThree(replica)
		host, _ := resp.String(fields[0])
		port, _ := resp.String(fields[1])
		number, _ := resp.String(fields[2])
		offset, _ := strconv.ParseInt(string(number), 10, 64)
		acks = append(acks, sentinel.ReplicaAck{Name: net.JoinHostPort(string(host), string(port)), Offset: offset})
	}
	return acks
}

// firstThree returns the first three elements of an array. Missing ones are nil.
func firstThree(array []byte) (elements [3][]byte) {
	n := 0
	for e := range resp.Elements(array) {
		elements[n] = e
		if n++; n == len(elements) {
			break
		}
	}
	return elements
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
		l.onAckResult(acks, nil, cause)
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
	acks.ForgetOffsets()
}

// expireAcks times out ack requests and unconfirmed writes. It runs on every tick.
func (l *loop) expireAcks(backend *backend) {
	for _, acks := range backend.ackTrackers {
		if acks.requestInFlight() && acks.control.upstream != nil && l.now.Sub(acks.control.sentAt) > ackRetryDelay+l.proxy.nodeTimeout {
			l.onControlConnError(acks, os.ErrDeadlineExceeded)
		}
		l.releaseConfirmed(acks, func(*unconfirmedWrite) bool { return false })
	}
}
