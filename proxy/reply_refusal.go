package proxy

import (
	"bytes"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
)

// A command that a node refused before executing any part of it is sent again. Only the text of
// the reply proves the refusal, so it must be exactly the server's own, and must answer a
// command whose author cannot choose the text of an error.

// nodeRefusal is why a node did not execute a command.
type nodeRefusal uint8

const (
	refusalNone       nodeRefusal = iota
	refusalNotMaster              // the node is no master, or not yet
	refusalReadOnly               // the node is a replica and refuses writes
	refusalNoReplicas             // the node has fewer replicas than min-replicas-to-write requires
)

// refusalByMessage are the replies of Redis 6 to 8 and of Valkey by a node that is no master
// (rejectCommand in server.c; disconnectAllBlockedClients in blocked.c; execCommand of Redis
// 6.0).
var refusalByMessage = map[string]nodeRefusal{
	"READONLY You can't write against a read only replica.":                                          refusalReadOnly,
	"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.":               refusalNotMaster,
	"UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)":   refusalNotMaster,
	"ERR Transaction contains write commands but instance is now a read-only replica. EXEC aborted.": refusalReadOnly,
}

// classifyRefusal returns which refusal an error is, in the server's own words.
func classifyRefusal(frame []byte) nodeRefusal {
	text, complete := bytes.CutSuffix(frame, []byte("\r\n"))
	if !complete || len(text) == 0 || text[0] != '-' {
		return refusalNone
	}
	// The refusal of an EXEC has a prefix of its own before the reason.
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
	case redirected && bytes.IndexByte(addr, ':') > 0 && bytes.IndexByte(addr, ' ') < 0:
		return refusalReadOnly // or reads, to who wants to be sent to the master and has not said READONLY
	}
	return refusalNone
}

// allowsCustomErrors reports whether the author of the command can choose the text of an error that answers
// it. If the command's bytes were not kept, it may be any command.
func (m *master) allowsCustomErrors(e *pendingEntry, cmd []byte) bool {
	if e.flags&flagLarge != 0 {
		return e.flags&flagCustomErrors != 0
	}
	return m.route(cmd).Worded
}

// maxRefusals is how often in a row a client's command is sent again, although the node says
// that it is no master, before the client gets the refusal. It takes about two seconds; a real
// demotion has reached the View long before.
const maxRefusals = 10

// handleRefusal handles a refusal by the node: the command is set aside to be sent again. It returns
// false if the reply is none, or must go to the client.
func (l *replyHandler) handleRefusal(u *upstream, frame []byte) bool {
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
		// From an established master this is an ordinary answer. A new master may still be
		// waiting for its replicas.
		if !backend.masterChangedWithin(s.listener.maxWait(), l.now) || e.flags&flagLarge != 0 {
			return false
		}
		if s.state.InMulti() {
			u.setState(upstreamDraining) // the node has aborted the transaction
			l.hold.backOff(s)
		}
		s.pending.markForRetry()
		return true
	}
	if s.wait.attempts >= maxRefusals {
		return false
	}
	u.setState(upstreamDraining)
	backend.master.tracker.Doubt(u.view, "answered "+firstLine(frame))
	l.hold.backOff(s)
	if bytes.HasPrefix(frame, []byte("-UNBLOCKED ")) {
		s.pending.markUnsent(s.pending.bytesSentAfterCurrent()) // the node does not read on from a client that was blocked
	}
	s.pending.markForRetry()
	return true
}

// processReplyAfterRefusal handles a reply to a command behind a refused one. The client cannot get it
// before the answer to that one, so it only decides what becomes of its own command.
func (u *upstream) processReplyAfterRefusal(frame []byte) {
	p, m := u.session.pending, u.backend.master
	e, cmd := p.currentEntry(), p.currentCommand()
	failed := len(frame) > 0 && frame[0] == '-'
	retry := e.kind == command.Internal || e.kind == command.VerifyRole || e.kind == command.Multi || e.kind == command.Wait || e.kind.Resendable(cmd) || m.isRepeatable(cmd) ||
		failed && (!m.allowsCustomErrors(e, cmd) || p.inTransaction(u.session.state.InMulti())) ||
		bytes.HasPrefix(frame, []byte("+QUEUED"))
	retry = retry && (len(cmd) > 0 || e.flags&flagLarge != 0) // otherwise no bytes are left to be sent
	p.markForRetry()
	switch {
	case retry:
	case e.kind == command.Exec:
		e.flags &^= flagRetry // the transaction ran: resettle settles all of it
	default:
		e.kind, e.arg = command.LocalReply, uint16(replyUncertain)
	}
}

// noReplicasRetryDelay is how long a client waits before its command is sent again to a master that
// refused it because of missing replicas.
const noReplicasRetryDelay = 50 * time.Millisecond

// delayRetry makes a session wait and then send the refused commands again to the same master.
// Everything else that it sent is answered.
func (l *replyHandler) delayRetry(s *session) {
	for _, e := range s.pending.entries[s.pending.head:s.pending.current] {
		if e.kind.Stateful() {
			l.leaveUpstream(s) // the state of the connection may have changed in unknown ways
			return
		}
	}
	l.rebuildPending(s)
	s.membership.queued = false // its entry among the writers is void
	if !l.sendSyntheticReplies(s) || s.pending == nil {
		return
	}
	s.setPhase(phaseRetryWait)
	s.wait.notBefore = l.now.Add(noReplicasRetryDelay)
	l.hold.startWaiting(s)
}

// resumeAfterRetryDelay sends them.
func (l *replyHandler) resumeAfterRetryDelay(s *session) {
	s.setPhase(phaseAttached)
	l.hold.cancelWaiting(s)
	l.upstreams.flush(s)
	l.hold.startWaitingIfSuspended(s) // the View may have ended meanwhile
	l.scheduleRead(s)
}
