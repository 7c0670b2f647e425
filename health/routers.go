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
	printf("\nvip\tstate\taddresses\tsince\tpriority\tlease\tother router\tadverts rejected")
	for _, r := range st.Routers {
		printf("%s\t%s\t%s\t%s\t%d\t%s\t%s\t%s", r.Name, r.State, formatAddresses(r), formatAgo(st.Now, r.Since), r.Priority.Effective,
			formatLease(st.Now, r), formatPeer(st.Now, r), orDash(legible.Counts(r.Rejected)))
	}
	for _, r := range st.Routers {
		printf("  %s is %s: %s", r.Name, r.State, r.Why)
	}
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
		return "none heard"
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
		out.gauge("vip_info", "Interface and router id of the VRRP instance; always 1.", 1, "interface", r.Interface, "router_id", fmt.Sprint(r.RouterID), "vip", r.Name)
		for _, state := range []vip.State{vip.Initialize, vip.Backup, vip.Master, vip.Fault} {
			out.gauge("vip_state", "1 for the present state of the router.", boolToFloat(state == r.State), "state", string(state), "vip", r.Name)
			out.counter("vip_transitions_total", "Times that the router entered a state.", uint64(r.Transitions[state]), "state", string(state), "vip", r.Name)
		}
		out.gauge("vip_state_since_timestamp_seconds", "Time of the last change of the state.", unixSeconds(r.Since), labels...)
		out.gauge("vip_priority", "Priority in the election; prefer_local_master is counted in.", float64(r.Priority.Effective), labels...)
		out.counter("vip_adverts_sent_total", "Adverts sent.", r.Sent, labels...)
		out.counter("vip_adverts_received_total", "Adverts received from other routers of the instance, accepted or not.", r.Received, labels...)
		out.counterVec("vip_adverts_rejected_total", "Rejected adverts, by reason; their sender may own the addresses at the same time.", "reason", r.Rejected, labels...)
		out.counter("vip_announcements_total", "Addresses announced, by gratuitous ARP or neighbour advertisement.", r.Announced, labels...)
		out.counterVec("vip_failures_total", "Operations that the system refused, by operation.", "tried", r.Failures, labels...)
		for alarm, n := range r.Alarms {
			out.counter("vip_alarms_total", "Alarms that need an operator, by kind.", uint64(n), "alarm", alarm, "vip", r.Name)
		}
		out.lease(r.Lease, labels)
		if r.Peer != nil {
			out.gauge("vip_peer_priority", "Priority of the other router that was heard last.", float64(r.Peer.Priority), "peer", r.Peer.Address.String(), "vip", r.Name)
			out.gauge("vip_peer_heard_timestamp_seconds", "Time of the last advert of the other router that was heard last.", unixSeconds(r.Peer.Heard), "peer", r.Peer.Address.String(), "vip", r.Name)
		}
	}
}

func (out metricSink) lease(l vip.Lease, labels []string) {
	out.gauge("vip_lease_held", "1 while the addresses are on the interface by this router.", boolToFloat(l.Held), labels...)
	out.gauge("vip_lease_lifetime_seconds", "Time after which the kernel removes addresses that are not renewed, give or take a second.", float64(l.Lifetime), labels...)
	out.gauge("vip_lease_lateness_max_seconds", "Longest delay of a renewal of the lease.", float64(l.LatenessMax), labels...)
	out.counter("vip_stalls_total", "Times that the process stood still for longer than the lifetime of the lease.", uint64(l.Slept), labels...)
	if !l.Refreshed.IsZero() {
		out.gauge("vip_lease_renewed_timestamp_seconds", "Time of the last renewal of the lease.", unixSeconds(l.Refreshed), labels...)
	}
}
