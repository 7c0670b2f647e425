// Package resolve translates the hosts that Sentinels and nodes announce into addresses to dial.
package resolve

import (
	"cmp"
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

	"holdfast/internal/localaddr"
)

// DNS timing. It is independent of the probe timeout, because a resolver that loses a packet takes
// five seconds to reply.
const (
	dnsCacheTTL   = 5 * time.Second        // how long a result is used without a new lookup
	RefreshWait   = 100 * time.Millisecond // how long to wait for a refresh when a cached result exists
	lookupTimeout = 10 * time.Second

	// A name is looked up more often while it does not resolve or its address does not respond. A
	// Sentinel that restarts at another address can promote a replica 0.2 s after it starts.
	FastRetryInterval = 100 * time.Millisecond // during fastRetryPeriod
	slowRetryInterval = 500 * time.Millisecond // after fastRetryPeriod
	fastRetryPeriod   = time.Minute

	maxHosts   = 1024 // cache size; bounded because the names come from Sentinels
	maxLookups = 32   // concurrent lookups; masters and Sentinels are exempt
)

// Resolver translates announced hosts into addresses to dial, first through the configured
// address map and then through DNS. One Sentinel may announce a host name where another announces
// an IP address, and one event can contain both, so only resolved addresses can be compared. It is
// safe for concurrent use once its exported fields are set.
type Resolver struct {
	addressMap map[string]string // announced host or host:port -> the one to dial
	Lookup     func(ctx context.Context, host string) ([]netip.Addr, error)

	TTL      time.Duration // of a cached result
	OnChange func()        // called when the addresses of a name change; must not block

	LookupCtx context.Context // parent context of all lookups
	lookups   sync.WaitGroup

	mu            sync.Mutex            // guards the fields below and every hostEntry
	hosts         map[string]*hostEntry // by host name
	activeLookups int
	listenAddrs   map[netip.AddrPort]bool // addresses this process listens on

	announced map[endpoint]time.Time // endpoints that need translation, and when each was last announced
	closed    bool                   // no new lookup may start
}

// hostEntry is the cached DNS state of one host name.
type hostEntry struct {
	addrs      []netip.Addr  // last successful result; nil if there is none yet
	err        error         // error of the last lookup
	finishedAt time.Time     // when the last lookup finished
	startedAt  time.Time     // when the current lookup started
	done       chan struct{} // closed when the current lookup finishes; nil if none is running
	usedAt     time.Time     // when the entry was last used
	priority   bool          // the host is a master or a Sentinel

	retrying     bool      // the current lookup is a retry; callers do not wait for it
	failingSince time.Time // start of the current series of retries
	failedAt     time.Time // when a retry was last requested
}

// New returns a resolver that looks up names with lookup.
func New(addressMap map[string]string, lookup func(context.Context, string) ([]netip.Addr, error)) *Resolver {
	return &Resolver{
		addressMap: addressMap, Lookup: lookup, TTL: dnsCacheTTL, OnChange: func() {}, LookupCtx: context.Background(),
		hosts: make(map[string]*hostEntry), listenAddrs: make(map[netip.AddrPort]bool), announced: make(map[endpoint]time.Time),
	}
}

// Close prevents new lookups and waits for the running ones.
func (r *Resolver) Close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.lookups.Wait()
}

