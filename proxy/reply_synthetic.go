package proxy

import (
	"cmp"
	"fmt"
	"time"

	"holdfast/legible"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
)

// encodeReply returns the text of a synthetic reply. Errors start with prefixes that client libraries
// recognise.
func (s *session) encodeReply(r inflight.Reply, now instant) []byte {
	switch r {
	case inflight.ReplyUncertain:
		return fmt.Appendf(nil, "-UNCERTAIN the connection to the %s was lost after this command was sent; it may or may not have been applied\r\n", s.backend.master.role)
	case inflight.ReplyTooSlow:
		return fmt.Appendf(nil, "-UNCERTAIN the %s stopped answering, possibly because this command is slow; it is not sent to another node\r\n", s.backend.master.role)
	case inflight.ReplyStaleMaster:
		return []byte("-UNCERTAIN the master answered this command when a new master may already have been promoted; its effects may be lost\r\n")
	case inflight.ReplyHoldExpired:
		return holdExpiredError(s, now)
	case inflight.ReplyPipelineAborted:
		return []byte("-MASTERDOWN an earlier command of this pipeline or transaction waited longer than hold.max_wait; the command was not executed\r\n")
	case inflight.ReplyFailFast:
		m := s.backend.master
		return fmt.Appendf(nil, "-MASTERDOWN no %s for %q for over %v (fail_fast_after): %s; the command was not executed\r\n", m.role, m.name, s.listener.cfg.FailFastAfter, legible.Line(m.outageReason()))
	case inflight.ReplyHoldFull:
		return fmt.Appendf(nil, "-MASTERDOWN no %s for %q, and the waiting commands exceed hold.max_bytes; this client had the most data waiting; the command was not executed\r\n", s.backend.master.role, s.backend.master.name)
	case inflight.ReplyBusy:
		return []byte(s.backend.busyReply + "\r\n")
	case inflight.ReplyTooLarge:
		return fmt.Appendf(nil, "-MASTERDOWN the %s was lost while this command was being sent; it was not executed and is too large to be resent\r\n", s.backend.master.role)
	case inflight.ReplyReplicationDenied:
		return []byte("-ERR replication commands are not forwarded by holdfast, except for backups with redis-cli 6.2 or later; connect to the master directly\r\n")
	case inflight.ReplyNullExec:
		if s.state.RESP3() {
			return []byte("_\r\n")
		}
		return []byte("*-1\r\n")
	case inflight.ReplyWrongPass:
		return []byte(textWrongPass)
	case inflight.ReplyClientReplyInMulti:
		return []byte("-ERR Command 'client|reply' not allowed inside a transaction\r\n")
	case inflight.ReplyStateTooLarge:
		return []byte("-ERR this command changes the connection state and is too large to be replayed after a failover (limits.replay_bytes)\r\n")
	case inflight.ReplyUnreplicated:
		return s.ackTracker().noReplicasError(now)
	case inflight.ReplyExecAbort:
		return []byte("-EXECABORT Transaction discarded because of previous errors.\r\n")
	case inflight.ReplyExecWithoutMulti:
		return []byte("-ERR EXEC without MULTI\r\n")
	case inflight.ReplyWaitZero:
		return []byte(":0\r\n")
	case inflight.ReplyWaitAOFZero:
		return []byte("*2\r\n:0\r\n:0\r\n")
	}
	panic(fmt.Sprintf("proxy: no text for synthetic reply %d", r))
}

// holdExpiredError returns an error that says why there is no master and how long the command was
// held.
func holdExpiredError(s *session, now instant) []byte {
	missing, reason := string(s.backend.master.role), s.backend.master.tracker.Reason()
	if v := s.backend.view; v.Serving() && s.wait.reason == waitReplicas {
		missing, reason = "master with enough replicas", s.describeAwaitedReplicas(now)
	} else if v.Serving() && s.dialError() == "" && s.backend.silence.isOverdue(now) {
		missing, reason = "connection to the "+missing, v.Master+" does not reply"
	} else if v.Serving() && s.dialError() == "" && v.ReplicaSet().BelowMinReplicas {
		missing, reason = "master with enough replicas", v.Master+" has fewer replicas than min-replicas-to-write"
	} else if v.Serving() {
		missing, reason = "connection to the "+missing, cmp.Or(s.dialError(), v.Master+" did not accept a connection in time")
	}
	waited := max(s.heldFor(now), now.Sub(cmp.Or(s.wait.since, now))).Round(time.Millisecond)
	return fmt.Appendf(nil, "-MASTERDOWN no %s for %q after waiting %s: %s; the command was not executed\r\n",
		missing, s.backend.master.name, waited, legible.Line(reason))
}

// refuseReasonOf returns the reason under which a reply is counted.
func refuseReasonOf(r inflight.Reply) refuseReason {
	switch r {
	case inflight.ReplyUncertain, inflight.ReplyStaleMaster, inflight.ReplyTooSlow:
		return refusedUncertain
	case inflight.ReplyHoldExpired, inflight.ReplyPipelineAborted, inflight.ReplyFailFast:
		return refusedExpired
	case inflight.ReplyHoldFull:
		return refusedHoldBytes
	case inflight.ReplyBusy:
		return refusedBusy
	case inflight.ReplyTooLarge:
		return refusedTooLarge
	case inflight.ReplyUnreplicated:
		return refusedUnreplicated
	case inflight.ReplyWrongPass:
		return refusedAuth
	case inflight.ReplyNullExec, inflight.ReplyExecAbort, inflight.ReplyWaitZero, inflight.ReplyWaitAOFZero:
		return refusedMoved
	}
	return refusedPolicy
}

// replySynthetic accepts a command and sends a synthetic reply to it, or queues that behind the
// session's pending commands.
func (l *loop) replySynthetic(s *session, r inflight.Reply) {
	s.countAccepted(1)
	if s.state.InMulti() && s.state.Subscribed() && s.phase == phaseAttached && s.upstream.usable() && !s.in.abort.active() {
		// A subscriber would miss messages on the way to a new connection, so this node must abort.
		l.ensurePending(s).Push(inflight.Entry{Kind: command.AbortMarker, ID: s.in.command}, command.Abort)
		s.pending.Last().SetReply(r)
		return
	}
	if s.state.InMulti() {
		// Redis aborts a transaction if it refuses one of its commands. This node has not seen the
		// refused command, so the transaction is replayed, with the refusal, on a new connection.
		s.state.RecordRejected(command.Replication)
		if s.upstream != nil {
			s.upstream.setState(upstreamDraining)
		}
	}
	if s.pending == nil {
		s.backend.countRefused(s, refuseReasonOf(r))
		text := string(s.encodeReply(r, l.now))
		s.countIfError(s.in.command, text)
		if s.listener.closesInsteadOf(r) {
			l.closeFailed(s)
		} else {
			l.sendLocalReply(s, text)
		}
		return
	}
	s.pending.PushReply(r, s.in.command)
}
