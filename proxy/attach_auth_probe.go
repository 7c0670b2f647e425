package proxy

import (
	"bytes"
	"slices"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// Redis decides at connect time whether a client may send commands without a login. Existing
// upstreams cannot answer that question, because requirepass may have been set after they
// connected. New clients therefore wait until an auth probe has checked the node again. One probe
// covers all clients of a round. Only a login is accepted from them until it completes, so that Redis'
// limits for unauthenticated clients apply from the first byte.

// accessState records whether the node accepts a client that has not logged in.
type accessState uint8

// The numbers are part of the handover format.
const (
	accessUnknown    accessState = 0
	accessOpen       accessState = 1 // accepted without a login, permanently, as on a direct connection
	accessNeedsLogin accessState = 2 // must log in first
)

// authProbe checks whether a master accepts clients without a login. Each loop has one per master.
type authProbe struct {
	sharedPool            // queues the sessions that wait for a result, like sessions waiting for an upstream
	covered    []*session // the sessions that the probe in flight covers
	upstream   *upstream  // the spare on which the probe was sent; nil if none
	wasReset   bool       // the first reply has arrived
	sentAt     instant

	resetUnsupported bool    // the node does not support RESET, so each probe needs a new connection
	resultAt         instant // when the last probe completed
	loginRequired    bool    // result of the last probe
}

// cmdAuthProbe makes Redis treat the connection as new, then tests whether it requires a login.
var cmdAuthProbe = append(command.Encode("RESET"), command.Encode("PING")...)

// authResultTTL is how long a probe result is reused if the node does not support RESET. Without
// it, holdfast would open a connection to such a node for every client.
const authResultTTL = time.Second

// isAnonymous reports whether the session's connection has no login.
func (s *session) isAnonymous() bool {
	return s.listener.upstreamLogin().Password == "" && !s.listener.cfg.Trust && s.state.Identity() == nil
}

// needsAuthProbe reports whether it is still unknown if the node accepts the session without a
// login.
func (s *session) needsAuthProbe() bool {
	return s.auth.access == accessUnknown && s.listener.shared && s.isAnonymous()
}

// mayLogInBeforeProbe reports whether the session waits for an auth probe that its first command could
// make unnecessary.
func (s *session) mayLogInBeforeProbe() bool {
	return s.phase == phaseWaiting && s.needsAuthProbe() && s.listener.cfg.Password == "" && s.usesSharedPool() && s.backend.view.Serving()
}

// logsInBeforeProbe reports whether that command has been read. It is sent at once if a spare has the same
// login; see pin.
func (s *session) logsInBeforeProbe() bool {
	if !s.mayLogInBeforeProbe() {
		return false
	}
	input := s.in.head()
	n, name := resp.WholeRequest(input[:min(len(input), command.MaxLabelSize)])
	return n > 0 && s.keyAfterCommand(command.KindOf(name), input[:n]).isClientLogin
}

// ensureAuthProbed returns true if the session needs no auth probe, or a recent result applies to
// it. Otherwise it queues the session for a probe and returns false.
func (l *loop) ensureAuthProbed(s *session) bool {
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

// sendAuthProbe sends one probe for all waiting sessions, unless a probe is already in flight.
func (l *loop) sendAuthProbe(backend *backend) {
	probe := &backend.authProbe
	if probe.dialing || probe.upstream != nil || len(probe.covered)+len(probe.waiters) == 0 || backend.view != backend.master.tracker.View() || !backend.view.Serving() || backend.dials.isActive(l.now) {
		return
	}
	probe.covered, probe.waiters, probe.sentAt = append(probe.waiters, probe.covered...), nil, l.now // covered is not empty if the last probe was dropped
	anonymous := slices.IndexFunc(backend.spares, func(u *upstream) bool {
		return u.key.user == "" && u.key.pass == "" && !u.key.certLogin && !u.irreplaceable
	})
	if anonymous >= 0 && !probe.resetUnsupported {
		u := backend.spares[anonymous]
		backend.spares.remove(u)
		if n, _ := l.submit(u, cmdAuthProbe); n == len(cmdAuthProbe) && !u.writeBlocked {
			probe.upstream, probe.wasReset, u.role = u, false, roleAuthProbe
			return
		}
		l.closeUpstream(u)
	}
	probe.dialing = true
	l.enqueueDial(dialRequest{role: roleAuthProbe, pool: &probe.sharedPool, backend: backend, view: backend.view, ctx: backend.ctx})
}

// handleAuthProbeReply is handleReply for the two replies to cmdAuthProbe.
func (l *loop) handleAuthProbeReply(u *upstream, in *replyBuffer) bool {
	probe := &u.backend.authProbe
	switch {
	case !probe.wasReset && string(in.reply()) == "+RESET\r\n":
		probe.wasReset = true
		return true
	case !probe.wasReset || in.end < len(in.data):
		probe.resetUnsupported = true
		l.abortAuthProbe(u.backend)
	default:
		probe.upstream, u.label = nil, u.label.Unnamed()
		l.completeAuthProbe(u, bytes.HasPrefix(in.reply(), []byte("-NOAUTH")))
	}
	return false
}

// completeAuthProbe applies a probe's result to the sessions that it covers, and keeps the
// connection as a spare.
func (l *loop) completeAuthProbe(u *upstream, loginRequired bool) {
	backend := u.backend
	probe := &backend.authProbe
	probe.loginRequired, probe.resultAt, backend.lastReplyAt = loginRequired, l.now, l.now
	u.key = poolKey{proto: 2, loginRequired: loginRequired}
	l.putSpare(u)
	covered := probe.covered
	probe.covered = nil
	for _, s := range covered {
		if s.wait.pool == &probe.sharedPool && s.phase != phaseClosed {
			if s.wait.pool = nil; s.isAnonymous() {
				l.resumeAfterAuthProbe(s, probe.loginRequired)
			}
		}
	}
	l.sendAuthProbe(backend) // for sessions that connected in the meantime
}

// setLoginRequired records whether the node requires a login.
func (s *session) setLoginRequired(loginRequired bool) {
	s.auth.access = accessOpen
	if loginRequired {
		s.auth.access = accessNeedsLogin
	}
}

// resumeAfterAuthProbe applies the probe's result to a session and resumes it.
func (l *loop) resumeAfterAuthProbe(s *session, loginRequired bool) {
	s.setLoginRequired(loginRequired)
	switch {
	case s.phase != phaseWaiting:
	case s.pending != nil || s.state.ReceivesPushes():
		l.tryAttach(s)
	default:
		l.setPhase(s, phaseIdle)
	}
}

// requeue moves the sessions covered by an unanswered probe back to the wait queue.
func (probe *authProbe) requeue() {
	probe.waiters, probe.covered = append(probe.covered, probe.waiters...), nil
}

// checkAuthProbeStall retries a stalled probe if the node is responsive and only the probe's
// connection is stuck. If the node responds only on new connections, the network has dropped all
// older ones, so all spares are closed too.
func (l *loop) checkAuthProbeStall(backend *backend) {
	switch probe := &backend.authProbe; {
	case probe.upstream == nil || l.now.Sub(probe.sentAt) < stallThreshold:
	case backend.lastReplyAt.Sub(probe.sentAt) > stallThreshold: // the node replied on another connection
		l.abortAuthProbe(backend)
	case backend.master.tracker.VerifiedSince(backend.view, probe.sentAt.Time()):
		l.pruneSpares(backend, true)
		l.abortAuthProbe(backend)
	default:
		l.probeIfSilent(probe.upstream)
	}
}

// abortAuthProbe closes the connection of the probe in flight and starts a new probe.
func (l *loop) abortAuthProbe(backend *backend) {
	if u := backend.authProbe.upstream; u != nil {
		backend.authProbe.upstream = nil
		backend.authProbe.requeue()
		l.closeUpstream(u)
		l.sendAuthProbe(backend)
	}
}