// SystemLookup asks the resolver of the operating system.
func SystemLookup(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// Master returns the address to dial for a master's announced host and port. If the name has
// never been resolved, it waits for the lookup until ctx is done; the lookup then continues in the
// background. A name that has been resolved stays usable even if later lookups fail.
func (r *Resolver) Master(ctx context.Context, host, port string) (string, error) {
	return r.resolve(ctx, host, port, true)
}

// Other is like Master for all other servers. Its lookups never delay those of a
// master.
func (r *Resolver) Other(ctx context.Context, host, port string) (string, error) {
	return r.resolve(ctx, host, port, false)
}

func (r *Resolver) resolve(ctx context.Context, host, port string, priority bool) (string, error) {
	r.recordAnnounced(host, port)
	host, port, err := r.ApplyAddressMap(host, port)
	if err != nil {
		return "", err
	}
	addrs, err := r.LookupHost(ctx, host, priority)
	if err != nil {
		return "", err
	}
	if ip := preferredAddr(addrs); !r.isListenAddr(ip, port) {
		return net.JoinHostPort(ip.String(), port), nil
	}
	return "", fmt.Errorf("%w: %s", ErrOwnListener, net.JoinHostPort(host, port))
}

// ErrOwnListener keeps holdfast from dialling itself and waiting for its own reply.
var ErrOwnListener = errors.New("the Sentinel reports one of holdfast's own listeners as a server")

// AddListenAddr records an address that this process listens on.
func (r *Resolver) AddListenAddr(address string) {
	if addr, err := netip.ParseAddrPort(address); err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.listenAddrs[netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port())] = true
	}
}

// isListenAddr reports whether this process listens on ip and port.
func (r *Resolver) isListenAddr(ip netip.Addr, port string) bool {
	n, _ := strconv.ParseUint(port, 10, 16)
	r.mu.Lock()
	exact := r.listenAddrs[netip.AddrPortFrom(ip, uint16(n))]
	wildcard := r.listenAddrs[netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(n))] || r.listenAddrs[netip.AddrPortFrom(netip.IPv6Unspecified(), uint16(n))]
	r.mu.Unlock()
	return exact || wildcard && localaddr.IsLocal(ip)
}

// LookupHost returns all addresses of host, which may be an IP literal.
func (r *Resolver) LookupHost(ctx context.Context, host string, priority bool) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	entry := r.entryFor(host)
	entry.usedAt, entry.priority = time.Now(), entry.priority || priority
	switch {
	case time.Since(entry.finishedAt) >= r.TTL:
		r.startLookup(host, entry, false)
	case entry.addrs == nil:
		r.retryLookup(host, entry)
	}
	if done := entry.done; done != nil && !entry.retrying {
		if entry.addrs != nil {
			waitCtx, cancel := context.WithDeadline(ctx, entry.startedAt.Add(RefreshWait))
			defer cancel()
			ctx = waitCtx
		}
		r.mu.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
		}
		r.mu.Lock()
	}
	switch {
	case entry.addrs != nil:
		return entry.addrs, nil
	case entry.err != nil:
		return nil, fmt.Errorf("resolving %s: %s", host, lookupErrorText(entry.err))
	}
	return nil, fmt.Errorf("resolving %s: no DNS reply yet", host)
}

// Refresh starts new lookups of the names that resolve to addr. Call it when addr refuses
// connections or times out. It does not block and may be called at any rate. It reports whether any
// name resolves to addr.
func (r *Resolver) Refresh(addr string) (found bool) {
	all := append(r.Aliases(addr), addr)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, alias := range all {
		if host, _, _ := net.SplitHostPort(alias); r.hosts[host] != nil {
			r.retryLookup(host, r.hosts[host])
			found = true
		}
	}
	return found
}

// retryLookup starts a lookup before the cached result expires, unless that result is very recent.
func (r *Resolver) retryLookup(host string, entry *hostEntry) {
	now := time.Now()
	if now.Sub(entry.failedAt) > dnsCacheTTL {
		entry.failingSince = now
	}
	entry.failedAt = now
	interval := FastRetryInterval
	if now.Sub(entry.failingSince) > fastRetryPeriod {
		interval = slowRetryInterval
	}
	if now.Sub(entry.finishedAt) >= interval {
		r.startLookup(host, entry, true)
	}
}

