package soak

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"holdfast/config"
	"holdfast/internal/pki"
	"holdfast/internal/redistest"
	"holdfast/proxy"
	"holdfast/sentinel"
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
	*proxy.Proxy
	group *sentinel.Group
	whole chan struct{} // closes when the one before has no more clients for it
	stop  func()        // ends it, and waits until it has ended
}

// getReady bounds the time until it serves.
const getReady = 15 * time.Second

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
	l := h.Stats().Listeners
	f.addr, f.safe = l[0].Address, l[1].Address
	return f, nil
}

// start runs a holdfast that goes on with these sockets, or binds its own.
func (f *front) start(ctx context.Context, sockets map[string]*os.File) (*holdfast, error) {
	group := sentinel.New(f.cfg.Sentinel, f.cfg.Failover, f.cfg.Masters(), f.cfg.Redis.TLS, f.log)
	p, err := proxy.New(f.cfg, group, f.log)
	if err != nil {
		return nil, err
	}
	p.Inherit(sockets)
	watching, endWatching := context.WithCancel(context.Background())
	serving, endServing := context.WithCancel(context.Background())
	var watch, serve sync.WaitGroup
	watch.Go(func() { group.Run(watching) })
	tracker := group.Tracker(f.cfg.Listeners[0].Master)
	serve.Go(func() {
		// As the program, a successor accepts nobody before it has proven the master.
		for v := tracker.View(); !v.Serving() && serving.Err() == nil; v = tracker.View() {
			select {
			case <-v.Superseded():
			case <-serving.Done():
			}
		}
		p.Run(serving)
	})
	h := &holdfast{p, group, make(chan struct{}), func() {
		endServing()
		serve.Wait()
		endWatching()
		watch.Wait()
	}}
	if err := h.await(ctx, tracker); err != nil {
		h.stop()
		return nil, err
	}
	return h, nil
}

func (f *front) stats() proxy.Stats { return f.present.Load().Stats() }

func (f *front) stop() {
	f.present.Load().stop()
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
		old.stop()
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

// await waits until the listener is bound and the master served.
func (h *holdfast) await(ctx context.Context, tracker *sentinel.Tracker) error {
	ctx, cancel := context.WithTimeout(ctx, getReady)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		l := h.Stats().Listeners
		if !slices.ContainsFunc(l, func(l proxy.ListenerStats) bool { return !l.Bound }) && tracker.View().Serving() {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("holdfast does not serve: listeners %+v, %s", l, tracker.View().Reason), ctx.Err())
		}
	}
}
