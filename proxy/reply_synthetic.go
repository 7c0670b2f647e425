package proxy

import (
	"cmp"
	"fmt"
	"time"

	"holdfast/legible"
	"holdfast/proxy/command"
)

// syntheticReply is a reply that holdfast generates itself. Errors start with prefixes that client
// libraries recognise.
type syntheticReply uint16

// The numbers are part of the handover format.
const (
	replyNone               syntheticReply = 0
	replyUncertain          syntheticReply = 1  // sent, but never answered
	replyStaleMaster        syntheticReply = 2  // answered by a master when another node may already have been promoted
	replyHoldExpired        syntheticReply = 3  // waited longer than hold.max_wait
	replyBusy               syntheticReply = 4  // the node is running a script; repeats the node's BUSY error
	replyHoldFull           syntheticReply = 5  // hold.max_bytes is exceeded, and this client had the most held bytes
	replyTooLarge           syntheticReply = 6  // interrupted while being sent, and too large to be retained
	replyReplicationDenied  syntheticReply = 7  // replication commands are refused
	replyNullExec           syntheticReply = 8  // EXEC after a WATCH was lost
	replyExecAbort          syntheticReply = 9  // EXEC after a WATCH was lost and a queued command was refused
	replyExecWithoutMulti   syntheticReply = 10 // EXEC after a WATCH was lost, without a MULTI
	replyWaitZero           syntheticReply = 11 // WAIT for writes that cannot be confirmed on the current connection
	replyWaitAOFZero        syntheticReply = 12 // the same for WAITAOF
	replyWrongPass          syntheticReply = 13 // a login that the node refused without replying
	replyClientReplyInMulti syntheticReply = 14 // CLIENT REPLY in a transaction
	replyUnreplicated       syntheticReply = 15 // a write while the master has too few replicas
	replyStateTooLarge      syntheticReply = 16 // a command that would have to be replayed, but exceeds limits.replay_bytes
	replyPipelineAborted    syntheticReply = 17 // the rest of a pipeline or transaction whose start exceeded hold.max_wait
)

func (r syntheticReply) encode(s *session, now time.Time) []byte {
	switch r {
	case replyUncertain:
		return fmt.Appendf(nil, "-UNCERTAIN the connection to the %s was lost after this command was sent; it may or may not have been applied\r\n", s.backend.master.role)
	case replyStaleMaster:
		return []byte("-UNCERTAIN the master answered this command when a new master may already have been promoted; its effects may be lost\r\n")
	case replyHoldExpired:
		return holdExpiredError(s, now)
	case replyPipelineAborted:
		return []byte("-MASTERDOWN an earlier command of this pipeline or transaction waited longer than hold.max_wait; the command was not executed\r\n")
	case replyHoldFull:
		return fmt.Appendf(nil, "-MASTERDOWN no %s for %q, and the waiting commands exceed hold.max_bytes; this client had the most data waiting; the command was not executed\r\n", s.backend.master.role, s.backend.master.name)
	case replyBusy:
		return []byte(s.backend.busyReply + "\r\n")
	case replyTooLarge:
		return fmt.Appendf(nil, "-MASTERDOWN the %s was lost while this command was being sent; it was not executed and is too large to be resent\r\n", s.backend.master.role)
	case replyReplicationDenied:
		return []byte("-ERR replication commands are not forwarded by holdfast; connect to the master directly\r\n")
	case replyNullExec:
		if s.state.RESP3() {
			return []byte("_\r\n")
		}
		return []byte("*-1\r\n")
	case replyWrongPass:
		return []byte(textWrongPass)
	case replyClientReplyInMulti:
		return []byte("-ERR Command 'client|reply' not allowed inside a transaction\r\n")
	case replyStateTooLarge:
		return []byte("-ERR this command changes the connection state and is too large to be replayed after a failover (limits.replay_bytes)\r\n")
	case replyUnreplicated:
		return s.listener.noReplicasError(&s.ackTracker().replicationState, s.backend.view, now)
	case replyExecAbort:
		return []byte("-EXECABORT Transaction discarded because of previous errors.\r\n")
	case replyExecWithoutMulti:
		return []byte("-ERR EXEC without MULTI\r\n")
	case replyWaitZero:
		return []byte(":0\r\n")
	case replyWaitAOFZero:
		return []byte("*2\r\n:0\r\n:0\r\n")
	}
	panic(fmt.Sprintf("proxy: no text for synthetic reply %d", r))
}

// holdExpiredError returns an error that says why there is no master and how long the command was
// held.
func holdExpiredError(s *session, now time.Time) []byte {
	missing, reason := string(s.backend.master.role), s.backend.master.tracker.Reason()
	if v := s.backend.view; v.Serving() {
		missing, reason = "connection to the "+missing, cmp.Or(s.backend.lastDialError, v.Master+" did not accept a connection in time")
	}
	waited := now.Sub(s.wait.since).Round(time.Millisecond)
	return fmt.Appendf(nil, "-MASTERDOWN no %s for %q after waiting %s: %s; the command was not executed\r\n",
		missing, s.backend.master.name, waited, legible.Line(reason))
}

// refuseReason returns the reason under which the reply is counted.
func (r syntheticReply) refuseReason() refuseReason {
	switch r {
	case replyUncertain, replyStaleMaster:
		return refusedUncertain
	case replyHoldExpired, replyPipelineAborted:
		return refusedExpired
	case replyHoldFull:
		return refusedHoldBytes
	case replyBusy:
		return refusedBusy
	case replyTooLarge:
		return refusedTooLarge
	case replyUnreplicated:
		return refusedUnreplicated
	case replyWrongPass:
		return refusedAuth
	case replyNullExec, replyExecAbort, replyWaitZero, replyWaitAOFZero:
		return refusedMoved
	}
	return refusedPolicy
}

// replySynthetic sends a synthetic reply, or queues it behind the session's pending commands.
func (l *loop) replySynthetic(s *session, r syntheticReply) {
	if s.state.InMulti() {
		// Redis aborts a transaction if it refuses one of its commands. This node has not seen the
		// refused command, so the transaction is replayed, with the refusal, on a new connection.
		s.state.RecordRejected(command.Replication)
		if s.upstream != nil {
			s.upstream.setState(upstreamDraining)
		}
	}
	if s.pending == nil {
		s.backend.countRefused(s, r.refuseReason())
		l.sendLocalReply(s, string(r.encode(s, l.now)))
		return
	}
	s.pending.push(pendingEntry{kind: command.LocalReply, arg: uint16(r)}, nil)
}
