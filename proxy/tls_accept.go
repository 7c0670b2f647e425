package proxy

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"runtime"
	"sync"
	"time"

	"holdfast/config"
	"holdfast/loglimit"
)

// tlsAcceptor runs the TLS handshakes of one listener. Each has its own goroutine, because it
// waits for its client and calculates for a millisecond, and a loop may do neither.
// limits.max_clients and the limit of open files bound their number.
type tlsAcceptor struct {
	keys       *config.Keys
	limits     *tlsLimits
	handshakes sync.WaitGroup
	timeout    time.Duration // for one handshake

	mu       sync.Mutex // guards what follows
	cfg      *tls.Config
	certs    *config.KeyMaterial // the files that cfg was made from
	failures TLS
	logLimit loglimit.Limit
}

// tlsLimits limits the handshakes of all listeners together, because they cost memory and CPU
// before anything is known about the client.
type tlsLimits struct {
	inProgress *handshakeLimiter // each handshake may need some 60 KB
	cpu        *handshakeLimiter
}

func newTLSLimits() *tlsLimits {
	cores := max(1, runtime.GOMAXPROCS(0)/2)
	return &tlsLimits{inProgress: newHandshakeLimiter(1000, 250, time.Second), cpu: newHandshakeLimiter(cores, cores, 0)}
}

// tlsHandshakeTimeout is how long a handshake may take.
const tlsHandshakeTimeout = 10 * time.Second

// newTLSAcceptor fails if the listener's files cannot be used. It returns nil for a listener
// without TLS.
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

// config returns the configuration for the present certificate files. New files get a new
// configuration, so that no session made with the old ones is resumed.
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
		// Full-size records from the start, so that a reply arrives in one piece.
		DynamicRecordSizingDisabled: true,
	}
	if certs.Authorities != nil {
		a.cfg.ClientCAs, a.cfg.ClientAuth = certs.Authorities, tls.RequireAndVerifyClientCert
	}
	return a.cfg
}

// acquireCPU is called with a client's greeting, and waits until few other handshakes calculate.
// Otherwise, if ten thousand clients came at once, the loops would wait behind all of them for
// a CPU, and so would the clients that are served.
func (a *tlsAcceptor) acquireCPU(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	w := hello.Conn.(*tlsTransport)
	w.handshakeTicket.setIdle(false)
	cpuTicket, err := a.limits.cpu.acquire(hello.Context(), w.handshakeTicket.source.prefix, func(error) {})
	if err != nil {
		return nil, fmt.Errorf("only %d handshakes at a time are calculated, and this one had to wait too long: %w", a.limits.cpu.maxActive, err)
	}
	w.cpuTicket = cpuTicket
	return nil, nil
}

// releaseCPU ends the turn when the server's part of the handshake is written, or the handshake
// has ended. What follows costs little and may have to wait for the client.
func (w *tlsTransport) releaseCPU() {
	if w.cpuTicket != nil {
		w.cpuTicket.release()
		w.cpuTicket = nil
		w.handshakeTicket.setIdle(true)
	}
}

// startHandshake starts the handshake with a client and gives the client to a loop. It is bounded by
// tlsHandshakeTimeout and ctx.
func (a *tlsAcceptor) startHandshake(ctx context.Context, lis *listener, fd int) {
	a.handshakes.Go(func() {
		conn, peer, err := a.handshake(ctx, fd)
		if err == nil {
			lis.assignToLoop(conn)
			return
		}
		lis.releaseClientSlot()
		if ctx.Err() == nil {
			a.recordFailure(lis, peer, err)
		}
	})
}

// handshake owns fd: it returns another descriptor for the same connection, or closes both. from is
// the client's address, if known.
func (a *tlsAcceptor) handshake(ctx context.Context, fd int) (conn acceptedConn, peer string, err error) {
	f := os.NewFile(uintptr(fd), "client")
	nc, err := net.FileConn(f)
	f.Close()
	if err != nil {
		return conn, "", err
	}
	defer nc.Close()
	if addr := nc.RemoteAddr(); addr != nil {
		peer = addr.String()
	}
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	ctx, evict := context.WithCancelCause(ctx)
	defer evict(nil)
	handshakeTicket, err := a.limits.inProgress.acquire(ctx, sourcePrefix(peer), evict)
	if err != nil {
		return conn, peer, err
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
	if err != nil {
		return conn, peer, err
	}
	if conn.earlyData, err = t.detach(); err != nil {
		return conn, peer, err
	}
	conn.tls = t
	conn.fd, err = dupConn(nc)
	nc.Close() // now, because leave may wait for a lock, and only one descriptor is counted
	return conn, peer, err
}

// recordFailure counts a failed handshake. It logs the reason seldom, because any host that reaches the
// port can cause failures.
func (a *tlsAcceptor) recordFailure(lis *listener, peer string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.failures.Failed++
	a.failures.Last = err.Error()
	a.logLimit.Event(time.Now(), "handshake", "", lis.proxy.log.Warn()).Str("address", lis.cfg.Address).Str("client", peer).Str("reason", a.failures.Last).Str("why", a.failures.Last).Uint64("failed_so_far", a.failures.Failed).
		Msg("TLS handshake with a client failed")
}

func (a *tlsAcceptor) stats() *TLS {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	st, certs := a.failures, a.keys.Current()
	st.Expires, st.Fault = certs.Expires(), certs.Fault
	return &st
}

// wait returns when no handshake is running.
func (a *tlsAcceptor) wait() {
	if a != nil {
		a.handshakes.Wait()
	}
}
