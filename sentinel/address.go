package sentinel

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// The timing of DNS look-ups. It does not depend on the time limit of probes: a resolver that
// has lost a packet answers after five seconds.
const (
	nameLife   = 5 * time.Second        // how long an answer is used without asking again
	nameWait   = 100 * time.Millisecond // how long to wait for a newer answer than the known one
	lookupTime = 10 * time.Second

	// A name that does not resolve, or whose address does not answer, is looked up more often: a
	// Sentinel that comes back at another address can promote a replica 0.2 s after its start.
	retryFast  = 100 * time.Millisecond // between look-ups, at first
	retrySlow  = 500 * time.Millisecond // between look-ups, after retryBurst
	retryBurst = time.Minute

	mostNames   = 1024 // remembered; Sentinels announce them, so there must be a limit
	mostLookups = 32   // at a time, except for masters and Sentinels
)

// book turns announced hosts into addresses to dial: first by the operator's address map, then
// by DNS. One Sentinel may announce a host name where another announces an address, and one
// event can contain both, so only resolved addresses can be compared. It is safe for concurrent
// use.
type book struct {
	mapped map[string]string // announced host:port or host -> the reachable one
	lookup func(ctx context.Context, host string) ([]netip.Addr, error)

	changed func() // called when a name has other addresses than before; must not block

	life     context.Context // of the look-ups
	underWay sync.WaitGroup  // look-ups

	mu    sync.Mutex              // guards what follows, and what is in the names
	names map[string]*name        // by host
	busy  int                     // look-ups in progress
	own   map[netip.AddrPort]bool // addresses where this process listens

	announced map[endpoint]time.Time // those that are not dialled as they are announced, and when they last were
	closed    bool                   // no further look-up may begin
}

// name is a host name and what is known about it.
type name struct {
	addrs  []netip.Addr  // the last successful answer; nil: none yet
	err    error         // of the last look-up
	ended  time.Time     // when the last look-up ended
	began  time.Time     // when the current look-up began
	answer chan struct{} // closed when the current look-up ends; nil: there is none
	wanted time.Time     // when it was last needed
	first  bool          // it belongs to a master or a Sentinel

	retrying     bool      // the current look-up is a retry, for which nobody waits
	failingSince time.Time // when the present series of retries began
	failedAt     time.Time // when a retry was last requested
}

func newBook(mapped map[string]string, lookup func(context.Context, string) ([]netip.Addr, error)) *book {
	return &book{
		mapped: mapped, lookup: lookup, changed: func() {}, life: context.Background(),
		names: make(map[string]*name), own: make(map[netip.AddrPort]bool), announced: make(map[endpoint]time.Time),
	}
}

// close waits for the look-ups in progress, and prevents further ones.
func (b *book) close() {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	b.underWay.Wait()
}

// systemLookup uses the system's resolver.
func systemLookup(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// resolve returns the address to dial for a master's announced host and port. For a name that
// was never resolved it waits until ctx ends, and the look-up continues after that. Once
// resolved, a name stays usable even if later look-ups fail.
func (b *book) resolve(ctx context.Context, host, port string) (string, error) {
	return b.dialable(ctx, host, port, true)
}

// resolveToo is resolve for all other nodes. No master waits for these look-ups.
func (b *book) resolveToo(ctx context.Context, host, port string) (string, error) {
	return b.dialable(ctx, host, port, false)
}

func (b *book) dialable(ctx context.Context, host, port string, first bool) (string, error) {
	b.remember(host, port)
	host, port, err := b.reachable(host, port)
	if err != nil {
		return "", err
	}
	addrs, err := b.find(ctx, host, first)
	if err != nil {
		return "", err
	}
	if to := preferred(addrs); !b.ours(to, port) {
		return net.JoinHostPort(to.String(), port), nil
	}
	return "", fmt.Errorf("%w: %s", errOwn, net.JoinHostPort(host, port))
}

// errOwn prevents that holdfast dials itself and waits for its own answer.
var errOwn = errors.New("one of holdfast's own listeners is announced as a node")

// occupy records an address on which this process listens.
func (b *book) occupy(address string) {
	if at, err := netip.ParseAddrPort(address); err == nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.own[netip.AddrPortFrom(at.Addr().Unmap(), at.Port())] = true
	}
}

// ours reports whether this process listens on an address.
func (b *book) ours(ip netip.Addr, port string) bool {
	n, _ := strconv.ParseUint(port, 10, 16)
	b.mu.Lock()
	exactly := b.own[netip.AddrPortFrom(ip, uint16(n))]
	everywhere := b.own[netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(n))] || b.own[netip.AddrPortFrom(netip.IPv6Unspecified(), uint16(n))]
	b.mu.Unlock()
	return exactly || everywhere && here(ip)
}

// here reports whether an address belongs to this machine.
func here(ip netip.Addr) bool {
	all, _ := net.InterfaceAddrs() // on an error only loopback addresses count
	return ip.IsLoopback() || slices.ContainsFunc(all, func(a net.Addr) bool {
		own, err := netip.ParsePrefix(a.String())
		return err == nil && own.Addr().Unmap() == ip
	})
}

