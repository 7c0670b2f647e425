package proxy

import (
	"bytes"
	"time"

	"holdfast/config"
	"holdfast/proxy/internal/inflight"
)

// A command is resent if the node refused it without executing any part of it. The error text is
// the only evidence of that, so it must match the server's wording exactly, and the command must
// not be one that can return custom errors.

// nodeRefusal is why a node did not execute a command.
type nodeRefusal uint8

const (
	refusalNone       nodeRefusal = iota
	refusalNotMaster              // the node is not a master, or not yet
	refusalReadOnly               // the node is a replica and refuses writes
	refusalNoReplicas             // the node has fewer replicas than min-replicas-to-write requires
)

// refusalByMessage lists the errors that Redis 6 to 8 and Valkey return when they are not a master
// (rejectCommand in server.c, disconnectAllBlockedClients in blocked.c, and execCommand in Redis
// 6.0).
var refusalByMessage = map[string]nodeRefusal{
	"READONLY You can't write against a read only replica.":                                          refusalReadOnly,
	"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.":               refusalNotMaster,
	"UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)":   refusalNotMaster,
	"ERR Transaction contains write commands but instance is now a read-only replica. EXEC aborted.": refusalReadOnly,
}

// classifyRefusal returns the refusal that the error reply in frame stands for, or refusalNone.
func classifyRefusal(frame []byte) nodeRefusal {
	text, complete := bytes.CutSuffix(frame, []byte("\r\n"))
	if !complete || len(text) == 0 || text[0] != '-' {
		return refusalNone
	}
	// A refused EXEC has an additional prefix before the reason.
	text = bytes.TrimPrefix(text[1:], []byte("EXECABORT Transaction discarded because of: "))
	if refusal := refusalByMessage[string(text)]; refusal != refusalNone {
		return refusal
	}
	addr, redirected := bytes.CutPrefix(text, []byte("REDIRECT "))
	switch {
	case string(text) == "NOREPLICAS Not enough good replicas to write.":
		return refusalNoReplicas
	case bytes.HasPrefix(text, []byte("LOADING ")) && bytes.HasSuffix(text, []byte(" is loading the dataset in memory")):
		return refusalNotMaster
	case bytes.HasPrefix(text, []byte("ERR WAIT cannot be used with replica instances.")), bytes.HasPrefix(text, []byte("ERR WAITAOF cannot be used with replica instances.")):
		return refusalReadOnly // the rest of the text depends on the version
	case redirected && bytes.IndexByte(addr, ':') > 0 && bytes.IndexByte(addr, ' ') < 0:
		return refusalReadOnly // also sent for reads, if the client has enabled redirects and not sent READONLY
	}
	return refusalNone
}

// maxRefusals is how many times in a row a command is resent after the node says that it is not a
// master, before the client gets that error. This takes about two seconds; a real demotion reaches
// the View much sooner.
const maxRefusals = 10

// handleRefusal marks the current command for retry if the node has refused it. It returns false if
// frame is not a refusal or must be delivered to the client.
func (l *loop) handleRefusal(u *upstream, frame []byte) bool {
	s, backend, e := u.session, u.backend, u.session.pending.Current()
	switch {
	case string(frame) != textUnblocked:
	case l.shouldCloseWhenIdle(s):
		l.closeAfterFlush(s, closeDrained)
		return true
	case u.unblock == unblockRequested:
		u.setState(upstreamDraining)
		s.pending.MarkForRetry()
		return true
	}
	refusal := classifyRefusal(frame)
	if refusal == refusalNone || refusal == refusalReadOnly && backend.master.role == config.RoleReplica || e.AllowsCustomErrors(s.pending.CurrentCommand(), backend.master.commandTable.Load()) {
		return false
	}
	if refusal == refusalNoReplicas && backend.master.tracker.View().Serving() {
		// From an established master this is an ordinary error. A new master may still be waiting
		// for its replicas.
		if !backend.masterChangedWithin(s.listener.maxWait(), l.now) || e.Has(inflight.Large) {
			return false
		}
		if s.state.InMulti() {
			u.setState(upstreamDraining) // the node has aborted the transaction
			l.backOff(s)
		} else {
			s.wait.notBefore = l.now.Add(noReplicasRetryDelay) // for a draining upstream, which skips delayRetry
		}
		s.pending.MarkForRetry()
		return true
	}
	if s.wait.attempts >= maxRefusals {
		return false
	}
	u.setState(upstreamDraining)
	backend.master.tracker.Doubt(u.view, "replied "+firstLine(frame))
	l.backOff(s)
	if bytes.HasPrefix(frame, []byte("-UNBLOCKED ")) {
		s.pending.MarkUnsent(s.pending.BytesSentAfterCurrent()) // the node does not process further input from a client that was blocked
	}
	s.pending.MarkForRetry()
	return true
}

// noReplicasRetryDelay is how long to wait before resending a command that the master refused with
// NOREPLICAS.
const noReplicasRetryDelay = 50 * time.Millisecond

// delayRetry schedules the refused commands to be resent to the same master after a delay. The node
// has replied to every complete command that the session sent.
func (l *loop) delayRetry(s *session) {
	if !s.pending.CanRetryInPlace() {
		s.wait.notBefore = l.now.Add(noReplicasRetryDelay)
		l.leaveUpstream(s)
		return
	}
	l.rebuildPending(s)
	s.membership.queued = false // invalidates its writerEntry
	if !l.sendSyntheticReplies(s) || s.pending == nil {
		return
	}
	s.setPhase(phaseRetryWait)
	s.wait.notBefore = l.now.Add(noReplicasRetryDelay)
	l.startWaiting(s)
}

// resumeAfterRetryDelay resends the commands scheduled by delayRetry.
func (l *loop) resumeAfterRetryDelay(s *session) {
	s.setPhase(phaseAttached)
	l.cancelWaiting(s)
	l.flush(s)
	l.startWaitingIfSuspended(s) // the View may have been superseded in the meantime
	l.scheduleRead(s)
}
