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
	p       *Proxy
	index   int
	cfg     config.Listener
	redis   config.Login
	master  *master
	tunnel  bool
	shared  bool
	guards  bool         // it refuses writes when replicas do not follow, see guards
	reads   bool         // it reads from replicas
	virtual bool         // its address is a virtual one, which may not be on this machine yet
	tls     *tlsAcceptor // nil: no TLS
	clients atomic.Int64
	occupy  func(address string) // tells the dialers that this address is holdfast's own, not a node's

	arriving atomic.Int64 // clients that are accepted, and that no loop has yet
	short    time.Time    // since when new clients find no descriptor; belongs to serve

	inherited *os.File // the socket of a predecessor, until listen takes it; nil: bind the address

	open  atomic.Pointer[net.TCPListener] // the listening socket, while it accepts
	bound atomic.Pointer[string]          // its address, while it accepts
	fault atomic.Pointer[string]          // why it does not accept
	talk  loglimit.Limit                  // limits the log messages of serve
}

func newListener(p *Proxy, cfg config.Listener, redis config.Login, m *master) *listener {
	return &listener{p: p, cfg: cfg, redis: redis, master: m, tunnel: cfg.Mode == config.Tunnel, shared: cfg.Mode == config.Shared, guards: guards(cfg), reads: readsReplicas(cfg)}
}

// readsReplicas reports whether commands that only read go to any of the replicas. A listener of
// replicas cannot ask a master how far its clients have seen the data, so there they must accept
// data of any age.
func readsReplicas(cfg config.Listener) bool {
	if cfg.Role == config.ByReplicas {
		return cfg.Mode == config.Shared && cfg.Consistency == config.Eventual
	}
	return cfg.Reads == config.FromReplicas
}

// isVirtual reports whether a virtual router manages the address.
func isVirtual(address string, instances []config.VIP) bool {
	at, err := netip.ParseAddrPort(address)
	return err == nil && slices.ContainsFunc(instances, func(v config.VIP) bool {
		return slices.Contains(v.Addresses, at.Addr())
	})
}

// login returns the user that upstreams of this listener log in as before their client does:
// holdfast's own, if the listener trusts its clients or checks a password itself; otherwise
// none.
func (on *listener) login() config.Login {
	if on.cfg.Trust || on.cfg.Password != "" {
		return config.Renewed(on.redis)
	}
	return config.Login{}
}

// rebind is the longest pause between two attempts to bind an address. The first pauses are
// shorter, because a predecessor may be about to release the port.
const rebind = 100 * time.Millisecond

// serve accepts clients until ctx ends. If the address cannot be bound, serve tries again:
// another process may be about to release it. TLS handshakes that have begun continue until
// lasting ends.
func (on *listener) serve(ctx, lasting context.Context) {
	defer on.tls.wait()
	defer on.p.entrances.Done()
	pause := 5 * time.Millisecond
	for ctx.Err() == nil {
		ln, err := on.listen(ctx)
		if err == nil {
			err = on.accept(ctx, lasting, ln)
			on.open.Store(nil)
			ln.Close()
			on.bound.Store(nil)
		}
		if ctx.Err() != nil {
			return
		}
		why := err.Error()
		on.fault.Store(&why)
		on.talk.Event(time.Now(), "listen", why, on.p.log.Error()).Str("address", on.cfg.Address).Str("reason", why).Str("why", why).
			Msg("cannot listen; choose another listeners[].address or free this one (trying again)")
		select {
		case <-ctx.Done():
		case <-time.After(pause):
			pause = min(2*pause, rebind)
		}
	}
}

// listen uses the socket of a predecessor, or binds the address.
func (on *listener) listen(ctx context.Context) (*net.TCPListener, error) {
	var lc net.ListenConfig
	if on.virtual {
		lc.Control = bindFree
	}
	f := on.inherited
	on.inherited = nil
	return handover.Listen(ctx, f, &lc, on.cfg.Address)
}

