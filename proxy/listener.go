package proxy

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/handover"
	"holdfast/loglimit"
)

// listener is one address that applications connect to.
type listener struct {
	proxy           *Proxy
	index           int
	cfg             config.Listener
	redisLogin      config.Login
	master          *master
	tunnel          bool
	shared          bool
	guardsWrites    bool         // it refuses writes when replicas do not follow, see guards
	readsReplicas   bool         // it reads from replicas
	virtual         bool         // its address is a virtual one, which may not be on this machine yet
	tls             *tlsAcceptor // nil: no TLS
	clients         atomic.Int64
	registerAddress func(address string) // tells the dialers that this address is holdfast's own, not a node's

	unassigned      atomic.Int64 // clients that are accepted, and that no loop has yet
	fdShortageSince time.Time    // since when new clients find no descriptor; belongs to serve

	inherited *os.File // the socket of a predecessor, until listen takes it; nil: bind the address

	socket    atomic.Pointer[net.TCPListener] // the listening socket, while it accepts
	boundAddr atomic.Pointer[string]          // its address, while it accepts
	listenErr atomic.Pointer[string]          // why it does not accept
	logLimit  loglimit.Limit                  // limits the log messages of serve
}

func newListener(p *Proxy, cfg config.Listener, redis config.Login, m *master) *listener {
	return &listener{proxy: p, cfg: cfg, redisLogin: redis, master: m, tunnel: cfg.Mode == config.Tunnel, shared: cfg.Mode == config.Shared, guardsWrites: guardsWrites(cfg), readsReplicas: readsReplicas(cfg)}
}

// readsReplicas reports whether commands that only read go to any of the replicas. A listener of
// replicas cannot ask a master how far its clients have seen the data, so there they must accept
// data of any age.
func readsReplicas(cfg config.Listener) bool {
	if cfg.Role == config.RoleReplica {
		return cfg.Mode == config.Shared && cfg.Consistency == config.Eventual
	}
	return cfg.Reads == config.FromReplicas
}

// isVirtual reports whether a virtual router manages the address.
func isVirtual(address string, instances []config.VIP) bool {
	addrPort, err := netip.ParseAddrPort(address)
	return err == nil && slices.ContainsFunc(instances, func(v config.VIP) bool {
		return slices.Contains(v.Addresses, addrPort.Addr())
	})
}

// upstreamLogin returns the user that upstreams of this listener log in as before their client does:
// holdfast's own, if the listener trusts its clients or checks a password itself; otherwise
// none.
func (lis *listener) upstreamLogin() config.Login {
	if lis.cfg.Trust || lis.cfg.Password != "" {
		return config.CurrentLogin(lis.redisLogin)
	}
	return config.Login{}
}

// maxBindRetryInterval is the longest pause between two attempts to bind an address. The first pauses are
// shorter, because a predecessor may be about to release the port.
const maxBindRetryInterval = 100 * time.Millisecond

// serve accepts clients until ctx ends. If the address cannot be bound, serve tries again:
// another process may be about to release it. TLS handshakes that have begun continue until
// lasting ends.
func (lis *listener) serve(ctx, handshakeCtx context.Context) {
	defer lis.tls.wait()
	defer lis.proxy.acceptors.Done()
	delay := 5 * time.Millisecond
	for ctx.Err() == nil {
		ln, err := lis.listen(ctx)
		if err == nil {
			err = lis.accept(ctx, handshakeCtx, ln)
			lis.socket.Store(nil)
			ln.Close()
			lis.boundAddr.Store(nil)
		}
		if ctx.Err() != nil {
			return
		}
		reason := err.Error()
		lis.listenErr.Store(&reason)
		lis.logLimit.Event(time.Now(), "listen", reason, lis.proxy.log.Error()).Str("address", lis.cfg.Address).Str("reason", reason).Str("why", reason).
			Msg("cannot listen; choose another listeners[].address or free this one (trying again)")
		select {
		case <-ctx.Done():
		case <-time.After(delay):
			delay = min(2*delay, maxBindRetryInterval)
		}
	}
}

// listen uses the socket of a predecessor, or binds the address.
func (lis *listener) listen(ctx context.Context) (*net.TCPListener, error) {
	var lc net.ListenConfig
	if lis.virtual {
		lc.Control = enableFreeBind
	}
	f := lis.inherited
	lis.inherited = nil
	return handover.Listen(ctx, f, &lc, lis.cfg.Address)
}

