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
	dnsCacheTTL    = 5 * time.Second        // how long an answer is used without asking again
	dnsRefreshWait = 100 * time.Millisecond // how long to wait for a newer answer than the known one
	lookupTimeout  = 10 * time.Second

	// A name that does not resolve, or whose address does not answer, is looked up more often: a
	// Sentinel that comes back at another address can promote a replica 0.2 s after its start.
	fastRetryInterval = 100 * time.Millisecond // between look-ups, at first
	slowRetryInterval = 500 * time.Millisecond // between look-ups, after fastRetryPeriod
	fastRetryPeriod   = time.Minute

	maxHosts   = 1024 // remembered; Sentinels announce them, so there must be a limit
	maxLookups = 32   // at a time, except for masters and Sentinels
)

// addrResolver turns announced hosts into addresses to dial: first by the operator's address map, then
// by DNS. One Sentinel may announce a host name where another announces an address, and one
// event can contain both, so only resolved addresses can be compared. It is safe for concurrent
// use.
type addrResolver struct {
	addressMap map[string]string // announced host:port or host -> the reachable one
	lookup     func(ctx context.Context, host string) ([]netip.Addr, error)

	onChange func() // called when a name has other addresses than before; must not block

	lookupCtx context.Context // of the look-ups
	lookups   sync.WaitGroup  // look-ups

	mu            sync.Mutex              // guards what follows, and what is in the names
	hosts         map[string]*hostEntry   // by host
	activeLookups int                     // look-ups in progress
	listenAddrs   map[netip.AddrPort]bool // addresses where this process listens

	announced map[endpoint]time.Time // those that are not dialled as they are announced, and when they last were
	closed    bool                   // no further look-up may begin
}

// hostEntry is a host name and what is known about it.
type hostEntry struct {
	addrs      []netip.Addr  // the last successful answer; nil: none yet
	err        error         // of the last look-up
	finishedAt time.Time     // when the last look-up ended
	startedAt  time.Time     // when the current look-up began
	done       chan struct{} // closed when the current look-up ends; nil: there is none
	usedAt     time.Time     // when it was last needed
	priority   bool          // it belongs to a master or a Sentinel

	retrying     bool      // the current look-up is a retry, for which nobody waits
	failingSince time.Time // when the present series of retries began
	failedAt     time.Time // when a retry was last requested
}

func newAddrResolver(addressMap map[string]string, lookup func(context.Context, string) ([]netip.Addr, error)) *addrResolver {
	return &addrResolver{
		addressMap: addressMap, lookup: lookup, onChange: func() {}, lookupCtx: context.Background(),
		hosts: make(map[string]*hostEntry), listenAddrs: make(map[netip.AddrPort]bool), announced: make(map[endpoint]time.Time),
	}
}

// close waits for the look-ups in progress, and prevents further ones.
func (r *addrResolver) close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.lookups.Wait()
}

// systemLookup uses the system's resolver.
func systemLookup(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// resolveMaster returns the address to dial for a master's announced host and port. For a name that
// was never resolved it waits until ctx ends, and the look-up continues after that. Once
// resolved, a name stays usable even if later look-ups fail.
func (r *addrResolver) resolveMaster(ctx context.Context, host, port string) (string, error) {
	return r.resolve(ctx, host, port, true)
}

// resolveOther is resolve for all other nodes. No master waits for these look-ups.
func (r *addrResolver) resolveOther(ctx context.Context, host, port string) (string, error) {
	return r.resolve(ctx, host, port, false)
}

func (r *addrResolver) resolve(ctx context.Context, host, port string, priority bool) (string, error) {
	r.recordAnnounced(host, port)
	host, port, err := r.applyAddressMap(host, port)
	if err != nil {
		return "", err
	}
	addrs, err := r.lookupHost(ctx, host, priority)
	if err != nil {
		return "", err
	}
	if to := preferredAddr(addrs); !r.isListenAddr(to, port) {
		return net.JoinHostPort(to.String(), port), nil
	}
	return "", fmt.Errorf("%w: %s", errOwnListener, net.JoinHostPort(host, port))
}

// errOwnListener prevents that holdfast dials itself and waits for its own answer.
var errOwnListener = errors.New("one of holdfast's own listeners is announced as a node")

// addListenAddr records an address on which this process listens.
func (r *addrResolver) addListenAddr(address string) {
	if at, err := netip.ParseAddrPort(address); err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.listenAddrs[netip.AddrPortFrom(at.Addr().Unmap(), at.Port())] = true
	}
}

// isListenAddr reports whether this process listens on an address.
func (r *addrResolver) isListenAddr(ip netip.Addr, port string) bool {
	n, _ := strconv.ParseUint(port, 10, 16)
	r.mu.Lock()
	exact := r.listenAddrs[netip.AddrPortFrom(ip, uint16(n))]
	wildcard := r.listenAddrs[netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(n))] || r.listenAddrs[netip.AddrPortFrom(netip.IPv6Unspecified(), uint16(n))]
	r.mu.Unlock()
	return exact || wildcard && isLocalIP(ip)
}

// isLocalIP reports whether an address belongs to this machine.
func isLocalIP(ip netip.Addr) bool {
	all, _ := net.InterfaceAddrs() // on an error only loopback addresses count
	return ip.IsLoopback() || slices.ContainsFunc(all, func(a net.Addr) bool {
		own, err := netip.ParsePrefix(a.String())
		return err == nil && own.Addr().Unmap() == ip
	})
}

