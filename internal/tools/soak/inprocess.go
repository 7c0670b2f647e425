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
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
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
	proxyConfig, err := config.Parse(configYAML(c, cfg, ca, "127.0.0.1:0", "127.0.0.2:0"), nil)
	if err != nil {
		return nil, err
	}
	p := &inProcessProxy{cfg: proxyConfig, log: zerolog.New(zerolog.SyncWriter(cfg.Out)).Level(zerolog.ErrorLevel),
		tlsConfig: &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost"}}
	inst, err := p.start(ctx, nil)
	if err != nil {
		return nil, err
	}
	close(inst.handoverDone)
	p.current.Store(inst)
	p.addr, p.tlsAddr = inst.Addr(0), inst.Addr(1)
	return p, nil
}

// start starts an instance that takes over the given sockets, or binds its own if there are none.
func (p *inProcessProxy) start(ctx context.Context, sockets map[string]*os.File) (*proxyInstance, error) {
	started, err := rig.StartInProcess(ctx, p.cfg, p.log, sockets)
	return &proxyInstance{started, make(chan struct{})}, err
}

func (p *inProcessProxy) stats() proxy.Stats { return p.current.Load().Stats() }

func (p *inProcessProxy) stop() {
	p.current.Load().Stop()
	p.predecessors.Wait()
}

// reload hands all clients over to a new instance, as SIGHUP does. The old instance keeps relaying
// TLS connections.
func (p *inProcessProxy) reload(ctx context.Context) error {
	old := p.current.Load()
	next, err := p.start(ctx, old.ListenerFiles())
	if err != nil {
		return err
	}
	next.Ready(ctx)
	p.current.Store(next)
	old.StopAccepting()
	p.predecessors.Go(func() {
		p.handOverUntil(old, next, func() bool { return old.Stats().Clients == 0 })
		<-old.handoverDone
		p.handOverUntil(old, next, func() bool { return old.Stats().Clients == 0 })
		close(next.handoverDone)
		p.handOverUntil(old, next, func() bool { return old.Stats().Relays == 0 })
		old.Stop()
		p.addCounters(old.Stats().Masters[0].Counters)
	})
	return nil
}

// handOverUntil hands old's clients over to next, at least once and until done returns true.
func (p *inProcessProxy) handOverUntil(old, next *proxyInstance, done func() bool) {
	for again := true; again; again = !done() {
		passCtx, cancel := context.WithTimeout(context.Background(), time.Second)
		result := old.HandOver(passCtx, next.adoptClients)
		cancel()
		p.mu.Lock()
		p.maxHandoverPause = max(p.maxHandoverPause, result.Longest)
		p.mu.Unlock()
		time.Sleep(10 * time.Millisecond)
	}
}

// addCounters adds the counters of a stopped instance to the totals.
func (p *inProcessProxy) addCounters(c proxy.Counters) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.totals.Unexpected += c.Unexpected
	if p.totals.Closed == nil {
		p.totals.Closed = map[string]uint64{}
	}
	for reason, n := range c.Closed {
		p.totals.Closed[reason] += n
	}
}

// adoptClients adopts clients from the predecessor. It duplicates their descriptors, because the
// predecessor closes the originals.
func (inst *proxyInstance) adoptClients(all []proxy.Client) (adopted []bool) {
	for _, c := range all {
		dup := proxy.Client{Form: c.Form}
		for _, fd := range c.Files {
			copied, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
			if err != nil {
				break
			}
			dup.Files = append(dup.Files, copied)
		}
		err := inst.Adopt(dup)
		for _, fd := range dup.Files {
			if err != nil {
				unix.Close(fd)
			}
		}
		adopted = append(adopted, err == nil)
	}
	return adopted
}
