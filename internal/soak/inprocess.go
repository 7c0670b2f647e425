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

// inProcessProxy runs holdfast's data path in this process, where the race detector and panics give
// more information than with a separate binary.
type inProcessProxy struct {
	addr      string
	tlsAddr   string      // address of the TLS listener
	tlsConfig *tls.Config // client configuration for tlsAddr

	cfg              *config.Config
	log              zerolog.Logger
	current          atomic.Pointer[proxyInstance]
	predecessors     sync.WaitGroup // old instances that still have clients
	mu               sync.Mutex
	totals           proxy.Counters // unexpected replies and close reasons, summed over stopped instances
	maxHandoverPause time.Duration  // longest time that a client was not served during a reload
}

// proxyInstance is one proxy in the sequence of reloads.
type proxyInstance struct {
	*rig.InProcess
	handoverDone chan struct{} // closed when the predecessor has no more clients to hand over
}

// configYAML returns a holdfast configuration with one plaintext and one TLS listener.
func configYAML(c *redistest.Cluster, cfg Config, ca *pki.Authority, plainAddr, tlsAddr string) []byte {
	upstreamTLS := "tls: {}"
	if cfg.TLS {
		upstreamTLS = fmt.Sprintf("tls: {enabled: true, ca_file: %s}", ca.File("ca.pem"))
	}
	target := fmt.Sprintf("master: %s, mode: %s, reads: %s", c.MasterName(), cfg.Mode, cfg.Reads)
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

// start starts an instance that takes over the given sockets, or binds its own if there are none.
func (f *inProcessProxy) start(ctx context.Context, sockets map[string]*os.File) (*proxyInstance, error) {
	p, err := rig.StartInProcess(ctx, f.cfg, f.log, sockets)
	return &proxyInstance{p, make(chan struct{})}, err
}

func (f *inProcessProxy) stats() proxy.Stats { return f.current.Load().Stats() }

func (f *inProcessProxy) stop() {
	f.current.Load().Stop()
	f.predecessors.Wait()
}

// reload hands all clients over to a new instance, as SIGHUP does. The old instance keeps relaying
// TLS connections.
func (f *inProcessProxy) reload(ctx context.Context) error {
	old := f.current.Load()
	next, err := f.start(ctx, old.ListenerFiles())
	if err != nil {
		return err
	}
	next.Ready(ctx)
	f.current.Store(next)
	old.StopAccepting()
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

// handOverUntil hands old's clients over to next, at least once and until done returns true.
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

// addCounters adds the counters of a stopped instance to the totals.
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

// adoptClients adopts clients from the predecessor. It duplicates their descriptors, because the
// predecessor closes the originals.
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
