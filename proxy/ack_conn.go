package proxy

import (
	"context"
	"strconv"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/resp"
	"holdfast/sentinel"
)

// sendAckRequest sends the current ack request, or dials a control connection for it.
func (l *loop) sendAckRequest(acks *ackTracker) {
	cc := &acks.control
	if cc.view == nil || !sameMaster(cc.view, acks.requestView) {
		l.closeAckConn(acks)
		if v := acks.backend.view; v.Serving() && sameMaster(v, acks.requestView) {
			acks.requestView = v // a handshake cannot verify a superseded View
		}
		spec := connect.Spec{Purpose: connect.Control, Plan: connect.Plan{Login: acks.listener.ownLogin}}
		l.dialControlConn(context.Background(), cc, acks.backend, acks.requestView, spec)
		return
	}
	request := append(cc.request[:0], acks.barrier()...)
	acks.hasBarrier = true
	acks.result = ackResult{awaitsBarrier: len(request) > 0, needsBarrier: acks.listener.confirmsReads, replicas: acks.result.replicas[:0]}
	request = append(request, cmdRole...)
	count := max(acks.waitFor, int(acks.listener.cfg.Acknowledge), 1)
	if acks.checksRights {
		count = 0
	} else if acks.waitFor == 0 && acks.listener.cfg.Acknowledge == config.AckAll {
		// A replica that has yet to acknowledge its first offset would count as missing.
		count = max(count, acks.requestView.ReplicaSet().Usable)
	}
	request = resp.AppendRequest(request, "WAIT", strconv.Itoa(count), ackWaitTimeoutArg)
	l.sendControlRequest(cc, append(request, cmdRole...))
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
	case acks.hasBarrier && acks.backend.view.State == sentinel.Fenced:
		return nil // a switchover pauses writes while the replicas catch up, which would stop the request
	case version.Known() && version.Major < 7 && acks.listener.confirmsReads:
		return cmdLoadEmptyScript
	case acks.listener.confirmsReads, m.server.Table().MayHave("spublish") && (!version.Known() || version.Major >= 7):
		return cmdWaitBarrier
	}
	return nil
}

func (acks *ackTracker) onConnected(l *loop) { l.sendAckRequest(acks) }

func (acks *ackTracker) handleReply(l *loop, reply []byte, isLast bool) bool {
	done, err := acks.result.add(reply)
	if err == nil && (!acks.requestInFlight() || done && !isLast) {
		err = errControlReply
	}
	switch {
	case err != nil:
		acks.onError(l, err)
	case done:
		acks.control.hasReplied = true
		l.onAckResult(acks, &acks.result, nil)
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
	if r.replies++; r.replies == 2 {
		acked, _ := resp.Int(reply)
		r.acked = int(acked)
		return false, nil
	}
	role, ok := nodeinfo.ReadMasterRole(reply)
	switch {
	case !ok:
		return false, errControlReply
	case r.replies == 1:
		r.target = max(role.Offset, 1) // a replica that is loading has the offset 0
		return false, nil
	}
	for link := range role.Links() {
		r.replicas = append(r.replicas, sentinel.ReplicaAck{Name: link.Name, Offset: link.Offset})
	}
	return true, nil
}

// onError closes the control connection. If the connection worked before, the master may
// have closed it for being idle, so the request in flight is retried on a new one.
func (acks *ackTracker) onError(l *loop, cause error) {
	reconnect := acks.control.hasReplied
	switch l.closeAckConn(acks); {
	case !acks.requestInFlight():
	case reconnect:
		l.sendAckRequest(acks)
	default:
		l.onAckResult(acks, nil, cause)
	}
}

// closeAckConn closes the control connection or cancels its dial, if there is one.
func (l *loop) closeAckConn(acks *ackTracker) {
	if acks.control.view != nil {
		l.closeControlConn(&acks.control)
		acks.ForgetOffsets()
		acks.hasBarrier = false
	}
}

// expireAcks times out ack requests and unconfirmed writes. It runs on every tick.
func (l *loop) expireAcks(backend *backend) {
	for _, acks := range backend.ackTrackers {
		if acks.requestInFlight() {
			l.expireControlRequest(&acks.control, ackRetryDelay+l.proxy.nodeTimeout)
		}
		l.releaseConfirmed(acks, func(*unconfirmedWrite) bool { return false })
	}
}
