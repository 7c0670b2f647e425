package proxy

import (
	"bytes"
	"slices"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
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

// allowsCustomErrors reports whether a command can choose the text of its error reply. A command
// whose bytes were dropped could be any command.
func (m *master) allowsCustomErrors(e *pendingEntry, cmd []byte) bool {
	if e.flags&flagLarge != 0 {
		return e.flags&flagCustomErrors != 0
	}
	return m.route(cmd).Worded
}

// maxRefusals is how many times in a row a command is resent after the node says that it is not a
// master, before the client gets that error. This takes about two seconds; a real demotion reaches
// the View much sooner.
const maxRefusals = 10

// handleRefusal marks the current command for retry if the node has refused it. It returns false if
// frame is not a refusal or must be delivered to the client.
func (l *loop) handleRefusal(u *upstream, frame []byte) bool {
	s, backend, e := u.session, u.backend, u.session.pending.currentEntry()
	switch {
	case string(frame) != textUnblocked:
	case l.shouldCloseWhenIdle(s):
		l.closeAfterFlush(s, closeDrained)
		return true
	case u.unblock == unblockRequested:
		u.setState(upstreamDraining)
		s.pending.markForRetry()
		return true
	}
	refusal := classifyRefusal(frame)
	if refusal == refusalNone || refusal == refusalReadOnly && backend.master.role == config.RoleReplica || backend.master.allowsCustomErrors(e, s.pending.currentCommand()) {
		return false
	}
	if refusal == refusalNoReplicas && backend.master.tracker.View().Serving() {
		// From an established master this is an ordinary error. A new master may still be waiting
		// for its replicas.
		if !backend.masterChangedWithin(s.listener.maxWait(), l.now) || e.flags&flagLarge != 0 {
			return false
		}
		if s.state.InMulti() {
			u.setState(upstreamDraining) // the node has aborted the transaction
			l.backOff(s)
		} else {
			s.wait.notBefore = l.now.Add(noReplicasRetryDelay) // for a draining upstream, which skips delayRetry
		}
		s.pending.markForRetry()
		return true
	}
	if s.wait.attempts >= maxRefusals {
		return false
	}
	u.setState(upstreamDraining)
	backend.master.tracker.Doubt(u.view, "replied "+firstLine(frame))
	l.backOff(s)
	if bytes.HasPrefix(frame, []byte("-UNBLOCKED ")) {
		s.pending.markUnsent(s.pending.bytesSentAfterCurrent()) // the node does not process further input from a client that was blocked
	}
	s.pending.markForRetry()
	return true
}

// processReplyAfterRefusal handles the reply to a command that follows a refused one. The reply
// cannot be delivered ahead of the refused command's, so it only determines whether its own command
// is resent or fails.
func (u *upstream) processReplyAfterRefusal(frame []byte) {
	p, m := u.session.pending, u.backend.master
	e, cmd := p.currentEntry(), p.currentCommand()
	failed := len(frame) > 0 && frame[0] == '-'
	retry := e.kind == command.Internal || e.kind == command.VerifyRole || e.kind == command.Multi || e.kind == command.Wait || e.kind.Resendable(cmd) || m.isRepeatable(cmd) ||
		failed && (!m.allowsCustomErrors(e, cmd) || p.inTransaction(u.session.state.InMulti())) ||
		bytes.HasPrefix(frame, []byte("+QUEUED"))
	retry = retry && (len(cmd) > 0 || e.flags&flagLarge != 0) // otherwise its bytes were dropped and cannot be resent
	p.markForRetry()
	switch {
	case retry:
	case e.kind == command.Exec:
		e.flags &^= flagRetry // the transaction ran; rebuildPending handles it as a whole
	default:
		e.kind, e.arg = command.LocalReply, uint16(replyUncertain)
	}
}

// noReplicasRetryDelay is how long to wait before resending a command that the master refused with
// NOREPLICAS.
const noReplicasRetryDelay = 50 * time.Millisecond

// delayRetry schedules the refused commands to be resent to the same master after a delay. The node
// has replied to every complete command that the session sent.
func (l *loop) delayRetry(s *session) {
	p := s.pending
	stateful := slices.ContainsFunc(p.entries[p.head:p.current], func(e pendingEntry) bool { return e.kind.Stateful() })
	if stateful || p.currentStarted() {
		// The connection state may have changed in unknown ways, or the node would take the resent
		// commands for the rest of an incomplete one.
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
