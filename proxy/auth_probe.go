package proxy

import (
	"bytes"
	"syscall"
	"time"

	"holdfast/proxy/command"
)

// Redis decides whether a client may send commands without a login, and it decides when the
// client connects. Existing connections prove nothing, because requirepass may have been set
// since. So clients that connect wait until the node has been asked once more. One question
// covers all clients of a round. Nothing is read from them before, so that Redis' limits for
// unauthenticated clients apply from the first byte.

// accessState is what the node says about a client that has not logged in.
type accessState uint8

// The numbers are part of the handover format.
const (
	accessUnknown    accessState = 0
	accessOpen       accessState = 1 // admitted, and stays so, as on a direct connection
	accessNeedsLogin accessState = 2 // must log in first
)

// authProbe asks a master, for one loop, whether it admits clients without a login.
type authProbe struct {
	sharedPool            // the sessions that wait for the answer, as they would for an upstream
	covered    []*session // those that the current question covers
	upstream   *upstream  // the spare connection on which the question was sent; nil: none
	sentAt     time.Time

	resetUnsupported bool      // the node does not know RESET, so only a new connection can tell
	resultAt         time.Time // when such a connection last told
	loginRequired    bool      // its result: a login is required
}

// cmdAuthProbe makes Redis decide as if the connection were new.
var cmdAuthProbe = append(command.Encode("RESET"), command.Encode("PING")...)

// authResultTTL is how long the result of one new connection holds for other clients. Without it,
// holdfast would connect to a server without RESET for each client.
const authResultTTL = time.Second

// isAnonymous reports whether the session's connection has no login.
func (s *session) isAnonymous() bool {
	return s.listener.upstreamLogin().Password == "" && !s.listener.cfg.Trust && s.state.Identity() == nil
}

// needsAuthProbe reports whether it is unknown if the node admits the session.
func (s *session) needsAuthProbe() bool {
	return s.auth.access == accessUnknown && s.listener.shared && s.isAnonymous()
}

// ensureAuthProbed reports whether it is known if the node admits the session. If not, the session waits
// and the node is asked.
func (l *holdManager) ensureAuthProbed(s *session) bool {
	probe := &s.backend.authProbe
	switch {
	case !s.needsAuthProbe():
		return true
	case probe.resetUnsupported && l.now.Sub(probe.resultAt) < authResultTTL:
		s.setLoginRequired(probe.loginRequired)
		return true
	}
	probe.addWaiter(s)
	l.sendAuthProbe(s.backend)
	return false
}

// sendAuthProbe sends the question for all sessions that wait, unless one is in flight.
func (l *holdManager) sendAuthProbe(backend *backend) {
	probe := &backend.authProbe
	if probe.dialing || probe.upstream != nil || len(probe.covered)+len(probe.waiters) == 0 || backend.view != backend.master.tracker.View() || !backend.view.Serving() || l.now.Before(backend.nextDialAt) {
		return
	}
	probe.covered, probe.waiters, probe.sentAt = append(probe.waiters, probe.covered...), nil, l.now // the last question may have been dropped
	if u := backend.spares.findAnonymous(); u != nil && !probe.resetUnsupported {
		backend.spares.remove(u)
		if n, _ := l.upstreams.submit(u, cmdAuthProbe); n == len(cmdAuthProbe) && !u.writeBlocked {
			probe.upstream = u
			l.scheduleScan()
			return
		}
		l.upstreams.closeUpstream(u)
	}
	probe.dialing = true
	l.enqueueDial(dialRequest{pool: &probe.sharedPool, backend: backend, view: backend.view, ctx: backend.ctx})
}

// findAnonymous returns a spare without a login.
func (p *sparePool) findAnonymous() *upstream {
	for _, u := range p.upstreams {
		if u.key.user == "" && u.key.pass == "" && !u.key.certLogin && !u.irreplaceable {
			return u
		}
	}
	return nil
}

