package tlsio

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// handshakeLimiter limits the number of concurrent handshakes. Waiting clients are admitted
// round-robin by source. Within a source the newest goes first, because the oldest may have given
// up.
type handshakeLimiter struct {
	maxActive, maxPerSource int
	// idleTimeout is how long an admitted client may be idle before it is evicted in favor of a
	// waiting one. Zero means no limit.
	idleTimeout time.Duration

	mu         sync.Mutex                    // guards the fields below
	sources    map[netip.Prefix]*sourceQueue // sources with active or waiting tickets
	queue      []*sourceQueue                // sources with waiting tickets; the first is next
	active     int
	admitTimer *time.Timer // calls admit
}

// sourceQueue contains the tickets of one source: an IPv4 address or an IPv6 /64, because a single
// host can use every address in such a network.
type sourceQueue struct {
	prefix  netip.Prefix
	active  []*ticket // oldest first
	waiting []*ticket // oldest first; the last is admitted next
}

// ticket represents one client in a handshakeLimiter.
type ticket struct {
	limiter   *handshakeLimiter
	source    *sourceQueue
	admitted  chan struct{}           // closed when the client is admitted
	cancel    context.CancelCauseFunc // evicts the client
	idleSince time.Time               // since when holdfast has been waiting for the client; zero if it is not
}

// sourceSampleSize is how many sources are examined to find a large one.
const sourceSampleSize = 256

var errEvicted = errors.New("the unfinished handshake was aborted to make room for other clients")

func newHandshakeLimiter(maxActive, maxPerSource int, idleTimeout time.Duration) *handshakeLimiter {
	l := &handshakeLimiter{maxActive: maxActive, maxPerSource: maxPerSource, idleTimeout: idleTimeout, sources: make(map[netip.Prefix]*sourceQueue)}
	l.admitTimer = time.AfterFunc(time.Hour, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.admit()
	})
	l.admitTimer.Stop()
	return l
}

// sourcePrefix returns the source that an address belongs to.
func sourcePrefix(addr string) netip.Prefix {
	addrPort, _ := netip.ParseAddrPort(addr) // a client that has already disconnected has no address
	ip := addrPort.Addr().Unmap()
	p, _ := ip.Prefix(min(ip.BitLen(), 64))
	return p
}

// acquire waits until a client from the given source is admitted or ctx is canceled. The limiter
// may call cancel to evict the client. The caller must release the returned ticket.
func (l *handshakeLimiter) acquire(ctx context.Context, prefix netip.Prefix, cancel context.CancelCauseFunc) (*ticket, error) {
	t := &ticket{limiter: l, admitted: make(chan struct{}), cancel: cancel}
	l.mu.Lock()
	if t.source = l.sources[prefix]; t.source == nil {
		t.source = &sourceQueue{prefix: prefix}
		l.sources[prefix] = t.source
	}
	if t.source.waiting = append(t.source.waiting, t); len(t.source.waiting) == 1 {
		l.queue = append(l.queue, t.source)
	}
	l.admit()
	l.mu.Unlock()
	select {
	case <-t.admitted:
		return t, nil
	case <-ctx.Done():
		t.release()
		return nil, context.Cause(ctx)
	}
}

// release removes the ticket and admits the next waiting client.
func (t *ticket) release() {
	l, s := t.limiter, t.source
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(s.active, t); i >= 0 {
		s.active = slices.Delete(s.active, i, i+1)
		l.active--
	} else if i := slices.Index(s.waiting, t); i >= 0 {
		l.removeWaiter(s, i)
	}
	if len(s.active)+len(s.waiting) == 0 {
		delete(l.sources, s.prefix)
	}
	l.admit()
}

// removeWaiter removes the i-th waiting ticket of s.
func (l *handshakeLimiter) removeWaiter(s *sourceQueue, i int) {
	if s.waiting = slices.Delete(s.waiting, i, i+1); len(s.waiting) == 0 {
		i = slices.Index(l.queue, s)
		l.queue = slices.Delete(l.queue, i, i+1)
	}
}

// setIdle records whether holdfast is now waiting for the client.
func (t *ticket) setIdle(idle bool) {
	t.limiter.mu.Lock()
	defer t.limiter.mu.Unlock()
	if t.idleSince = (time.Time{}); idle {
		t.idleSince = time.Now()
	}
}

// admit admits waiting clients while there is room, round-robin by source. If there is no room, it
// evicts a client that has been idle for idleTimeout.
func (l *handshakeLimiter) admit() {
	now := time.Now()
	for i := 0; i < len(l.queue) && l.active < l.maxActive; {
		s := l.queue[i]
		if len(s.active) >= l.maxPerSource {
			s.evictIdle(now, l.idleTimeout)
			i++
			continue
		}
		last := len(s.waiting) - 1
		t := s.waiting[last]
		s.waiting = s.waiting[:last]
		s.active = append(s.active, t)
		l.active++
		if l.idleTimeout > 0 {
			t.idleSince = now
		}
		close(t.admitted)
		if l.queue = slices.Delete(l.queue, i, i+1); last > 0 {
			l.queue = append(l.queue, s)
		}
	}
	if len(l.queue) == 0 {
		l.admitTimer.Stop()
		return
	}
	if l.active >= l.maxActive {
		l.largestSource(func(s *sourceQueue) int { return len(s.active) }).evictIdle(now, l.idleTimeout)
	}
	if l.idleTimeout > 0 {
		l.admitTimer.Reset(l.idleTimeout / 8)
	}
}

// largestSource returns the source with the greatest size among a random sample.
func (l *handshakeLimiter) largestSource(size func(*sourceQueue) int) (largest *sourceQueue) {
	sampled := 0
	for _, s := range l.sources { // in random order
		if largest == nil || size(s) > size(largest) {
			largest = s
		}
		if sampled++; sampled == sourceSampleSize {
			break
		}
	}
	return largest
}

// evictIdle evicts the oldest active client that has been idle for at least minIdle, and reports
// whether there was one.
func (s *sourceQueue) evictIdle(now time.Time, minIdle time.Duration) bool {
	for _, t := range s.active {
		if !t.idleSince.IsZero() && now.Sub(t.idleSince) >= minIdle {
			t.idleSince = time.Time{}
			t.cancel(errEvicted)
			return true
		}
	}
	return false
}

// evictOne makes room for a new client by evicting the oldest waiting client of the largest source,
// or else its oldest idle one. It returns false if there is none.
func (l *handshakeLimiter) evictOne() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.largestSource(func(s *sourceQueue) int { return len(s.active) + len(s.waiting) })
	switch {
	case s == nil:
		return false
	case len(s.waiting) == 0:
		return s.evictIdle(time.Now(), 0)
	}
	s.waiting[0].cancel(errEvicted)
	l.removeWaiter(s, 0)
	return true
}
