package resolve

import (
	"cmp"
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Servers are compared and dialled by resolved address. This file maps an address back to its
// names, which is needed to verify a certificate, to refresh a name, and to match a name that an
// operator has typed.

// endpoint is a host and a port as a Sentinel announces them.
type endpoint struct{ host, port string }

func (e endpoint) String() string { return net.JoinHostPort(e.host, e.port) }

// maxAnnounced is the number of endpoints to remember. Each host may run a node and a Sentinel.
const maxAnnounced = 2 * maxHosts

// recordAnnounced records an announced endpoint, unless it can be dialled without translation.
func (r *Resolver) recordAnnounced(host, port string) {
	to, toPort, err := r.ApplyAddressMap(host, port)
	if err != nil {
		return
	}
	if _, err := netip.ParseAddr(host); err == nil && to == host && toPort == port {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.announced[endpoint{host, port}] = time.Now(); len(r.announced) > maxAnnounced {
		delete(r.announced, slices.MinFunc(slices.Collect(maps.Keys(r.announced)), func(x, y endpoint) int {
			return r.announced[x].Compare(r.announced[y])
		}))
	}
}

// Aliases returns the known host:port forms of the server at addr: as announced, after the address
// map, and resolved. The latest announcement comes first. It never waits for DNS.
func (r *Resolver) Aliases(addr string) (all []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var found []endpoint
	for e := range r.announced {
		if mapped, resolved := r.translate(e); addr == mapped || addr == resolved {
			found = append(found, e)
		}
	}
	slices.SortFunc(found, func(x, y endpoint) int { return r.announced[y].Compare(r.announced[x]) })
	for _, e := range found {
		mapped, resolved := r.translate(e)
		all = append(all, e.String(), mapped, cmp.Or(resolved, mapped))
	}
	return slices.Compact(all)
}

// translate returns a recorded endpoint after the address map, and after DNS resolution. resolved
// is "" if the name is not cached. The caller holds r.mu.
func (r *Resolver) translate(e endpoint) (mapped, resolved string) {
	host, port, _ := r.ApplyAddressMap(e.host, e.port) // validated by recordAnnounced
	if addrs := r.cachedAddrs(host); addrs != nil {
		resolved = net.JoinHostPort(preferredAddr(addrs).String(), port)
	}
	return net.JoinHostPort(host, port), resolved
}

// cachedAddrs returns the cached addresses of host, which may be an IP literal. The caller holds
// r.mu.
func (r *Resolver) cachedAddrs(host string) []netip.Addr {
	if entry := r.hosts[host]; entry != nil {
		return entry.addrs
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}
	}
	return nil
}

// DialTargets returns the cached addresses for a host:port, in the order that preferredAddr uses.
// It does not apply the address map.
func (r *Resolver) DialTargets(addr string) (all []netip.AddrPort) {
	host, port, _ := net.SplitHostPort(addr)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, ip := range r.cachedAddrs(host) {
		if to, err := netip.ParseAddrPort(net.JoinHostPort(ip.Unmap().String(), port)); err == nil {
			all = append(all, to)
		}
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return slices.Compact(all)
}

// All returns every address at which a Sentinel might list the node that announces itself as name, a
// host:port, with the one to dial first. A Sentinel may have resolved the name itself, so the address
// map applies to the results too. All waits only for a name that has never been resolved.
func (r *Resolver) All(ctx context.Context, name string) (all []string) {
	host, port, _ := net.SplitHostPort(name)
	ctx, stopWaiting := context.WithCancel(ctx)
	defer stopWaiting()
	if r.Cached(host, port) != "" {
		stopWaiting()
	}
	preferred, err := r.Other(ctx, host, port)
	if err != nil {
		return nil
	}
	all = append(all, preferred)
	for _, target := range r.DialTargets(name) {
		all = append(all, r.CachedAddr(target.String()))
	}
	return all
}
