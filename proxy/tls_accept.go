package proxy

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
	"holdfast/loglimit"
)

// tlsAcceptor runs the TLS handshakes of one listener. Each handshake has its own goroutine,
// because it waits for the client and uses a millisecond of CPU, and a loop may do neither. Their
// number is limited by limits.max_clients and the open file limit.
type tlsAcceptor struct {
	keys    *config.Keys
	limits  *tlsLimits
	timeout time.Duration // for one handshake

	mu       sync.Mutex // guards the fields below
	cfg      *tls.Config
	certs    *config.KeyMaterial // the key material that cfg was built from
	failures TLS
	logLimit loglimit.Limit
}

// tlsLimits limits handshakes across all listeners, because they cost memory and CPU before the
// client is authenticated.
type tlsLimits struct {
	inProgress *handshakeLimiter // each handshake may need about 60 KB
	cpu        *handshakeLimiter // handshakes that are using a CPU; see acquireCPU
}

func newTLSLimits() *tlsLimits {
	cores := max(1, runtime.GOMAXPROCS(0)/2)
	return &tlsLimits{inProgress: newHandshakeLimiter(1000, 250, time.Second), cpu: newHandshakeLimiter(cores, cores, 0)}
}

// tlsHandshakeTimeout is how long a handshake may take.
const tlsHandshakeTimeout = 10 * time.Second

// newTLSAcceptor returns nil for a listener without TLS, and an error if the listener's TLS files
// cannot be used.
func newTLSAcceptor(files config.ServerTLS, limits *tlsLimits) (*tlsAcceptor, error) {
	if !files.On() {
		return nil, nil
	}
	keys, err := files.Keys()
	if err != nil {
		return nil, err
	}
	return &tlsAcceptor{keys: keys, limits: limits, timeout: tlsHandshakeTimeout}, nil
}

// config returns the configuration for the current certificate files. New files get a new
// configuration, so that TLS sessions established with the old ones cannot be resumed.
func (a *tlsAcceptor) config() *tls.Config {
	certs := a.keys.Current()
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
func (a *tlsAcceptor) acquireCPU(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	tr := hello.Conn.(*tlsTransport)
	tr.handshakeTicket.setIdle(false)
	cpuTicket, err := a.limits.cpu.acquire(hello.Context(), tr.handshakeTicket.source.prefix, func(error) {})
	if err != nil {
		return nil, fmt.Errorf("the handshake waited too long for a CPU (handshakes are computed %d at a time): %w", a.limits.cpu.maxActive, err)
	}
	tr.cpuTicket = cpuTicket
	return nil, nil
}

// releaseCPU releases the CPU ticket when the server writes its part of the handshake or the
// handshake ends. The remaining steps are cheap and may have to wait for the client.
func (tr *tlsTransport) releaseCPU() {
	if tr.cpuTicket != nil {
		tr.cpuTicket.release()
		tr.cpuTicket = nil
		tr.handshakeTicket.setIdle(true)
	}
}

// handshake runs a client's handshake, limited by tlsHandshakeTimeout and ctx. The result still
// uses nc.
func (a *tlsAcceptor) handshake(ctx context.Context, nc net.Conn, peer netip.AddrPort) (*tlsConn, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	ctx, evict := context.WithCancelCause(ctx)
	defer evict(nil)
	handshakeTicket, err := a.limits.inProgress.acquire(ctx, sourcePrefix(peer.String()), evict)
	if err != nil {
		return nil, err
	}
	defer handshakeTicket.release()
	t := &tlsConn{transport: tlsTransport{Conn: nc, handshakeTicket: handshakeTicket}}
	t.conn = tls.Server(&t.transport, a.config())
	err = t.conn.HandshakeContext(ctx)
	t.transport.releaseCPU()
	t.transport.handshakeTicket = nil
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return t, err
}

// recordFailure counts a failed handshake. Logging is rate-limited, because any host that can reach
// the port can cause failures.
func (a *tlsAcceptor) recordFailure(lis *listener, peer netip.AddrPort, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.failures.Failed++
	a.failures.Last = err.Error()
	a.logLimit.Event(time.Now(), "handshake", "", lis.proxy.log.Warn()).Str("address", lis.cfg.Address).Str("client", formatPeer(peer)).Str("reason", a.failures.Last).Str("why", a.failures.Last).Uint64("failed_so_far", a.failures.Failed).
		Msg("TLS handshake with a client failed")
}

func (a *tlsAcceptor) stats() *TLS {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	st, certs := a.failures, a.keys.Current()
	st.Expires, st.Fault, st.Files = certs.Expires(), certs.Fault, certs.Files
	return &st
}