// accept hands clients to the loops until ctx ends or the socket fails.
func (on *listener) accept(ctx, lasting context.Context, ln *net.TCPListener) error {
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
	on.occupy(addr)
	on.open.Store(ln)
	on.bound.Store(&addr)
	on.fault.Store(nil)
	on.p.log.Info().Str("address", addr).Str("master", on.master.name).Str("mode", string(on.cfg.Mode)).Msg("listening")
	stop := context.AfterFunc(ctx, func() { f.Close() })
	defer stop()
	pause := time.Duration(0)
	for {
		var fd int
		var aerr error
		err := raw.Read(func(lfd uintptr) bool {
			fd, aerr = rawAccept(int(lfd))
			return aerr != syscall.EAGAIN
		})
		switch {
		case err != nil:
			return err
		case aerr == nil:
			pause = 0
			on.welcome(lasting, fd)
		case errors.Is(aerr, syscall.ECONNABORTED) || errors.Is(aerr, syscall.EINTR):
		default:
			// Out of descriptors or memory: back off as net/http does.
			pause = min(max(2*pause, 5*time.Millisecond), time.Second)
			on.talk.Event(time.Now(), "accept", aerr.Error(), on.p.log.Warn()).Str("address", addr).Str("reason", aerr.Error()).Str("why", aerr.Error()).Msg("cannot accept")
			select {
			case <-ctx.Done():
			case <-time.After(pause):
			}
		}
	}
}

// welcome hands a client to a loop, or rejects it in Redis' words (not if TLS is expected: the
// client could not read them yet).
func (on *listener) welcome(ctx context.Context, fd int) {
	p := on.p
	p.accepted.Add(1)
	on.arriving.Add(1)
	if limit := on.exceeded(p.clients.Add(1)); limit != "" {
		p.turnedAway.Add(1)
		if on.tls == nil {
			rawWrite(fd, []byte(textMaxClients))
		}
		on.turnAway(fd)
		on.talk.Event(time.Now(), "full", limit, p.log.Warn()).Str("address", on.cfg.Address).Str("limit", limit).Int64("clients", p.clients.Load()).
			Msg("refused a client, because a limit is reached")
		return
	}
	if on.tls == nil {
		on.hand(guest{fd: fd})
		return
	}
	on.tls.begin(ctx, on, fd)
}

// exceeded returns the limit that leaves no room for a new client, or "". The client is already
// counted. At a limit, a client whose TLS handshake is not finished gives way.
func (on *listener) exceeded(clients int64) (limit string) {
	p, b := on.p, on.p.files.budget()
	switch {
	case clients > p.maxClients:
		limit = "limits.max_clients"
	case p.files.needed() > b.clients:
		limit = "LimitNOFILE"
	case on.awaitFile(b):
		return ""
	default:
		return "LimitNOFILE"
	}
	// Clients that have given way keep their descriptors until their goroutines run.
	if p.files.open() <= b.brief && p.admission.unfinished.makeRoom() {
		return ""
	}
	return limit
}

// awaitFile reports whether the descriptors of a new client fit. If spare connections or logins
// have taken them, it waits a moment; if the shortage lasts, later clients do not wait.
func (on *listener) awaitFile(b budget) bool {
	for on.p.files.taken() > b.lasting {
		now := time.Now()
		if on.short.IsZero() {
			on.short = now
		}
		if on.p.files.closeSpares(now); now.Sub(on.short) >= fileWait/2 {
			return false
		}
		time.Sleep(beat / 4)
	}
	on.short = time.Time{}
	return true
}

// guest is a client that no loop owns yet.
type guest struct {
	fd    int
	id    uint64  // set by hand
	tls   *secure // nil: no TLS
	early []byte  // already received
}

// hand gives a client an id and its loop.
func (on *listener) hand(g guest) {
	tune(g.fd)
	p := on.p
	g.id = p.next.Add(1)
	l := p.homeOf(g.id)
	if !l.post(func(l *loop) { l.open(g, on); on.arriving.Add(-1) }) {
		on.turnAway(g.fd)
	}
}

// turnAway closes the connection of a client that no loop has got.
func (on *listener) turnAway(fd int) {
	on.uncount()
	closeFD(fd)
}

// uncount removes a client that no loop has got from the counts.
func (on *listener) uncount() {
	on.p.clients.Add(-1)
	on.arriving.Add(-1)
}

func (on *listener) stats() ListenerStats {
	st := ListenerStats{Address: on.cfg.Address, Master: on.master.name, Mode: string(on.cfg.Mode), Clients: int(on.clients.Load()),
		Acknowledge: on.cfg.Acknowledge, AcknowledgeWithout: on.cfg.AcknowledgeWithout}
	if a := on.bound.Load(); a != nil {
		st.Address, st.Bound = *a, true
	}
	if why := on.fault.Load(); why != nil {
		st.Error = *why
	}
	st.TLS = on.tls.stats()
	for _, l := range on.p.loops {
		st.join(l.traffic[on.index].told.Load())
	}
	return st
}
