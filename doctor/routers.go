package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"holdfast/legible"
	"holdfast/proxy"
	"holdfast/vip"
)

// checkRouters reports troubles of virtual addresses. Rejected adverts and alarms stay reported
// until a restart, because they mean that two nodes own, or owned, the addresses at the same time.
func (s Snapshot) checkRouters(l *troubleList) {
	for _, r := range s.Routers {
		for _, a := range r.Addresses {
			if !slices.ContainsFunc(s.Proxy.Listeners, func(listener proxy.ListenerStats) bool { return listensOn(listener.Address, a) }) {
				l.add("vip-unserved", "", r.Name, "vip %s: no listener accepts clients at %s: set listeners[].address to %s, or to all addresses (0.0.0.0)", r.Name, a, a)
			}
		}
		if r.State == vip.Fault {
			l.add("vip-fault", "", r.Name, "vip %s: this node cannot own %s: %s", r.Name, strings.Trim(fmt.Sprint(r.Addresses), "[]"), r.Why)
		}
		if r.State != vip.Fault && r.Shortcoming != "" {
			l.add("vip-unfit", "", r.Name, "vip %s: this node is %s and %s: %s", r.Name, r.State, r.Standing, r.Shortcoming)
		}
		if reason := legible.Counts(r.Rejected); reason != "" {
			l.add("vip-rejected", "", r.Name, "vip %s: adverts were rejected since the start (%s): their sender may own the addresses at the same time as another node", r.Name, reason)
		}
		if reason := legible.Counts(r.Alarms); reason != "" {
			l.add("vip-alarm", "", r.Name, "vip %s: alarms since the start: %s", r.Name, reason)
		}
		if reason := legible.Counts(r.Failures); reason != "" {
			l.add("vip-failure", "", r.Name, "vip %s: operations that the system has refused since the start: %s", r.Name, reason)
		}
	}
}

// listensOn reports whether a listener bound to address accepts clients on a.
func listensOn(address string, a netip.Addr) bool {
	addr, err := netip.ParseAddrPort(address)
	return err != nil || addr.Addr().IsUnspecified() || addr.Addr().Unmap() == a // err means an empty host or a host name
}
