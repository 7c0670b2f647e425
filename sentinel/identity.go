package sentinel

import (
	"cmp"
	"net"
	"net/netip"
	"slices"

	"holdfast/sentinel/internal/machine"
)

// A Sentinel may be configured under several names and announced under yet another. A Sentinel that
// replies is identified by its id. One that does not reply, or has no id, is identified by its
// resolved address.

// resolvedAddr returns the resolved address of the watched Sentinel, or the watched address if that
// is unknown or ambiguous. A name with several addresses of one family may refer to several
// Sentinels.
func (w *watcher) resolvedAddr() string {
	poll := w.pollState.Load()
	if literal, err := netip.ParseAddrPort(w.addr); err == nil {
		return netip.AddrPortFrom(literal.Addr().Unmap(), literal.Port()).String()
	}
	if poll.connected && poll.remote.IsValid() {
		return poll.remote.String()
	}
	all := w.group.resolver.DialTargets(w.addr)
	if poll.certMismatch || len(all) == 0 || len(all) > 1 && all[0].Addr().Is4() == all[1].Addr().Is4() {
		return w.addr // after a certMismatch, the certificate may still be valid for the announced address
	}
	return all[0].String()
}

// watchAddress returns the address at which an announced Sentinel is watched or should be watched.
// resolved is its dial address. If that is "", the Sentinel is watched by name, because it still
// counts toward the size of a majority.
func (g *Group) watchAddress(host, port, resolved string) string {
	if resolved == "" {
		host, port, err := g.resolver.ApplyAddressMap(host, port)
		if err != nil || g.resolver.DialTargets(net.JoinHostPort(host, port)) != nil { // malformed, or holdfast's own listener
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

// sortedByPreference returns a copy of all with connected watchers first, then configured ones. If
// a Sentinel has several watchers, the first represents it.
func sortedByPreference(all []*watcher) []*watcher {
	connected := make(map[*watcher]bool, len(all)) // a snapshot, so that the order is consistent during the sort
	for _, w := range all {
		connected[w] = w.pollState.Load().connected
	}
	return slices.SortedStableFunc(slices.Values(all), func(poll, b *watcher) int {
		return cmp.Or(machine.TrueFirst(connected[poll], connected[b]), machine.TrueFirst(poll.configured, b.configured))
	})
}

// withoutAliases removes watchers that resolve to the same address as another one. It keeps those
// that reply with an id: behind a load balancer they may be different Sentinels, and the trackers
// count each id only once.
func withoutAliases(all []*watcher) []*watcher {
	seen := make(map[string]bool)
	return withoutDuplicates(all, func(w *watcher) bool {
		poll, addr := w.pollState.Load(), w.resolvedAddr()
		alias := seen[addr] && !(poll.connected && poll.id != w.addr)
		seen[addr] = true
		return alias
	})
}

// distinctWatchers returns one watcher per Sentinel. A failing address is kept even if another
// address of the same Sentinel works, because the operator should fix it.
func distinctWatchers(all []*watcher) []*watcher {
	type identity struct {
		id, run   string // two processes can share an id; see clonesOf
		connected bool
	}
	seen := make(map[identity]bool)
	return withoutDuplicates(withoutAliases(all), func(w *watcher) bool {
		key := identity{id: cmp.Or(*w.registryID.Load(), w.addr)}
		if poll := w.pollState.Load(); poll.connected {
			key = identity{poll.id, poll.runID, true}
		}
		alias := seen[key]
		seen[key] = true
		return alias
	})
}

// withoutDuplicates returns a copy of all without the duplicates. It calls isDuplicate in order of
// preference.
func withoutDuplicates(all []*watcher, isDuplicate func(*watcher) bool) []*watcher {
	duplicate := make(map[*watcher]bool)
	for _, w := range sortedByPreference(all) {
		duplicate[w] = isDuplicate(w)
	}
	return slices.DeleteFunc(slices.Clone(all), func(w *watcher) bool { return duplicate[w] })
}
