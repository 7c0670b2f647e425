package proxy

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"holdfast/proxy/internal/snapshot"
	"holdfast/proxy/internal/sys"
	"holdfast/resp"
)

// Clients migrate to another machine together with the virtual address that they are connected to.
// Their upstreams do not migrate. The target machine opens new ones, as after a failover.

// SnapshotVersion is the format version of Client.Form. Both machines must use the same version.
const SnapshotVersion = snapshot.Version

var (
	errClientLimit = errors.New("limits.max_clients or the open file limit is reached")
	errShadowLost  = errors.New("the client would miss messages: the subscription opened for it on this node was lost or is still receiving a large message")
)

// DetachClientsAt detaches up to limit clients that are connected to any of these addresses, each
// as soon as it has nothing in flight. It returns when no migratable clients remain, when none has
// become ready for a while, or when ctx is done.
//
// Detached clients wait until they are resumed on the target machine, or here by Adopt. Other
// clients are served in the meantime. A subscriber or monitor can migrate only if its id is in
// shadows, the list of clients that have a shadow subscriber on the target machine.
func (p *Proxy) DetachClientsAt(ctx context.Context, addrs []netip.Addr, limit int, shadows []uint64) (detached []Client) {
	shadowed := make(map[uint64]bool, len(shadows))
	for _, id := range shadows {
		shadowed[id] = true
	}
	defer p.runOnAllLoops(func(l *loop) { l.cancelQuiescing() })
	lastProgressAt := readClock()
	poll(ctx, time.Millisecond, func() bool {
		remaining := 0
		p.runOnAllLoops(func(l *loop) {
			batch, movable := l.detachForMigration(addrs, limit-len(detached), shadowed)
			detached, remaining = append(detached, batch...), remaining+movable
			if len(batch) > 0 {
				lastProgressAt = readClock()
			}
		})
		return remaining == 0 || readClock().Sub(lastProgressAt) >= quiesceTimeout
	})
	return detached
}

// detachForMigration detaches the sessions that can migrate now and starts quiescing others.
// movable is the number of sessions that may become ready later.
func (l *loop) detachForMigration(addrs []netip.Addr, limit int, shadowed map[uint64]bool) (detached []Client, movable int) {
	for s := range l.allSessions() {
		if len(detached) == limit {
			return detached, 0
		}
		if s.cannotMigrate(l.now) || s.receivesMessages() && !(shadowed[s.id] && s.extras().shadowVersion == s.state.Version()) || !slices.Contains(addrs, s.endpoints().Local.Addr()) {
			continue
		}
		if l.ensureCaughtUp(s) && s.isQuiescent() && s.canDropUpstream() && sys.Established(s.fd) {
			if c, err := l.detachSession(s); err == nil {
				detached = append(detached, c)
				continue
			}
		}
		if movable++; l.now.Sub(s.extras().quiesceStartedAt) >= quiesceTimeout {
			s.editExtras().quiesceStartedAt = l.now
		}
		if !l.unblocking && s.isBlocked(l.now) && s.upstream.unblock == unblockNone {
			s.upstream.unblock = unblockRequested
			l.toUnblock = append(l.toUnblock, s)
		}
	}
	l.unblockClients()
	return detached, movable
}

// cancelQuiescing resumes the quiescing sessions that were not detached.
func (l *loop) cancelQuiescing() {
	for s := range l.allSessions() {
		if s.extras().quiesceStartedAt != 0 {
			s.editExtras().quiesceStartedAt = 0
			l.wake(s)
		}
	}
}

// cannotMigrate reports whether the session cannot be resumed on another machine: it has state that
// exists only in this process or on its upstream, it is blocked and cannot be unblocked, or it is
// blocked in an XREAD with a $ that holdfast could not replace, which would skip entries if it were resent.
func (s *session) cannotMigrate(now instant) bool {
	u := s.upstream
	if s.isBlocked(now) && (u.id == 0 || u.unblock == unblockRefused) {
		return true
	}
	isLatestID := func(arg []byte) bool { return string(arg) == "$" } // XREAD BLOCK 0 STREAMS key $
	return s.tls != nil || s.extras().relayedBy != nil || s.listener.tunnel || !s.state.Known() || s.pin.unknownState || s.extras().redirectID != 0 ||
		s.subscribesOnReplica() || // the other machine may use a replica that is further ahead
		s.extras().subscribedOn != nil || // its shadow would hide that it has missed messages
		u.isExclusive() && (u.revokedLogin != nil || u.irreplaceable) || s.isBlocked(now) && slices.ContainsFunc(resp.Args(nil, s.pending.CurrentCommand()), isLatestID)
}

