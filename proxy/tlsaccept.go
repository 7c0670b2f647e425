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
	keys      *config.Keys
	admission *admission
	under     sync.WaitGroup
	limit     time.Duration // for one handshake

	mu     sync.Mutex // guards what follows
	cfg    *tls.Config
	held   *config.Held // the files that cfg was made from
	failed TLS
	talk   loglimit.Limit
}

// admission limits the handshakes of all listeners together, because they cost memory and CPU
// before anything is known about the client.
type admission struct {
	unfinished  *lobby // each handshake may need some 60 KB
	calculating *lobby
}

func newAdmission() *admission {
	cores := max(1, runtime.GOMAXPROCS(0)/2)
	return &admission{unfinished: newLobby(1000, 250, time.Second), calculating: newLobby(cores, cores, 0)}
}

// shakeTime is how long a handshake may take.
const shakeTime = 10 * time.Second

// newTLSAcceptor fails if the listener's files cannot be used. It returns nil for a listener
// without TLS.
func newTLSAcceptor(files config.ServerTLS, a *admission) (*tlsAcceptor, error) {
	if !files.On() {
		return nil, nil
	}
	keys, err := files.Keys()
	if err != nil {
		return nil, err
	}
	return &tlsAcceptor{keys: keys, admission: a, limit: shakeTime}, nil
}

// config returns the configuration for the present certificate files. New files get a new
// configuration, so that no session made with the old ones is resumed.
func (k *tlsAcceptor) config() *tls.Config {
	held := k.keys.Now()
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.cfg != nil && held.Certificate == k.held.Certificate && held.Authorities == k.held.Authorities {
		return k.cfg
	}
	k.held = held
	k.cfg = &tls.Config{
		MinVersion:         tls.VersionTLS12,
		GetConfigForClient: k.turn,
		Certificates:       []tls.Certificate{*held.Certificate},
		// Full-size records from the start, so that a reply arrives in one piece.
		DynamicRecordSizingDisabled: true,
	}
	if held.Authorities != nil {
		k.cfg.ClientCAs, k.cfg.ClientAuth = held.Authorities, tls.RequireAndVerifyClientCert
	}
	return k.cfg
}

// turn is called with a client's greeting, and waits until few other handshakes calculate.
// Otherwise, if ten thousand clients came at once, the loops would wait behind all of them for
// a CPU, and so would the clients that are served.
func (k *tlsAcceptor) turn(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	w := hello.Conn.(*wire)
	w.caller.keepsWaiting(false)
	turn, err := k.admission.calculating.enter(hello.Context(), w.caller.from.at, func(error) {})
	if err != nil {
		return nil, fmt.Errorf("only %d handshakes at a time are calculated, and this one had to wait too long: %w", k.admission.calculating.most, err)
	}
	w.turn = turn
	return nil, nil
}

// calculated ends the turn when the server's part of the handshake is written, or the handshake
// has ended. What follows costs little and may have to wait for the client.
func (w *wire) calculated() {
	if w.turn != nil {
		w.turn.leave()
		w.turn = nil
		w.caller.keepsWaiting(true)
	}
}

// begin starts the handshake with a client and gives the client to a loop. It is bounded by
// shakeTime and ctx.
func (k *tlsAcceptor) begin(ctx context.Context, on *listener, fd int) {
	k.under.Go(func() {
		g, from, err := k.shake(ctx, fd)
		if err == nil {
			on.hand(g)
			return
		}
		on.uncount()
		if ctx.Err() == nil {
			k.fail(on, from, err)
		}
	})
}

// shake owns fd: it returns another descriptor for the same connection, or closes both. from is
// the client's address, if known.
func (k *tlsAcceptor) shake(ctx context.Context, fd int) (g guest, from string, err error) {
	f := os.NewFile(uintptr(fd), "client")
	nc, err := net.FileConn(f)
	f.Close()
	if err != nil {
		return g, "", err
	}
	defer nc.Close()
	if addr := nc.RemoteAddr(); addr != nil {
		from = addr.String()
	}
	ctx, cancel := context.WithTimeout(ctx, k.limit)
	defer cancel()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	c, err := k.admission.unfinished.enter(ctx, sourceOf(from), end)
	if err != nil {
		return g, from, err
	}
	defer c.leave()
	t := &secure{wire: wire{Conn: nc, caller: c}}
	t.conn = tls.Server(&t.wire, k.config())
	err = t.conn.HandshakeContext(ctx)
	t.wire.calculated()
	t.wire.caller = nil
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return g, from, err
	}
	if g.early, err = t.detach(); err != nil {
		return g, from, err
	}
	g.tls = t
	g.fd, err = dupConn(nc)
	nc.Close() // now, because leave may wait for a lock, and only one descriptor is counted
	return g, from, err
}

// fail counts a failed handshake. It logs the reason seldom, because any host that reaches the
// port can cause failures.
func (k *tlsAcceptor) fail(on *listener, from string, why error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.failed.Failed++
	k.failed.Last = why.Error()
	k.talk.Event(time.Now(), "handshake", "", on.p.log.Warn()).Str("address", on.cfg.Address).Str("client", from).Str("reason", k.failed.Last).Str("why", k.failed.Last).Uint64("failed_so_far", k.failed.Failed).
		Msg("TLS handshake with a client failed")
}

func (k *tlsAcceptor) stats() *TLS {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	st, held := k.failed, k.keys.Now()
	st.Expires, st.Fault = held.Expires(), held.Fault
	return &st
}

// wait returns when no handshake is running.
func (k *tlsAcceptor) wait() {
	if k != nil {
		k.under.Wait()
	}
}