// find returns all addresses of a host, which may itself be an address.
func (b *book) find(ctx context.Context, host string, first bool) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	n := b.entry(host)
	n.wanted, n.first = time.Now(), n.first || first
	switch {
	case time.Since(n.ended) >= nameLife:
		b.ask(host, n, false)
	case n.addrs == nil:
		b.retry(host, n)
	}
	if answer := n.answer; answer != nil && !n.retrying {
		if n.addrs != nil {
			newer, cancel := context.WithDeadline(ctx, n.began.Add(nameWait))
			defer cancel()
			ctx = newer
		}
		b.mu.Unlock()
		select {
		case <-answer:
		case <-ctx.Done():
		}
		b.mu.Lock()
	}
	switch {
	case n.addrs != nil:
		return n.addrs, nil
	case n.err != nil:
		return nil, fmt.Errorf("resolving %s: %s", host, reason(n.err))
	}
	return nil, fmt.Errorf("resolving %s: no answer yet", host)
}

// recheck looks up again the names that lead to addr, which refuses connections or is silent. It
// does not block, and may be called at any rate. It reports whether there is such a name.
func (b *book) recheck(addr string) (named bool) {
	all := append(b.aliases(addr), addr)
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, alias := range all {
		if host, _, _ := net.SplitHostPort(alias); b.names[host] != nil {
			b.retry(host, b.names[host])
			named = true
		}
	}
	return named
}

// retry starts a look-up before the last answer has expired, unless that answer is very recent.
func (b *book) retry(host string, n *name) {
	now := time.Now()
	if now.Sub(n.failedAt) > nameLife {
		n.failingSince = now
	}
	n.failedAt = now
	gap := retryFast
	if now.Sub(n.failingSince) > retryBurst {
		gap = retrySlow
	}
	if now.Sub(n.ended) >= gap {
		b.ask(host, n, true)
	}
}

// ask starts a look-up on its own goroutine, unless this name has one or there are too many.
func (b *book) ask(host string, n *name, retrying bool) {
	if n.answer != nil || b.closed || !n.first && b.busy >= mostLookups {
		return
	}
	answer := make(chan struct{})
	n.answer, n.began, n.retrying = answer, time.Now(), retrying
	b.busy++
	b.underWay.Go(func() {
		ctx, cancel := context.WithTimeout(b.life, lookupTime)
		defer cancel()
		addrs, err := b.lookup(ctx, host)
		b.mu.Lock()
		defer b.mu.Unlock()
		b.busy--
		if len(addrs) > 0 && !n.ended.IsZero() && !sameAddresses(addrs, n.addrs) {
			defer b.changed()
		}
		if n.answer, n.ended, n.err = nil, time.Now(), err; len(addrs) > 0 {
			n.addrs = addrs
		} else if err == nil {
			n.err = errors.New("no address")
		}
		close(answer)
	})
}

// sameAddresses compares two answers, ignoring their order: resolvers rotate it.
func sameAddresses(a, b []netip.Addr) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(ip netip.Addr) bool { return !slices.Contains(b, ip) })
}

// reason returns why a look-up failed, without the name. It is a string, so that the error is
// not taken for silence of a node.
func reason(err error) string {
	var dns *net.DNSError
	if errors.As(err, &dns) {
		return dns.Err
	}
	return err.Error()
}

// entry returns the entry for a host. If there are too many, it removes the one that was not
// needed for longest, those of masters and Sentinels last.
func (b *book) entry(host string) *name {
	if n := b.names[host]; n != nil {
		return n
	}
	if len(b.names) >= mostNames {
		hosts := slices.Collect(maps.Keys(b.names))
		delete(b.names, slices.MinFunc(hosts, func(a, c string) int {
			one, other := b.names[a], b.names[c]
			if one.first != other.first {
				return map[bool]int{true: 1, false: -1}[one.first]
			}
			return one.wanted.Compare(other.wanted)
		}))
	}
	n := new(name)
	b.names[host] = n
	return n
}

// known returns the address to dial if it is already known, else "". It never waits, so that
// events are not delayed by DNS.
func (b *book) known(host, port string) string {
	host, port, err := b.reachable(host, port)
	if err != nil {
		return ""
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		if b.ours(ip.Unmap(), port) {
			return ""
		}
		return net.JoinHostPort(ip.Unmap().String(), port)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if n := b.names[host]; n != nil && n.addrs != nil {
		return net.JoinHostPort(preferred(n.addrs).String(), port)
	}
	return ""
}

// reachable applies the address map and checks the syntax.
func (b *book) reachable(host, port string) (string, string, error) {
	host = strings.Trim(host, "[]")
	if to, ok := b.mapped[net.JoinHostPort(host, port)]; ok {
		if h, p, err := net.SplitHostPort(to); err == nil {
			host, port = h, p
		}
	} else if to, ok := b.mapped[host]; ok {
		host = strings.Trim(to, "[]")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || host == "" {
		return "", "", fmt.Errorf("%q is not an address", net.JoinHostPort(host, port))
	}
	return host, port, nil
}

// preferred selects one of several addresses, always the same: IPv4 before IPv6, then the
// lowest.
func preferred(addrs []netip.Addr) netip.Addr {
	return slices.MinFunc(addrs, func(a, b netip.Addr) int { return a.Unmap().Compare(b.Unmap()) }).Unmap()
}
