package health

import (
	"fmt"
	"strings"
	"time"

	"holdfast/legible"
	"holdfast/vip"
)

// writeRouters lists the virtual addresses, if there are any.
func (st *Status) writeRouters(printf func(string, ...any)) {
	if len(st.Routers) == 0 {
		return
	}
	printf("\nvip\tVRRP state\taddresses\tsince\tpriority\tlease\tpeer\tadverts rejected")
	for _, r := range st.Routers {
		printf("%s\t%s\t%s\t%s\t%d\t%s\t%s\t%s", r.Name, r.State, formatAddresses(r), formatAgo(st.Now, r.Since), r.Priority.Effective,
			formatLease(st.Now, r), formatPeer(st.Now, r), orDash(legible.Counts(r.Rejected)))
	}
	for _, r := range st.Routers {
		printf("  vip %s: this node %s: %s", r.Name, describeRouterState(r.State), r.Why)
	}
}

// describeRouterState returns the meaning of a VRRP state, as words that can follow "this node".
func describeRouterState(s vip.State) string {
	switch s {
	case vip.Master:
		return "owns the addresses"
	case vip.Backup:
		return "is a backup"
	case vip.Fault:
		return "cannot own the addresses"
	}
	return "is not in the VRRP election"
}

func formatAddresses(r vip.Stats) string {
	parts := make([]string, len(r.Addresses))
	for i, a := range r.Addresses {
		parts[i] = a.String()
	}
	return strings.Join(parts, ", ")
}

// formatLease describes the router's lease on its addresses.
func formatLease(now time.Time, r vip.Stats) string {
	if !r.Lease.Held {
		return "-"
	}
	return fmt.Sprintf("%s, renewed %s", formatSeconds(float64(r.Lease.Lifetime)), formatAgo(now, r.Lease.Refreshed))
}

// formatPeer describes the router that sent the most recent advert.
func formatPeer(now time.Time, r vip.Stats) string {
	if r.Peer == nil {
		return "no advert received"
	}
	return fmt.Sprintf("%v, priority %d, %s", r.Peer.Address, r.Peer.Priority, formatAgo(now, r.Peer.Heard))
}

// routerClass returns the CSS class for a router's state: "good" or "bad".
func routerClass(s vip.State) string {
	if s == vip.Master || s == vip.Backup {
		return "good"
	}
	return "bad"
}

// routers emits the metrics of the virtual addresses.
func (out metricSink) routers(routers []vip.Stats) {
	for _, r := range routers {
		labels := []string{"vip", r.Name}
		out.gauge("vip_info", "Interface and router ID of the VRRP instance, as labels. Always 1.", 1, "interface", r.Interface, "router_id", fmt.Sprint(r.RouterID), "vip", r.Name)
		for _, state := range []vip.State{vip.Initialize, vip.Backup, vip.Master, vip.Fault} {
			out.gauge("vip_state", "1 for the current VRRP state of this node, 0 for the other states.", boolToFloat(state == r.State), "state", string(state), "vip", r.Name)
			out.counter("vip_transitions_total", "VRRP state changes of this node, by the state entered.", uint64(r.Transitions[state]), "state", string(state), "vip", r.Name)
		}
		for _, a := range r.Addresses {
			out.gauge("vip_address_owned", "1 if this node is the VRRP master for the virtual address, otherwise 0.", boolToFloat(r.State == vip.Master), "address", a.String(), "vip", r.Name)
		}
		out.gauge("vip_state_since_timestamp_seconds", "Unix time of the last VRRP state change.", unixSeconds(r.Since), labels...)
		out.gauge("vip_priority", "Effective VRRP priority of this node, including prefer_local_master.", float64(r.Priority.Effective), labels...)
		out.counter("vip_adverts_sent_total", "VRRP adverts sent.", r.Sent, labels...)
		out.counter("vip_adverts_received_total", "VRRP adverts received from other routers of the instance, including rejected ones.", r.Received, labels...)
		out.counterVec("vip_adverts_rejected_total", "VRRP adverts rejected, by reason. Their sender may own the addresses at the same time as another node.", "reason", r.Rejected, labels...)
		out.counter("vip_announcements_total", "Gratuitous ARP or neighbour advertisement announcements sent, counted per address.", r.Announced, labels...)
		out.counterVec("vip_failures_total", "Failed system operations for the virtual addresses. The tried label names the operation.", "tried", r.Failures, labels...)
		for alarm, n := range r.Alarms {
			out.counter("vip_alarms_total", "VRRP alarms that need an operator's attention, by kind.", uint64(n), "alarm", alarm, "vip", r.Name)
		}
		out.lease(r.Lease, labels)
		if r.Peer != nil {
			out.gauge("vip_peer_priority", "VRRP priority of the peer that sent the last accepted advert.", float64(r.Peer.Priority), "peer", r.Peer.Address.String(), "vip", r.Name)
			out.gauge("vip_peer_heard_timestamp_seconds", "Unix time of the last accepted VRRP advert. The peer label is its sender.", unixSeconds(r.Peer.Heard), "peer", r.Peer.Address.String(), "vip", r.Name)
		}
	}
}

func (out metricSink) lease(l vip.Lease, labels []string) {
	out.gauge("vip_lease_held", "1 if holdfast has added the virtual addresses to the interface.", boolToFloat(l.Held), labels...)
	out.gauge("vip_lease_lifetime_seconds", "Seconds after which the kernel removes the virtual addresses unless holdfast renews their lease, accurate to one second.", float64(l.Lifetime), labels...)
	out.gauge("vip_lease_lateness_max_seconds", "Longest delay in renewing the lease of the virtual addresses, in seconds.", float64(l.LatenessMax), labels...)
	out.counter("vip_stalls_total", "Process stalls that lasted longer than the lease of the virtual addresses.", uint64(l.Slept), labels...)
	if !l.Refreshed.IsZero() {
		out.gauge("vip_lease_renewed_timestamp_seconds", "Unix time when the lease of the virtual addresses was last renewed.", unixSeconds(l.Refreshed), labels...)
	}
}
