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

// access is what the node says about a client that has not logged in.
type access uint8

// The numbers are part of the handover format.
const (
	accessUnknown access = 0
	accessOpen    access = 1 // admitted, and stays so, as on a direct connection
	accessLogin   access = 2 // must log in first
)

// door asks a master, for one loop, whether it admits clients without a login.
type door struct {
	trunk            // the sessions that wait for the answer, as they would for an upstream
	asked []*session // those that the current question covers
	u     *upstream  // the spare connection on which the question was sent; nil: none
	since time.Time

	fresh  bool      // the node does not know RESET, so only a new connection can tell
	judged time.Time // when such a connection last told
	locked bool      // its result: a login is required
}

// question makes Redis decide as if the connection were new.
var question = append(command.Encode("RESET"), command.Encode("PING")...)

// oneVerdict is how long the result of one new connection holds for other clients. Without it,
// holdfast would connect to a server without RESET for each client.
const oneVerdict = time.Second

// anonymous reports whether the session's connection has no login.
func (s *session) anonymous() bool {
	return s.on.login().Password == "" && !s.on.cfg.Trust && s.state.Who() == nil
}

// stranger reports whether it is unknown if the node admits the session.
func (s *session) stranger() bool {
	return s.login.access == accessUnknown && s.on.shared && s.anonymous()
}

// entered reports whether it is known if the node admits the session. If not, the session waits
// and the node is asked.
func (l *holding) entered(s *session) bool {
	d := &s.site.door
	switch {
	case !s.stranger():
		return true
	case d.fresh && l.now.Sub(d.judged) < oneVerdict:
		s.judge(d.locked)
		return true
	}
	d.enlist(s)
	l.knock(s.site)
	return false
}

// knock sends the question for all sessions that wait, unless one is in flight.
func (l *holding) knock(site *site) {
	d := &site.door
	if d.preparing || d.u != nil || len(d.asked)+len(d.waiting) == 0 || site.view != site.m.tracker.View() || !site.view.Serving() || l.now.Before(site.gate) {
		return
	}
	d.asked, d.waiting, d.since = append(d.waiting, d.asked...), nil, l.now // the last question may have been dropped
	if u := site.spares.anonymous(); u != nil && !d.fresh {
		site.spares.remove(u)
		if n, _ := l.links.submit(u, question); n == len(question) && !u.full {
			d.u = u
			l.arm()
			return
		}
		l.links.dropUpstream(u)
	}
	d.preparing = true
	l.enqueue(order{t: &d.trunk, site: site, view: site.view, ctx: site.ctx})
}

// anonymous returns a spare without a login.
func (p *pool) anonymous() *upstream {
	for _, u := range p.spares {
		if u.key.user == "" && u.key.pass == "" && !u.key.trusted && !u.last {
			return u
		}
	}
	return nil
}

// heardAtDoor reads the answer, which has two lines.
func (l *holding) heardAtDoor(u *upstream) {
	d := &u.site.door
	n, _, errno := l.readFrom(u.fd, u.tls, l.buf)
	if errno == syscall.EAGAIN {
		return
	}
	u.in = append(u.in, l.buf[:n]...)
	reset, ping, _ := bytes.Cut(u.in, []byte("\r\n"))
	switch end := bytes.Index(ping, []byte("\r\n")); {
	case n > 0 && end < 0:
		return
	case n == 0 || end != len(ping)-2 || string(reset) != "+RESET":
		d.fresh = d.fresh || n > 0
		l.shut(u.site)
		return
	}
	d.u, u.in = nil, nil
	u.label = u.label.Unnamed()
	l.judgedBy(u, bytes.HasPrefix(ping, []byte("-NOAUTH")))
}

// judgedBy applies the result of a connection to the waiting sessions, and keeps the connection
// as a spare.
func (l *holding) judgedBy(u *upstream, locked bool) {
	site := u.site
	d := &site.door
	d.locked, d.judged, site.heard = locked, l.now, l.now
	u.key = key{proto: 2, locked: locked}
	l.places.putSpare(u)
	asked := d.asked
	d.asked = nil
	for _, s := range asked {
		if s.wait.trunk == &d.trunk && s.phase != phaseClosed {
			s.wait.trunk = nil
			l.enter(s, d.locked)
		}
	}
	l.knock(site) // for the sessions that have come since
}

// judge records whether the node requires a login. If so, Redis' limits for unauthenticated
// clients apply.
func (s *session) judge(locked bool) {
	if s.login.access = accessOpen; locked {
		s.login.access = accessLogin
	}
	s.in.req.Unauthenticated(locked || !s.login.authed)
}

// enter continues a session according to the node's answer.
func (l *holding) enter(s *session, locked bool) {
	s.judge(locked)
	switch {
	case s.phase != phaseWaiting:
	case s.pend != nil || s.state.Listens():
		l.pursue(s)
	default:
		s.become(phaseIdle)
		l.waited(s)
		l.again(s)
	}
}

// unask returns the sessions of an unanswered question to the waiting list.
func (d *door) unask() {
	d.waiting, d.asked = append(d.asked, d.waiting...), nil
}

// urge looks whether only its connection keeps the question in flight from being answered. If the
// node answers on new connections alone, all older ones were forgotten on the way to it.
func (l *holding) urge(site *site) {
	switch d := &site.door; {
	case d.u == nil || l.now.Sub(d.since) < stallTime:
	case site.heard.Sub(d.since) > stallTime: // on another one
		l.shut(site)
	case site.m.tracker.Affirmed(site.view, d.since):
		l.places.thin(site, true)
		l.shut(site)
	default:
		l.links.probe(d.u)
	}
}

// shut gives up the question in flight.
func (l *holding) shut(site *site) {
	if u := site.door.u; u != nil {
		site.door.u = nil
		site.door.unask()
		l.links.dropUpstream(u)
		l.knock(site)
	}
}
