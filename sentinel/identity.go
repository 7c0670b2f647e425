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

// location returns the resolved address of the watched Sentinel, or the watched address if that
// is not known. A name with several addresses of one family may stand for several Sentinels.
func (w *watcher) location() string {
	a := w.asked.Load()
	if literal, err := netip.ParseAddrPort(w.addr); err == nil {
		return netip.AddrPortFrom(literal.Addr().Unmap(), literal.Port()).String()
	}
	if a.connected && a.remote.IsValid() {
		return a.remote.String()
	}
	all := w.group.book.targets(w.addr)
	if a.misnamed || len(all) == 0 || len(all) > 1 && all[0].Addr().Is4() == all[1].Addr().Is4() {
		return w.addr // if misnamed, the certificate may be valid for the announced address
	}
	return all[0].String()
}

// watchedAt returns the address at which an announced Sentinel is watched, or should be. resolved is
// its dialable address. If it has none, it is watched by name, because it still counts for a majority.
func (g *Group) watchedAt(host, port, resolved string) string {
	if resolved == "" {
		host, port, err := g.book.reachable(host, port)
		if err != nil || g.book.targets(net.JoinHostPort(host, port)) != nil { // malformed, or holdfast's own listener
			return ""
		}
		return net.JoinHostPort(host, port)
	}
	for _, w := range byPreference(*g.watchers.Load()) {
		if w.location() == resolved {
			return w.addr
		}
	}
	return resolved
}

// byPreference sorts a copy of the list by which watcher should stand for a Sentinel that has several.
func byPreference(all []*watcher) []*watcher {
	connected := make(map[*watcher]bool, len(all)) // must not change while sorting
	for _, w := range all {
		connected[w] = w.asked.Load().connected
	}
	return slices.SortedStableFunc(slices.Values(all), func(a, b *watcher) int {
		return cmp.Or(first(connected[a], connected[b]), first(a.given, b.given))
	})
}

// withoutAliases leaves out the watchers that lead to the same address as another. Those that
// answer with an id remain: behind a load balancer they may be different Sentinels, and the
// trackers count each id once.
func withoutAliases(all []*watcher) []*watcher {
	taken := make(map[string]bool)
	return withoutDuplicates(all, func(w *watcher) bool {
		a, at := w.asked.Load(), w.location()
		alias := taken[at] && !(a.connected && a.id != w.addr)
		taken[at] = true
		return alias
	})
}

// distinct returns one watcher for each Sentinel. An address that fails is not left out for another
// address that answers, because the operator should correct it.
func distinct(all []*watcher) []*watcher {
	type identity struct {
		id, run   string // two processes may have one id, see twins
		connected bool
	}
	taken := make(map[identity]bool)
	return withoutDuplicates(withoutAliases(all), func(w *watcher) bool {
		is := identity{id: cmp.Or(*w.listedAs.Load(), w.addr)}
		if a := w.asked.Load(); a.connected {
			is = identity{a.id, a.run, true}
		}
		alias := taken[is]
		taken[is] = true
		return alias
	})
}

// withoutDuplicates returns a copy of the list without the duplicates. It asks in the order of preference.
func withoutDuplicates(all []*watcher, duplicate func(*watcher) bool) []*watcher {
	out := make(map[*watcher]bool)
	for _, w := range byPreference(all) {
		out[w] = duplicate(w)
	}
	return slices.DeleteFunc(slices.Clone(all), func(w *watcher) bool { return out[w] })
}
