package sentinel

import (
	"cmp"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Servers are compared and dialled by resolved address. The way back to their names is needed to
// check a certificate, to look a name up again, and to understand an operator.

// endpoint is a host and a port as a Sentinel announces them.
type endpoint struct{ host, port string }

func (e endpoint) String() string { return net.JoinHostPort(e.host, e.port) }

// mostAnnounced is how many endpoints are remembered. A host may have a node and a Sentinel.
const mostAnnounced = 2 * mostNames

// remember records an announced endpoint, unless it is dialled as it is.
func (b *book) remember(host, port string) {
	to, toPort, err := b.reachable(host, port)
	if err != nil {
		return
	}
	if _, err := netip.ParseAddr(host); err == nil && to == host && toPort == port {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.announced[endpoint{host, port}] = time.Now(); len(b.announced) > mostAnnounced {
		delete(b.announced, slices.MinFunc(slices.Collect(maps.Keys(b.announced)), func(x, y endpoint) int {
			return b.announced[x].Compare(b.announced[y])
		}))
	}
}

// aliases returns what the server at addr is called, each as host:port: as it is announced, after
// the address map, and resolved. The latest announcement comes first. It never waits.
func (b *book) aliases(addr string) (all []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var found []endpoint
	for e := range b.announced {
		if mapped, resolved := b.route(e); addr == mapped || addr == resolved {
			found = append(found, e)
		}
	}
	slices.SortFunc(found, func(x, y endpoint) int { return b.announced[y].Compare(b.announced[x]) })
	for _, e := range found {
		mapped, resolved := b.route(e)
		all = append(all, e.String(), mapped, cmp.Or(resolved, mapped))
	}
	return slices.Compact(all)
}

// route returns a remembered endpoint after the address map, and resolved; the latter is "" if
// that is not known. The caller holds b.mu.
func (b *book) route(e endpoint) (mapped, resolved string) {
	host, port, _ := b.reachable(e.host, e.port) // remember has checked it
	if addrs := b.cached(host); addrs != nil {
		resolved = net.JoinHostPort(preferred(addrs).String(), port)
	}
	return net.JoinHostPort(host, port), resolved
}

// cached returns the known addresses of a host, which may itself be one. The caller holds b.mu.
func (b *book) cached(host string) []netip.Addr {
	if n := b.names[host]; n != nil {
		return n.addrs
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}
	}
	return nil
}

// targets returns the addresses at which host:port is dialled, as far as they are known, in the
// order of preferred. The address map does not apply.
func (b *book) targets(addr string) (all []netip.AddrPort) {
	host, port, _ := net.SplitHostPort(addr)
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, ip := range b.cached(host) {
		if to, err := netip.ParseAddrPort(net.JoinHostPort(ip.Unmap().String(), port)); err == nil {
			all = append(all, to)
		}
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return slices.Compact(all)
}