// startLookup starts a lookup in a new goroutine, unless one is running for this host or maxLookups
// is reached.
func (r *Resolver) startLookup(host string, entry *hostEntry, retrying bool) {
	if entry.done != nil || r.closed || !entry.priority && r.activeLookups >= maxLookups {
		return
	}
	done := make(chan struct{})
	entry.done, entry.startedAt, entry.retrying = done, time.Now(), retrying
	r.activeLookups++
	r.lookups.Go(func() {
		ctx, cancel := context.WithTimeout(r.LookupCtx, lookupTimeout)
		defer cancel()
		addrs, err := r.Lookup(ctx, host)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.activeLookups--
		if len(addrs) > 0 && !entry.finishedAt.IsZero() && !sameAddresses(addrs, entry.addrs) {
			defer r.OnChange()
		}
		if entry.done, entry.finishedAt, entry.err = nil, time.Now(), err; len(addrs) > 0 {
			entry.addrs = addrs
		} else if err == nil {
			entry.err = errors.New("no address found")
		}
		close(done)
	})
}

// sameAddresses reports whether a and b contain the same addresses. It ignores the order, which DNS
// servers rotate.
func sameAddresses(a, b []netip.Addr) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(ip netip.Addr) bool { return !slices.Contains(b, ip) })
}

// lookupErrorText returns the text of a lookup error without the host name. Returning a string
// keeps a DNS timeout from being mistaken for a node timeout.
func lookupErrorText(err error) string {
	var dns *net.DNSError
	if errors.As(err, &dns) {
		return dns.Err
	}
	return err.Error()
}

// entryFor returns the cache entry for host, creating it if needed. If the cache is full, it evicts
// the least recently used entry; entries of masters and Sentinels are evicted last.
func (r *Resolver) entryFor(host string) *hostEntry {
	if entry := r.hosts[host]; entry != nil {
		return entry
	}
	if len(r.hosts) >= maxHosts {
		hosts := slices.Collect(maps.Keys(r.hosts))
		delete(r.hosts, slices.MinFunc(hosts, func(a, b string) int {
			one, other := r.hosts[a], r.hosts[b]
			if one.priority != other.priority {
				return map[bool]int{true: 1, false: -1}[one.priority]
			}
			return one.usedAt.Compare(other.usedAt)
		}))
	}
	entry := new(hostEntry)
	r.hosts[host] = entry
	return entry
}

// Cached returns the address to dial if it is known without a lookup, or "". It never
// blocks, so DNS cannot delay events.
func (r *Resolver) Cached(host, port string) string {
	host, port, err := r.ApplyAddressMap(host, port)
	if err != nil {
		return ""
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		if r.isListenAddr(ip.Unmap(), port) {
			return ""
		}
		return net.JoinHostPort(ip.Unmap().String(), port)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.hosts[host]; n != nil && n.addrs != nil {
		return net.JoinHostPort(preferredAddr(n.addrs).String(), port)
	}
	return ""
}

// CachedAddr is Cached for a host:port. It returns addr if that cannot be resolved.
func (r *Resolver) CachedAddr(addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	return cmp.Or(r.Cached(host, port), addr)
}

// ApplyAddressMap translates host and port through the address map and validates the result.
func (r *Resolver) ApplyAddressMap(host, port string) (string, string, error) {
	host = strings.Trim(host, "[]")
	if to, ok := r.addressMap[net.JoinHostPort(host, port)]; ok {
		if h, p, err := net.SplitHostPort(to); err == nil {
			host, port = h, p
		}
	} else if to, ok := r.addressMap[host]; ok {
		host = strings.Trim(to, "[]")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || host == "" {
		return "", "", fmt.Errorf("%q is not a valid address", net.JoinHostPort(host, port))
	}
	return host, port, nil
}

// preferredAddr picks one address deterministically: the lowest, with IPv4 before IPv6.
func preferredAddr(addrs []netip.Addr) netip.Addr {
	return slices.MinFunc(addrs, func(a, b netip.Addr) int { return a.Unmap().Compare(b.Unmap()) }).Unmap()
}