// lookupHost returns all addresses of a host, which may itself be an address.
func (r *addrResolver) lookupHost(ctx context.Context, host string, priority bool) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.entryFor(host)
	n.usedAt, n.priority = time.Now(), n.priority || priority
	switch {
	case time.Since(n.finishedAt) >= dnsCacheTTL:
		r.startLookup(host, n, false)
	case n.addrs == nil:
		r.retryLookup(host, n)
	}
	if done := n.done; done != nil && !n.retrying {
		if n.addrs != nil {
			waitCtx, cancel := context.WithDeadline(ctx, n.startedAt.Add(dnsRefreshWait))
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
	case n.addrs != nil:
		return n.addrs, nil
	case n.err != nil:
		return nil, fmt.Errorf("resolving %s: %s", host, lookupErrorText(n.err))
	}
	return nil, fmt.Errorf("resolving %s: no answer yet", host)
}

// refresh looks up again the names that lead to addr, which refuses connections or is silent. It
// does not block, and may be called at any rate. It reports whether there is such a name.
func (r *addrResolver) refresh(addr string) (named bool) {
	all := append(r.aliases(addr), addr)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, alias := range all {
		if host, _, _ := net.SplitHostPort(alias); r.hosts[host] != nil {
			r.retryLookup(host, r.hosts[host])
			named = true
		}
	}
	return named
}

// retryLookup starts a look-up before the last answer has expired, unless that answer is very recent.
func (r *addrResolver) retryLookup(host string, n *hostEntry) {
	now := time.Now()
	if now.Sub(n.failedAt) > dnsCacheTTL {
		n.failingSince = now
	}
	n.failedAt = now
	gap := fastRetryInterval
	if now.Sub(n.failingSince) > fastRetryPeriod {
		gap = slowRetryInterval
	}
	if now.Sub(n.finishedAt) >= gap {
		r.startLookup(host, n, true)
	}
}

// startLookup starts a look-up on its own goroutine, unless this name has one or there are too many.
func (r *addrResolver) startLookup(host string, n *hostEntry, retrying bool) {
	if n.done != nil || r.closed || !n.priority && r.activeLookups >= maxLookups {
		return
	}
	done := make(chan struct{})
	n.done, n.startedAt, n.retrying = done, time.Now(), retrying
	r.activeLookups++
	r.lookups.Go(func() {
		ctx, cancel := context.WithTimeout(r.lookupCtx, lookupTimeout)
		defer cancel()
		addrs, err := r.lookup(ctx, host)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.activeLookups--
		if len(addrs) > 0 && !n.finishedAt.IsZero() && !sameAddresses(addrs, n.addrs) {
			defer r.onChange()
		}
		if n.done, n.finishedAt, n.err = nil, time.Now(), err; len(addrs) > 0 {
			n.addrs = addrs
		} else if err == nil {
			n.err = errors.New("no address")
		}
		close(done)
	})
}

// sameAddresses compares two answers, ignoring their order: resolvers rotate it.
func sameAddresses(a, r []netip.Addr) bool {
	return len(a) == len(r) && !slices.ContainsFunc(a, func(ip netip.Addr) bool { return !slices.Contains(r, ip) })
}

// lookupErrorText returns why a look-up failed, without the name. It is a string, so that the error is
// not taken for silence of a node.
func lookupErrorText(err error) string {
	var dns *net.DNSError
	if errors.As(err, &dns) {
		return dns.Err
	}
	return err.Error()
}

// entryFor returns the entry for a host. If there are too many, it removes the one that was not
// needed for longest, those of masters and Sentinels last.
func (r *addrResolver) entryFor(host string) *hostEntry {
	if n := r.hosts[host]; n != nil {
		return n
	}
	if len(r.hosts) >= maxHosts {
		hosts := slices.Collect(maps.Keys(r.hosts))
		delete(r.hosts, slices.MinFunc(hosts, func(a, c string) int {
			one, other := r.hosts[a], r.hosts[c]
			if one.priority != other.priority {
				return map[bool]int{true: 1, false: -1}[one.priority]
			}
			return one.usedAt.Compare(other.usedAt)
		}))
	}
	n := new(hostEntry)
	r.hosts[host] = n
	return n
}

// resolveCached returns the address to dial if it is already known, else "". It never waits, so that
// events are not delayed by DNS.
func (r *addrResolver) resolveCached(host, port string) string {
	host, port, err := r.applyAddressMap(host, port)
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

// applyAddressMap applies the address map and checks the syntax.
func (r *addrResolver) applyAddressMap(host, port string) (string, string, error) {
	host = strings.Trim(host, "[]")
	if to, ok := r.addressMap[net.JoinHostPort(host, port)]; ok {
		if h, p, err := net.SplitHostPort(to); err == nil {
			host, port = h, p
		}
	} else if to, ok := r.addressMap[host]; ok {
		host = strings.Trim(to, "[]")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || host == "" {
		return "", "", fmt.Errorf("%q is not an address", net.JoinHostPort(host, port))
	}
	return host, port, nil
}

// preferredAddr selects one of several addresses, always the same: IPv4 before IPv6, then the
// lowest.
func preferredAddr(addrs []netip.Addr) netip.Addr {
	return slices.MinFunc(addrs, func(a, r netip.Addr) int { return a.Unmap().Compare(r.Unmap()) }).Unmap()
}
