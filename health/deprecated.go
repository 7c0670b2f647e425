//lint:file-ignore SA1019 This file keeps the deprecated fields of other packages working.

package health

import (
	"holdfast/doctor"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// Totals are figures about all listeners and masters together.
//
// Deprecated: use [proxy.Totals].
type Totals = proxy.Totals

// Replica is a replica of a master.
//
// Deprecated: use [sentinel.Replica].
type Replica = sentinel.Replica

// Sentinel describes one Sentinel.
//
// Deprecated: use [sentinel.SentinelStats].
type Sentinel = sentinel.SentinelStats

// Says is what a Sentinel last said about a master.
//
// Deprecated: use [sentinel.Report].
type Says = sentinel.Report

// deprecated adds the metrics that have been renamed under their former names.
func (out sink) deprecated(seen doctor.Snapshot) {
	use := func(name string) string { return "Deprecated: use " + namespace + name + "." }
	for _, l := range seen.Proxy.Listeners {
		if l.TLS != nil && !l.TLS.Expires.IsZero() {
			out.gauge("tls_certificate_expiry_seconds", use("tls_certificate_expiry_timestamp_seconds"), stamp(l.TLS.Expires),
				"listener", l.Address, "master", l.Master, "mode", l.Mode)
		}
	}
	for _, m := range seen.Sentinel.Masters {
		name := []string{"master", m.View.Name}
		out.counter("interruptions_total", use("master_interruptions_total"), m.Interruptions, name...)
		out.counter("old_masters_demoted_total", use("demotions_total"), m.Demotions, name...)
		out.counter("old_masters_undemoted_total", use("demotion_failures_total"), m.Undemoted, name...)
		out.counter("doubts_total", use("evidence_probes_total"), m.Doubts, name...)
		out.reasons("sentinel_events_by_kind_total", use("master_events_total"), "event", m.Events, name...)
		out.reasons("sentinel_reports_disbelieved_total", use("master_reports_disbelieved_total"), "reason", m.Disbelieved, name...)
	}
	for _, r := range seen.Routers {
		out.counter("vip_lease_slept_total", use("vip_stalls_total"), uint64(r.Lease.Slept), "vip", r.Name)
	}
}

// legacy reports whether st is from release 18176ed. That has no process id, no latency, and no
// lag or priority of replicas, so their zeros must not be shown.
func (st *Status) legacy() bool { return st.PID == 0 }

// withHolds returns m with its waits in both forms, because Below.Proxy may set only one.
func withHolds(m proxy.MasterStats) proxy.MasterStats {
	if m.Held.Count == 0 {
		m.Held.Count, m.Held.Seconds = m.Holds, m.HeldSeconds
	}
	m.Holds, m.HeldSeconds = m.Held.Count, m.Held.Seconds
	return m
}

// withFit returns f with Fit set: the node is able to serve, or it was and its clients still wait
// for a master. Without Proved no listener has the addresses.
func withFit(f, before vip.Fitness) vip.Fitness {
	f.Fit = f.Standing == vip.Able && !f.Proved.IsZero() || f.Waits && before.Fit
	return f
}
