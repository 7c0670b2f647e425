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

// refusal is why a node did not execute a command.
type refusal uint8

const (
	refusalNone     refusal = iota
	refusalRole             // the node is no master, or not yet
	refusalWrite            // the node is a replica and refuses writes
	refusalReplicas         // the node has fewer replicas than min-replicas-to-write requires
)

// refusals are the replies of Redis 6 to 8 and of Valkey by a node that is no master
// (rejectCommand in server.c; disconnectAllBlockedClients in blocked.c; execCommand of Redis
// 6.0).
var refusals = map[string]refusal{
	"READONLY You can't write against a read only replica.":                                          refusalWrite,
	"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.":               refusalRole,
	"UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)":   refusalRole,
	"ERR Transaction contains write commands but instance is now a read-only replica. EXEC aborted.": refusalWrite,
}

// refusalOf returns which refusal an error is, in the server's own words.
func refusalOf(frame []byte) refusal {
	text, ended := bytes.CutSuffix(frame, []byte("\r\n"))
	if !ended || len(text) == 0 || text[0] != '-' {
		return refusalNone
	}
	// The refusal of an EXEC has a prefix of its own before the reason.
	text = bytes.TrimPrefix(text[1:], []byte("EXECABORT Transaction discarded because of: "))
	if why := refusals[string(text)]; why != refusalNone {
		return why
	}
	node, redirected := bytes.CutPrefix(text, []byte("REDIRECT "))
	switch {
	case string(text) == "NOREPLICAS Not enough good replicas to write.":
		return refusalReplicas
	case bytes.HasPrefix(text, []byte("LOADING ")) && bytes.HasSuffix(text, []byte(" is loading the dataset in memory")):
		return refusalRole
	case redirected && bytes.IndexByte(node, ':') > 0 && bytes.IndexByte(node, ' ') < 0:
		return refusalWrite // or reads, to who wants to be sent to the master and has not said READONLY
	}
	return refusalNone
}

// wordy reports whether the author of the command can choose the text of an error that answers
// it. If the command's bytes were not kept, it may be any command.
func (m *master) wordy(e *entry, cmd []byte) bool {
	if e.flag&flagLarge != 0 {
		return e.flag&flagWordy != 0
	}
	return m.route(cmd).Worded
}

// maxRefusals is how often in a row a client's command is sent again, although the node says
// that it is no master, before the client gets the refusal. It takes about two seconds; a real
// demotion has reached the View long before.
const maxRefusals = 10

// refused handles a refusal by the node: the command is set aside to be sent again. It returns
// false if the reply is none, or must go to the client.
func (l *answers) refused(u *upstream, frame []byte) bool {
	s, site, e := u.s, u.site, u.s.pend.waiting()
	switch {
	case string(frame) != unblocked:
	case l.dismisses(s):
		l.finish(s, cutDrain)
		return true
	case u.letGo == letGoAsked:
		u.become(upFinished)
		s.pend.setAside()
		return true
	}
	why := refusalOf(frame)
	if why == refusalNone || why == refusalWrite && site.m.role == config.ByReplicas || site.m.wordy(e, s.pend.command()) {
		return false
	}
	if why == refusalReplicas && site.m.tracker.View().Serving() {
		// From an established master this is an ordinary answer. A new master may still be
		// waiting for its replicas.
		if !site.movedWithin(s.on.maxWait(), l.now) || e.flag&flagLarge != 0 {
			return false
		}
		if s.state.InMulti() {
			u.become(upFinished) // the node has aborted the transaction
			l.hold.hesitate(s)
		}
		s.pend.setAside()
		return true
	}
	if s.wait.tries >= maxRefusals {
		return false
	}
	u.become(upFinished)
	site.m.tracker.Doubt(u.view, "answered "+firstLine(frame))
	l.hold.hesitate(s)
	if bytes.HasPrefix(frame, []byte("-UNBLOCKED ")) {
		s.pend.takeBack(s.pend.sentBehind()) // the node does not read on from a client that was blocked
	}
	s.pend.setAside()
	return true
}

// settledBehind handles a reply to a command behind a refused one. The client cannot get it
// before the answer to that one, so it only decides what becomes of its own command.
func (u *upstream) settledBehind(frame []byte) {
	p, m := u.s.pend, u.site.m
	e, cmd := p.waiting(), p.command()
	failed := len(frame) > 0 && frame[0] == '-'
	again := e.kind == command.Own || e.kind == command.Prove || e.kind == command.Multi || e.kind == command.Wait || e.kind.Resendable(cmd) || m.changesNothing(cmd) ||
		failed && (!m.wordy(e, cmd) || p.inTransaction(u.s.state.InMulti())) ||
		bytes.HasPrefix(frame, []byte("+QUEUED"))
	again = again && (len(cmd) > 0 || e.flag&flagLarge != 0) // otherwise no bytes are left to be sent
	p.setAside()
	switch {
	case again:
	case e.kind == command.Exec:
		e.flag &^= flagAgain // the transaction ran: resettle settles all of it
	default:
		e.kind, e.want = command.Answer, uint16(answerUncertain)
	}
}

// replicasPause is how long a client waits before its command is sent again to a master that
// refused it because of missing replicas.
const replicasPause = 50 * time.Millisecond

// pause makes a session wait and then send the refused commands again to the same master.
// Everything else that it sent is answered.
func (l *answers) pause(s *session) {
	for _, e := range s.pend.q[s.pend.head:s.pend.pair] {
		if e.kind.Stateful() {
			l.leave(s) // the state of the connection may have changed in unknown ways
			return
		}
	}
	l.resettle(s)
	s.seat.queued = false // its entry among the writers is void
	if !l.giveDue(s) || s.pend == nil {
		return
	}
	s.become(phasePaused)
	s.wait.notBefore = l.now.Add(replicasPause)
	l.hold.startWaiting(s)
}

// resumeAfterPause sends them.
func (l *answers) resumeAfterPause(s *session) {
	s.become(phaseAttached)
	l.hold.stopWaiting(s)
	l.links.flush(s)
	l.hold.await(s) // the View may have ended meanwhile
	l.again(s)
}