// readAuthProbeReply reads the answer, which has two lines.
func (l *holdManager) readAuthProbeReply(u *upstream) {
	probe := &u.backend.authProbe
	n, _, errno := l.readFrom(u.fd, u.tls, l.buf)
	if errno == syscall.EAGAIN {
		return
	}
	u.in = append(u.in, l.buf[:n]...)
	resetReply, pingReply, _ := bytes.Cut(u.in, []byte("\r\n"))
	switch end := bytes.Index(pingReply, []byte("\r\n")); {
	case n > 0 && end < 0:
		return
	case n == 0 || end != len(pingReply)-2 || string(resetReply) != "+RESET":
		probe.resetUnsupported = probe.resetUnsupported || n > 0
		l.abortAuthProbe(u.backend)
		return
	}
	probe.upstream, u.in = nil, nil
	u.label = u.label.Unnamed()
	l.completeAuthProbe(u, bytes.HasPrefix(pingReply, []byte("-NOAUTH")))
}

// completeAuthProbe applies the result of a connection to the waiting sessions, and keeps the connection
// as a spare.
func (l *holdManager) completeAuthProbe(u *upstream, loginRequired bool) {
	backend := u.backend
	probe := &backend.authProbe
	probe.loginRequired, probe.resultAt, backend.lastReplyAt = loginRequired, l.now, l.now
	u.key = poolKey{proto: 2, loginRequired: loginRequired}
	l.placement.putSpare(u)
	covered := probe.covered
	probe.covered = nil
	for _, s := range covered {
		if s.wait.pool == &probe.sharedPool && s.phase != phaseClosed {
			s.wait.pool = nil
			l.resumeAfterAuthProbe(s, probe.loginRequired)
		}
	}
	l.sendAuthProbe(backend) // for the sessions that have come since
}

// setLoginRequired records whether the node requires a login. If so, Redis' limits for unauthenticated
// clients apply.
func (s *session) setLoginRequired(loginRequired bool) {
	if s.auth.access = accessOpen; loginRequired {
		s.auth.access = accessNeedsLogin
	}
	s.in.scanner.Unauthenticated(loginRequired || !s.auth.authenticated)
}

// resumeAfterAuthProbe continues a session according to the node's answer.
func (l *holdManager) resumeAfterAuthProbe(s *session, loginRequired bool) {
	s.setLoginRequired(loginRequired)
	switch {
	case s.phase != phaseWaiting:
	case s.pending != nil || s.state.ReceivesPushes():
		l.tryAttach(s)
	default:
		s.setPhase(phaseIdle)
		l.finishWaiting(s)
		l.scheduleRead(s)
	}
}

// requeue returns the sessions of an unanswered question to the waiting list.
func (probe *authProbe) requeue() {
	probe.waiters, probe.covered = append(probe.covered, probe.waiters...), nil
}

// checkAuthProbeStall looks whether only its connection keeps the question in flight from being answered. If the
// node answers on new connections alone, all older ones were forgotten on the way to it.
func (l *holdManager) checkAuthProbeStall(backend *backend) {
	switch probe := &backend.authProbe; {
	case probe.upstream == nil || l.now.Sub(probe.sentAt) < stallThreshold:
	case backend.lastReplyAt.Sub(probe.sentAt) > stallThreshold: // on another one
		l.abortAuthProbe(backend)
	case backend.master.tracker.Affirmed(backend.view, probe.sentAt):
		l.placement.pruneSpares(backend, true)
		l.abortAuthProbe(backend)
	default:
		l.upstreams.probeIfSilent(probe.upstream)
	}
}

// abortAuthProbe gives up the question in flight.
func (l *holdManager) abortAuthProbe(backend *backend) {
	if u := backend.authProbe.upstream; u != nil {
		backend.authProbe.upstream = nil
		backend.authProbe.requeue()
		l.upstreams.closeUpstream(u)
		l.sendAuthProbe(backend)
	}
}
