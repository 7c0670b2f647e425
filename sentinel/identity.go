package sentinel

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
)

// A Sentinel may be configured under several names, and announced under yet another. One that
// answers is recognised by its id. One that is silent, or tells no id, is recognised by the
// address that its name resolves to.

// resolvedAddr returns the resolved address of the watched Sentinel, or the watched address if that
// is not known. A name with several addresses of one family may stand for several Sentinels.
func (w *watcher) resolvedAddr() string {
	a := w.pollState.Load()
	if literal, err := netip.ParseAddrPort(w.addr); err == nil {
		return netip.AddrPortFrom(literal.Addr().Unmap(), literal.Port()).String()
	}
	if a.connected && a.remote.IsValid() {
		return a.remote.String()
	}
	all := w.group.resolver.dialTargets(w.addr)
	if a.certMismatch || len(all) == 0 || len(all) > 1 && all[0].Addr().Is4() == all[1].Addr().Is4() {
		return w.addr // if misnamed, the certificate may be valid for the announced address
	}
	return all[0].String()
}

// watchAddress returns the address at which an announced Sentinel is watched, or should be. resolved is
// its dialable address. If it has none, it is watched by name, because it still counts for a majority.
func (g *Group) watchAddress(host, port, resolved string) string {
	if resolved == "" {
		host, port, err := g.resolver.applyAddressMap(host, port)
		if err != nil || g.resolver.dialTargets(net.JoinHostPort(host, port)) != nil { // malformed, or holdfast's own listener
			return ""
		}
		return net.JoinHostPort(host, port)
	}
	for _, w := range sortedByPreference(*g.watchers.Load()) {
		if w.resolvedAddr() == resolved {
			return w.addr
		}
	}
	return resolved
}

// sortedByPreference sorts a copy of the list by which watcher should stand for a Sentinel that has several.
func sortedByPreference(all []*watcher) []*watcher {
	connected := make(map[*watcher]bool, len(all)) // must not change while sorting
	for _, w := range all {
		connected[w] = w.pollState.Load().connected
	}
	return slices.SortedStableFunc(slices.Values(all), func(a, b *watcher) int {
		return cmp.Or(trueFirst(connected[a], connected[b]), trueFirst(a.configured, b.configured))
	})
}

// withoutAliases leaves out the watchers that lead to the same address as another. Those that
// answer with an id remain: behind a load balancer they may be different Sentinels, and the
// trackers count each id once.
func withoutAliases(all []*watcher) []*watcher {
	seen := make(map[string]bool)
	return withoutDuplicates(all, func(w *watcher) bool {
		a, addr := w.pollState.Load(), w.resolvedAddr()
		alias := seen[addr] && !(a.connected && a.id != w.addr)
		seen[addr] = true
		return alias
	})
}

// distinctWatchers returns one watcher for each Sentinel. An address that fails is not left out for another
// address that answers, because the operator should correct it.
func distinctWatchers(all []*watcher) []*watcher {
	type identity struct {
		id, run   string // two processes may have one id, see twins
		connected bool
	}
	seen := make(map[identity]bool)
	return withoutDuplicates(withoutAliases(all), func(w *watcher) bool {
		key := identity{id: cmp.Or(*w.registryID.Load(), w.addr)}
		if a := w.pollState.Load(); a.connected {
			key = identity{a.id, a.runID, true}
		}
		alias := seen[key]
		seen[key] = true
		return alias
	})
}

// withoutDuplicates returns a copy of the list without the duplicates. It asks in the order of preference.
func withoutDuplicates(all []*watcher, isDuplicate func(*watcher) bool) []*watcher {
	out := make(map[*watcher]bool)
	for _, w := range sortedByPreference(all) {
		out[w] = isDuplicate(w)
	}
	return slices.DeleteFunc(slices.Clone(all), func(w *watcher) bool { return out[w] })
}
