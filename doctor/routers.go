package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"holdfast/config"
	"holdfast/legible"
	"holdfast/proxy"
	"holdfast/vip"
)

// checkRouters reports troubles of virtual addresses.
func (s Snapshot) checkRouters(l *troubleList) {
	for _, r := range s.Routers {
		for _, a := range r.Addresses {
			servesData := func(listener proxy.ListenerStats) bool {
				return listener.Role != config.RoleSentinel && listensOn(listener.Address, a)
			}
			if !slices.ContainsFunc(s.Proxy.Listeners, servesData) {
				l.add("vip-unserved", "", r.Name, "vip %s: no listener accepts clients on %s; set listeners[].address to that address, or to 0.0.0.0 for all addresses", r.Name, a)
			}
		}
		if r.State == vip.Fault {
			l.add("vip-fault", "", r.Name, "vip %s: this machine cannot own %s: %s", r.Name, strings.Trim(fmt.Sprint(r.Addresses), "[]"), r.Why)
		}
		if r.State != vip.Fault && r.Shortcoming != "" {
			l.add("vip-unfit", "", r.Name, "vip %s: this machine cannot fully serve clients (VRRP state: %s): %s", r.Name, r.State, r.Shortcoming)
		}
		if counts := legible.Counts(r.Rejected); counts != "" {
			l.add("vip-rejected", "", r.Name, "vip %s: holdfast recently rejected VRRP adverts (count by reason: %s), so two machines may own the addresses at once; compare the VRRP settings of all machines", r.Name, counts)
		}
		if counts := legible.Counts(r.Alarms); counts != "" {
			l.add("vip-alarm", "", r.Name, "vip %s: VRRP conflicts were detected recently (count by kind: %s); see the log for details", r.Name, counts)
		}
		if counts := legible.Counts(r.Failures); counts != "" {
			l.add("vip-failure", "", r.Name, "vip %s: network operations failed recently (count by operation: %s); see the log for the errors", r.Name, counts)
		}
	}
}

// listensOn reports whether a listener bound to address accepts clients on a.
func listensOn(address string, a netip.Addr) bool {
	addr, err := netip.ParseAddrPort(address)
	return err != nil || addr.Addr().IsUnspecified() || addr.Addr().Unmap() == a // err means an empty host or a host name
}