// isBlocked reports whether the client is blocked on the master in a command such as BLPOP. It must
// be unblocked before it can migrate, so that no element is lost; see unblockClients.
func (s *session) isBlocked(now instant) bool {
	return s.isOnlyBlocking() && now.Sub(s.lastSend.at) > blockedThreshold
}

// canDropUpstream reports whether the session's exclusive upstream, if any, can be closed without
// losing anything.
func (s *session) canDropUpstream() bool {
	u := s.upstream
	return !u.isExclusive() || len(u.in) == 0 && !u.readPending && (s.pending == nil || s.pending.NothingSent())
}

// FreeClientSlots returns how many more clients may connect.
func (p *Proxy) FreeClientSlots() int {
	return int(max(0, min(p.maxClients-p.clients.Load(), p.fds.freeClientSlots())))
}

// MastersByPort returns the master name of each listener on addr whose clients can migrate, by
// port.
func (p *Proxy) MastersByPort(addr netip.Addr) map[uint16]string {
	masters := map[uint16]string{}
	for _, lis := range p.listeners {
		if port, ok := lis.portFor(addr); ok {
			masters[port] = lis.master.name
		}
	}
	return masters
}

// portFor returns the port on which clients reach the listener at addr. ok is false if they cannot
// reach it there, or if it is a TLS, tunnel or Sentinel listener, whose clients cannot migrate.
func (lis *listener) portFor(addr netip.Addr) (port uint16, ok bool) {
	bound := lis.boundAddr.Load()
	if lis.tls != nil || lis.tunnel || lis.endpoint != nil || bound == nil {
		return 0, false
	}
	addrPort, err := netip.ParseAddrPort(*bound)
	wildcard := addrPort.Addr().IsUnspecified() && (addrPort.Addr().Is6() || addr.Is4())
	return addrPort.Port(), err == nil && (wildcard || addrPort.Addr() == addr)
}

// listenerAt returns the listener for the named master that clients reach at this address, or nil.
func (p *Proxy) listenerAt(to netip.AddrPort, master string) *listener {
	for _, lis := range p.listeners {
		if port, ok := lis.portFor(to.Addr()); ok && port == to.Port() && lis.master.name == master {
			return lis
		}
	}
	return nil
}

// Receive checks whether a client that is migrating from another machine, and is connected to the
// address to, can be resumed here. To resume it, call resume once with its socket and the bytes
// that the socket had not sent yet. If resume returns an error, the caller still owns the socket.
func (p *Proxy) Receive(form []byte, to netip.AddrPort, shadows *ShadowSubscribers) (resume func(fd int, unsent []byte) error, err error) {
	snap, err := snapshot.Decode(form)
	if err != nil {
		return nil, err
	}
	lis := p.listenerAt(to, snap.Master)
	if err := checkListener(snap, lis); err != nil {
		return nil, err
	}
	return func(fd int, unsent []byte) error {
		snap.Upstream, snap.Out = nil, append(unsent, snap.Out...)
		if snap.WriteLocation != snapshot.WroteNowhere {
			snap.WriteLocation = snapshot.WroteOnOther
		}
		upstreamFDs := shadows.takeOver(snap)
		if upstreamFDs == nil && (snap.State.Subscribed() || snap.State.Monitors()) {
			return errShadowLost
		}
		err := errClientLimit
		if p.FreeClientSlots() > 0 {
			sys.SetClientOptions(fd)
			if p.loopForClient(snap.ID).post(func(l *loop) { l.restoreSession(append([]int{fd}, upstreamFDs...), snap, lis, upstreamFDs == nil) }) {
				return nil
			}
			err = errShuttingDown
		}
		for _, fd := range upstreamFDs {
			sys.Close(fd)
		}
		return err
	}, nil
}
