package proxy

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"holdfast/handover"
	"holdfast/resp"
)

// Clients move to another node together with the address that they are connected to. Their
// connections to the master stay behind; the other node creates new ones, as after a failover.

// Form is the version of Client.Form. Both nodes must have the same.
const Form = travelForm

var (
	errNoRoom = errors.New("limits.max_clients or the limit of open files is reached")
	errMissed = errors.New("it would miss messages, because its stand-in was lost or is in the middle of a large one")
)

// Gather takes up to most clients that are connected to one of these addresses off the loops,
// each as soon as nothing of it is in flight, until none is left that another node could
// continue, none has become ready for a while, or ctx ends. They wait until they continue there or, by Adopt, here. Other clients
// are served meanwhile. Of those that only listen, the ones with a stand-in can move.
func (p *Proxy) Gather(ctx context.Context, addrs []netip.Addr, most int, standIns []uint64) (gone []Client) {
	ready := make(map[uint64]bool, len(standIns))
	for _, id := range standIns {
		ready[id] = true
	}
	defer p.everyLoop(func(l *loop) { l.dismissCalled() })
	for last := time.Now(); ; {
		left, before := 0, len(gone)
		for _, l := range p.loops {
			l.ask(func(l *loop) {
				going, waiting := l.gather(addrs, most-len(gone), ready)
				gone, left = append(gone, going...), left+waiting
			})
		}
		if len(gone) > before {
			last = time.Now()
		}
		if left == 0 || time.Since(last) >= patienceWithCalled {
			return gone
		}
		select {
		case <-ctx.Done():
			return gone
		case <-time.After(time.Millisecond):
		}
	}
}

// gather packs the sessions that can move, and calls others so that they become movable.
func (l *loop) gather(addrs []netip.Addr, most int, ready map[uint64]bool) (going []Client, waiting int) {
	for s := range l.clients() {
		if len(going) == most {
			return going, 0
		}
		if s.anchored(l.now) || s.listens() && !(ready[s.id] && s.end.doubled == s.state.Version()) || !slices.Contains(addrs, s.ends().Local.Addr()) {
			continue
		}
		if l.hasFetched(s) && s.whole() && s.portable() && handover.Established(s.fd) {
			if c, err := l.pack(s); err == nil {
				going = append(going, c)
				continue
			}
		}
		if waiting++; l.now.Sub(s.end.called) >= patienceWithCalled {
			s.end.called = l.now
		}
		if !l.releasing && s.blocked(l.now) && s.up.letGo == letGoUnasked {
			s.up.letGo = letGoAsked
			l.idlers = append(l.idlers, s)
		}
	}
	l.unblockIdlers()
	return going, waiting
}

// dismissCalled continues the called sessions that stay.
func (l *loop) dismissCalled() {
	for s := range l.clients() {
		if !s.end.called.IsZero() {
			s.end.called = time.Time{}
			l.again(s)
		}
	}
}

// anchored reports whether no other node can continue a session: it has state that only this
// process or this connection to the master has, or waits for what comes after this moment.
func (s *session) anchored(now time.Time) bool {
	u := s.up
	if s.blocked(now) && (u.id == 0 || u.letGo == letGoRefused) {
		return true
	}
	fromNow := func(arg []byte) bool { return string(arg) == "$" } // XREAD BLOCK 0 STREAMS key $
	return s.tls != nil || s.via != nil || s.on.tunnel || !s.state.Known() || s.pin.unknown || s.others.redirect != 0 ||
		u != nil && u.share == nil && (u.remnant != nil || u.last) || s.blocked(now) && slices.ContainsFunc(resp.Args(nil, s.pend.command()), fromNow)
}

// blocked reports whether the master keeps the client waiting in a blocking command. It must let
// go of the client before that can move, so that no element is lost; see unblockIdlers.
func (s *session) blocked(now time.Time) bool {
	return s.onlyWaits() && now.Sub(s.sent.at) > blockedAfter
}

// portable reports whether nothing is lost if the session's own connection to the master is.
func (s *session) portable() bool {
	u := s.up
	return u == nil || u.share != nil || len(u.in) == 0 && !u.more && (s.pend == nil || s.pend.unbegun())
}

// Room returns how many more clients may connect.
func (p *Proxy) Room() int { return int(max(0, min(p.maxClients-p.clients.Load(), p.files.room()))) }

// Serves returns, by port, the masters of the listeners on an address whose clients can move
// between nodes.
func (p *Proxy) Serves(addr netip.Addr) map[uint16]string {
	all := map[uint16]string{}
	for _, on := range p.listeners {
		if port, ok := on.at(addr); ok {
			all[port] = on.master.name
		}
	}
	return all
}

// at reports whether clients can reach the listener by this address, and on which port.
func (on *listener) at(addr netip.Addr) (port uint16, ok bool) {
	bound := on.bound.Load()
	if on.tls != nil || on.tunnel || bound == nil {
		return 0, false
	}
	at, err := netip.ParseAddrPort(*bound)
	any := at.Addr().IsUnspecified() && (at.Addr().Is6() || addr.Is4())
	return at.Port(), err == nil && (any || at.Addr() == addr)
}

// reached returns the listener that clients reach by this address; nil if there is none for that
// master.
func (p *Proxy) reached(to netip.AddrPort, master string) *listener {
	for _, on := range p.listeners {
		if port, ok := on.at(to.Addr()); ok && port == to.Port() && on.master.name == master {
			return on
		}
	}
	return nil
}

// Receive checks whether a client of another node, connected to this address, can continue
// here. It continues when goOn is called, once, with its socket and with the bytes that the
// socket has not sent yet. If goOn returns an error, the socket still belongs to the caller.
func (p *Proxy) Receive(form []byte, to netip.AddrPort, standIns *StandIns) (goOn func(fd int, unsent []byte) error, err error) {
	t, state, pend, err := understood(form)
	if err != nil {
		return nil, err
	}
	on := p.reached(to, t.Master)
	if err := t.fits(on); err != nil {
		return nil, err
	}
	return func(fd int, unsent []byte) error {
		t.Own, t.moved, t.Out = nil, true, append(unsent, t.Out...)
		if t.Wrote != wroteNothing {
			t.Wrote = wroteOther
		}
		now, own := standIns.relieve(t)
		switch {
		case own != nil:
			state, t.moved = now, false
		case state.Subscribed() || state.Monitors():
			return errMissed
		}
		err := errNoRoom
		if p.Room() > 0 {
			tune(fd)
			if p.homeOf(t.ID).post(func(l *loop) { l.unpack(append([]int{fd}, own...), t, on, state, pend) }) {
				return nil
			}
			err = errEnding
		}
		for _, fd := range own {
			closeFD(fd)
		}
		return err
	}, nil
}