// accept hands clients to the loops until ctx ends or the socket fails.
func (lis *listener) accept(ctx, handshakeCtx context.Context, ln *net.TCPListener) error {
	// A net.Listener would create a net.Conn, with an entry in the runtime's poller, where a
	// loop needs only a descriptor.
	f, err := ln.File()
	if err != nil {
		return err
	}
	defer f.Close()
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	addr := ln.Addr().String()
	lis.registerAddress(addr)
	lis.socket.Store(ln)
	lis.boundAddr.Store(&addr)
	lis.listenErr.Store(nil)
	lis.proxy.log.Info().Str("address", addr).Str("master", lis.master.name).Str("mode", string(lis.cfg.Mode)).Msg("listening")
	stop := context.AfterFunc(ctx, func() { f.Close() })
	defer stop()
	delay := time.Duration(0)
	for {
		var fd int
		var acceptErr error
		err := raw.Read(func(lfd uintptr) bool {
			fd, acceptErr = rawAccept(int(lfd))
			return acceptErr != syscall.EAGAIN
		})
		switch {
		case err != nil:
			return err
		case acceptErr == nil:
			delay = 0
			lis.admit(handshakeCtx, fd)
		case errors.Is(acceptErr, syscall.ECONNABORTED) || errors.Is(acceptErr, syscall.EINTR):
		default:
			// Out of descriptors or memory: back off as net/http does.
			delay = min(max(2*delay, 5*time.Millisecond), time.Second)
			lis.logLimit.Event(time.Now(), "accept", acceptErr.Error(), lis.proxy.log.Warn()).Str("address", addr).Str("reason", acceptErr.Error()).Str("why", acceptErr.Error()).Msg("cannot accept")
			select {
			case <-ctx.Done():
			case <-time.After(delay):
			}
		}
	}
}

// admit hands a client to a loop, or rejects it in Redis' words (not if TLS is expected: the
// client could not read them yet).
func (lis *listener) admit(ctx context.Context, fd int) {
	p := lis.proxy
	p.accepted.Add(1)
	lis.unassigned.Add(1)
	if limit := lis.exceededLimit(p.clients.Add(1)); limit != "" {
		p.rejected.Add(1)
		if lis.tls == nil {
			rawWrite(fd, []byte(textMaxClients))
		}
		lis.reject(fd)
		lis.logLimit.Event(time.Now(), "full", limit, p.log.Warn()).Str("address", lis.cfg.Address).Str("limit", limit).Int64("clients", p.clients.Load()).
			Msg("refused a client, because a limit is reached")
		return
	}
	if lis.tls == nil {
		lis.assignToLoop(acceptedConn{fd: fd})
		return
	}
	lis.tls.startHandshake(ctx, lis, fd)
}

// exceededLimit returns the limit that leaves no room for a new client, or "". The client is already
// counted. At a limit, a client whose TLS handshake is not finished gives way.
func (lis *listener) exceededLimit(clients int64) (limit string) {
	p, b := lis.proxy, lis.proxy.fds.budget()
	switch {
	case clients > p.maxClients:
		limit = "limits.max_clients"
	case p.fds.numLongLived() > b.clients:
		limit = "LimitNOFILE"
	case lis.waitForFD(b):
		return ""
	default:
		return "LimitNOFILE"
	}
	// Clients that have given way keep their descriptors until their goroutines run.
	if p.fds.numOpen() <= b.shortLived && p.tlsLimits.inProgress.evictOne() {
		return ""
	}
	return limit
}

// waitForFD reports whether the descriptors of a new client fit. If spare connections or logins
// have taken them, it waits a moment; if the shortage lasts, later clients do not wait.
func (lis *listener) waitForFD(b fdBudget) bool {
	for lis.proxy.fds.numCommitted() > b.longLived {
		now := time.Now()
		if lis.fdShortageSince.IsZero() {
			lis.fdShortageSince = now
		}
		if lis.proxy.fds.closeSpares(now); now.Sub(lis.fdShortageSince) >= fdWaitTimeout/2 {
			return false
		}
		time.Sleep(tickInterval / 4)
	}
	lis.fdShortageSince = time.Time{}
	return true
}

// acceptedConn is a client that no loop owns yet.
type acceptedConn struct {
	fd        int
	id        uint64   // set by hand
	tls       *tlsConn // nil: no TLS
	earlyData []byte   // already received
}

// assignToLoop gives a client an id and its loop.
func (lis *listener) assignToLoop(conn acceptedConn) {
	setClientSocketOptions(conn.fd)
	p := lis.proxy
	conn.id = p.lastClientID.Add(1)
	l := p.loopForClient(conn.id)
	if !l.post(func(l *loop) { l.openSession(conn, lis); lis.unassigned.Add(-1) }) {
		lis.reject(conn.fd)
	}
}

// reject closes the connection of a client that no loop has got.
func (lis *listener) reject(fd int) {
	lis.releaseClientSlot()
	closeFD(fd)
}

// releaseClientSlot removes a client that no loop has got from the counts.
func (lis *listener) releaseClientSlot() {
	lis.proxy.clients.Add(-1)
	lis.unassigned.Add(-1)
}

func (lis *listener) stats() ListenerStats {
	st := ListenerStats{Address: lis.cfg.Address, Master: lis.master.name, Mode: string(lis.cfg.Mode), Clients: int(lis.clients.Load()),
		Acknowledge: lis.cfg.Acknowledge, AcknowledgeWithout: lis.cfg.AcknowledgeWithout}
	if a := lis.boundAddr.Load(); a != nil {
		st.Address, st.Bound = *a, true
	}
	if reason := lis.listenErr.Load(); reason != nil {
		st.Error = *reason
	}
	st.TLS = lis.tls.stats()
	for _, l := range lis.proxy.loops {
		st.add(l.traffic[lis.index].published.Load())
	}
	return st
}
