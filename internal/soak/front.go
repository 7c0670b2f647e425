package soak

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"holdfast/config"
	"holdfast/internal/pki"
	"holdfast/internal/redistest"
	"holdfast/internal/rig"
	"holdfast/proxy"
)

// inProcessProxy is holdfast's data path in this process: with the race detector, or with
// a panic, it tells more than a program of its own.
type inProcessProxy struct {
	addr      string
	tlsAddr   string      // where TLS is spoken
	tlsConfig *tls.Config // how

	cfg              *config.Config
	log              zerolog.Logger
	current          atomic.Pointer[proxyInstance]
	predecessors     sync.WaitGroup // those that still have clients
	mu               sync.Mutex
	totals           proxy.Counters // of those that have ended: replies that nobody waited for, and why clients were
	maxHandoverPause time.Duration  // that a client was not served at a reload
}

// proxyInstance is one of those that follow each other.
type proxyInstance struct {
	*rig.InProcess
	handoverDone chan struct{} // closes when the one before has no more clients for it
}

// configYAML is that of a holdfast that clients come to at two addresses.
func configYAML(c *redistest.Cluster, cfg Config, ca *pki.Authority, plainAddr, tlsAddr string) []byte {
	upstreamTLS := "tls: {}"
	if cfg.TLS {
		upstreamTLS = fmt.Sprintf("tls: {enabled: true, ca_file: %s}", ca.File("ca.pem"))
	}
	target := fmt.Sprintf("master: %s, mode: %s, reads: %s", c.Name(), cfg.Mode, cfg.Reads)
	return fmt.Appendf(nil, `
sentinel: {addresses: [%s], %s}
redis: {%s}
listeners: [{address: "%s", %s}, {address: "%s", %s, tls: {cert_file: %s, key_file: %s}}]
limits: {loops: %d}
drain: {timeout: 1s}
`, strings.Join(c.SentinelAddrs(), ", "), upstreamTLS, upstreamTLS, plainAddr, target, tlsAddr, target, ca.File("server.pem"), ca.File("server.key"), cfg.Loops)
}

func startInProcessProxy(ctx context.Context, c *redistest.Cluster, cfg Config, ca *pki.Authority) (*inProcessProxy, error) {
	full, err := config.Parse(configYAML(c, cfg, ca, "127.0.0.1:0", "127.0.0.2:0"), nil)
	if err != nil {
		return nil, err
	}
	f := &inProcessProxy{cfg: full, log: zerolog.New(zerolog.SyncWriter(cfg.Out)).Level(zerolog.ErrorLevel),
		tlsConfig: &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost"}}
	h, err := f.start(ctx, nil)
	if err != nil {
		return nil, err
	}
	close(h.handoverDone)
	f.current.Store(h)
	f.addr, f.tlsAddr = h.Addr(0), h.Addr(1)
	return f, nil
}

// start runs a holdfast that goes on with these sockets, or binds its own.
func (f *inProcessProxy) start(ctx context.Context, sockets map[string]*os.File) (*proxyInstance, error) {
	p, err := rig.Serve(ctx, f.cfg, f.log, sockets)
	return &proxyInstance{p, make(chan struct{})}, err
}

func (f *inProcessProxy) stats() proxy.Stats { return f.current.Load().Stats() }

func (f *inProcessProxy) stop() {
	f.current.Load().Stop()
	f.predecessors.Wait()
}

// reload has another holdfast go on with all clients, as HUP does. The one before relays TLS.
func (f *inProcessProxy) reload(ctx context.Context) error {
	old := f.current.Load()
	next, err := f.start(ctx, old.Listening())
	if err != nil {
		return err
	}
	next.Ready(ctx)
	f.current.Store(next)
	old.Shut()
	f.predecessors.Go(func() {
		f.handOverUntil(old, next, func() bool { return old.Stats().Clients == 0 })
		<-old.handoverDone
		f.handOverUntil(old, next, func() bool { return old.Stats().Clients == 0 })
		close(next.handoverDone)
		f.handOverUntil(old, next, func() bool { return old.Stats().Relays == 0 })
		old.Stop()
		f.addCounters(old.Stats().Masters[0].Counters)
	})
	return nil
}

// handOverUntil hands over whom old has, at least once, until that is over.
func (f *inProcessProxy) handOverUntil(old, next *proxyInstance, done func() bool) {
	for again := true; again; again = !done() {
		passCtx, cancel := context.WithTimeout(context.Background(), time.Second)
		result := old.HandOver(passCtx, next.adoptClients)
		cancel()
		f.mu.Lock()
		f.maxHandoverPause = max(f.maxHandoverPause, result.Longest)
		f.mu.Unlock()
		time.Sleep(10 * time.Millisecond)
	}
}

// addCounters keeps what a holdfast that has ended had counted.
func (f *inProcessProxy) addCounters(c proxy.Counters) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.totals.Unexpected += c.Unexpected
	if f.totals.Closed == nil {
		f.totals.Closed = map[string]uint64{}
	}
	for reason, n := range c.Closed {
		f.totals.Closed[reason] += n
	}
}

// adoptClients adopts clients whose descriptors are closed by the one before.
func (h *proxyInstance) adoptClients(all []proxy.Client) (adopted []bool) {
	for _, c := range all {
		dup := proxy.Client{Form: c.Form}
		for _, fd := range c.Files {
			copied, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
			if err != nil {
				break
			}
			dup.Files = append(dup.Files, copied)
		}
		err := h.Adopt(dup)
		for _, fd := range dup.Files {
			if err != nil {
				unix.Close(fd)
			}
		}
		adopted = append(adopted, err == nil)
	}
	return adopted
}
