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

// front is holdfast's data path in this process: with the race detector, or with
// a panic, it tells more than a program of its own.
type front struct {
	addr  string
	safe  string      // where TLS is spoken
	trust *tls.Config // how

	cfg     *config.Config
	log     zerolog.Logger
	present atomic.Pointer[holdfast]
	before  sync.WaitGroup // those that still have clients
	mu      sync.Mutex
	ended   proxy.Counters // of those that have ended: replies that nobody waited for, and why clients were
	longest time.Duration  // that a client was not served at a reload
}

// holdfast is one of those that follow each other.
type holdfast struct {
	*rig.InProcess
	whole chan struct{} // closes when the one before has no more clients for it
}

// configuration is that of a holdfast that clients come to at two addresses.
func configuration(c *redistest.Cluster, cfg Config, authority *pki.Authority, clear, safe string) []byte {
	towards := "tls: {}"
	if cfg.TLS {
		towards = fmt.Sprintf("tls: {enabled: true, ca_file: %s}", authority.File("ca.pem"))
	}
	to := fmt.Sprintf("master: %s, mode: %s, reads: %s", c.Name(), cfg.Mode, cfg.Reads)
	return fmt.Appendf(nil, `
sentinel: {addresses: [%s], %s}
redis: {%s}
listeners: [{address: "%s", %s}, {address: "%s", %s, tls: {cert_file: %s, key_file: %s}}]
limits: {loops: %d}
drain: {timeout: 1s}
`, strings.Join(c.SentinelAddrs(), ", "), towards, towards, clear, to, safe, to, authority.File("server.pem"), authority.File("server.key"), cfg.Loops)
}

func startFront(ctx context.Context, c *redistest.Cluster, cfg Config, authority *pki.Authority) (*front, error) {
	full, err := config.Parse(configuration(c, cfg, authority, "127.0.0.1:0", "127.0.0.2:0"), nil)
	if err != nil {
		return nil, err
	}
	f := &front{cfg: full, log: zerolog.New(zerolog.SyncWriter(cfg.Out)).Level(zerolog.ErrorLevel),
		trust: &tls.Config{RootCAs: authority.Pool(), ServerName: "localhost"}}
	h, err := f.start(ctx, nil)
	if err != nil {
		return nil, err
	}
	close(h.whole)
	f.present.Store(h)
	f.addr, f.safe = h.Addr(0), h.Addr(1)
	return f, nil
}

// start runs a holdfast that goes on with these sockets, or binds its own.
func (f *front) start(ctx context.Context, sockets map[string]*os.File) (*holdfast, error) {
	p, err := rig.Serve(ctx, f.cfg, f.log, sockets)
	return &holdfast{p, make(chan struct{})}, err
}

func (f *front) stats() proxy.Stats { return f.present.Load().Stats() }

func (f *front) stop() {
	f.present.Load().Stop()
	f.before.Wait()
}

// succeed has another holdfast go on with all clients, as HUP does. The one before relays TLS.
func (f *front) succeed(ctx context.Context) error {
	old := f.present.Load()
	next, err := f.start(ctx, old.Listening())
	if err != nil {
		return err
	}
	next.Ready(ctx)
	f.present.Store(next)
	old.Shut()
	f.before.Go(func() {
		f.pass(old, next, func() bool { return old.Stats().Clients == 0 })
		<-old.whole
		f.pass(old, next, func() bool { return old.Stats().Clients == 0 })
		close(next.whole)
		f.pass(old, next, func() bool { return old.Stats().Relays == 0 })
		old.Stop()
		f.note(old.Stats().Masters[0].Counters)
	})
	return nil
}

// pass hands over whom old has, at least once, until that is over.
func (f *front) pass(old, next *holdfast, over func() bool) {
	for again := true; again; again = !over() {
		pass, cancel := context.WithTimeout(context.Background(), time.Second)
		gone := old.HandOver(pass, next.take)
		cancel()
		f.mu.Lock()
		f.longest = max(f.longest, gone.Longest)
		f.mu.Unlock()
		time.Sleep(10 * time.Millisecond)
	}
}

// note keeps what a holdfast that has ended had counted.
func (f *front) note(c proxy.Counters) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ended.Unexpected += c.Unexpected
	if f.ended.Closed == nil {
		f.ended.Closed = map[string]uint64{}
	}
	for why, n := range c.Closed {
		f.ended.Closed[why] += n
	}
}

// take adopts clients whose descriptors are closed by the one before.
func (h *holdfast) take(all []proxy.Client) (taken []bool) {
	for _, c := range all {
		theirs := proxy.Client{Form: c.Form}
		for _, fd := range c.Files {
			copied, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
			if err != nil {
				break
			}
			theirs.Files = append(theirs.Files, copied)
		}
		err := h.Adopt(theirs)
		for _, fd := range theirs.Files {
			if err != nil {
				unix.Close(fd)
			}
		}
		taken = append(taken, err == nil)
	}
	return taken
}
