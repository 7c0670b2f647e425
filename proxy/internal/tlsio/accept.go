package tlsio

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"time"

	"holdfast/config"
)

// Acceptor runs the TLS handshakes of one listener. Each handshake has its own goroutine,
// because it waits for the client and uses a millisecond of CPU, and a loop may do neither. Their
// number is limited by limits.max_clients and the open file limit.
type Acceptor struct {
	Keys    *config.Keys
	Limits  *Limits
	Timeout time.Duration // for one handshake

	mu    sync.Mutex // guards the fields below
	cfg   *tls.Config
	certs *config.KeyMaterial // the key material that cfg was built from
}

// Limits limits handshakes across all listeners, because they cost memory and CPU before the
// client is authenticated.
type Limits struct {
	inProgress *handshakeLimiter // each handshake may need about 60 KB
	cpu        *handshakeLimiter // handshakes that are using a CPU; see acquireCPU
}

// NewLimits returns limits that suit the number of CPUs.
func NewLimits() *Limits {
	cores := max(1, runtime.GOMAXPROCS(0)/2)
	return &Limits{inProgress: newHandshakeLimiter(1000, 250, time.Second), cpu: newHandshakeLimiter(cores, cores, 0)}
}

// EvictOne aborts an unfinished handshake to make room for a new client, if there is one.
func (l *Limits) EvictOne() bool { return l.inProgress.evictOne() }

// config returns the configuration for the current certificate files. New files get a new
// configuration, so that TLS sessions established with the old ones cannot be resumed.
func (a *Acceptor) config() *tls.Config {
	certs := a.Keys.Current()
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.cfg != nil && certs.Certificate == a.certs.Certificate && certs.Authorities == a.certs.Authorities {
		return a.cfg
	}
	a.certs = certs
	a.cfg = &tls.Config{
		MinVersion:         tls.VersionTLS12,
		GetConfigForClient: a.acquireCPU,
		Certificates:       []tls.Certificate{*certs.Certificate},
		// Use full-size records from the start, so that a reply arrives in one piece.
		DynamicRecordSizingDisabled: true,
	}
	if certs.Authorities != nil {
		a.cfg.ClientCAs, a.cfg.ClientAuth = certs.Authorities, tls.RequireAndVerifyClientCert
	}
	return a.cfg
}

// acquireCPU is called with the ClientHello, and waits until few enough other handshakes are using
// a CPU. Otherwise, if ten thousand clients connected at once, the loops, and with them all
// established clients, would queue for a CPU behind those handshakes.
func (a *Acceptor) acquireCPU(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	tr := hello.Conn.(*Transport)
	tr.handshakeTicket.setIdle(false)
	cpuTicket, err := a.Limits.cpu.acquire(hello.Context(), tr.handshakeTicket.source.prefix, func(error) {})
	if err != nil {
		return nil, fmt.Errorf("the handshake waited too long for a CPU (handshakes are computed %d at a time): %w", a.Limits.cpu.maxActive, err)
	}
	tr.cpuTicket = cpuTicket
	return nil, nil
}

// releaseCPU releases the CPU ticket when the server writes its part of the handshake or the
// handshake ends. The remaining steps are cheap and may have to wait for the client.
func (tr *Transport) releaseCPU() {
	if tr.cpuTicket != nil {
		tr.cpuTicket.release()
		tr.cpuTicket = nil
		tr.handshakeTicket.setIdle(true)
	}
}

// Handshake runs a client's handshake, limited by Timeout and ctx. The result still uses nc.
func (a *Acceptor) Handshake(ctx context.Context, nc net.Conn, peer netip.AddrPort) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	ctx, evict := context.WithCancelCause(ctx)
	defer evict(nil)
	handshakeTicket, err := a.Limits.inProgress.acquire(ctx, sourcePrefix(peer.String()), evict)
	if err != nil {
		return nil, err
	}
	defer handshakeTicket.release()
	tr := &Transport{Conn: nc, handshakeTicket: handshakeTicket}
	conn := tls.Server(tr, a.config())
	err = conn.HandshakeContext(ctx)
	tr.releaseCPU()
	tr.handshakeTicket = nil
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return conn, err
}
