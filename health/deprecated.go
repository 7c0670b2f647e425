//lint:file-ignore SA1019 This file keeps the deprecated fields of other packages working.

package health

import (
	"context"
	"os"

	"holdfast/doctor"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// Totals are statistics summed over all listeners and masters.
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

// Says is a Sentinel's latest report about a master.
//
// Deprecated: use [sentinel.Report].
type Says = sentinel.Report

// deprecatedMetrics also exports the renamed metrics under their old names.
func (out metricSink) deprecatedMetrics(snap doctor.Snapshot) {
	deprecatedHelp := func(name string) string { return "Deprecated: use " + namespace + name + "." }
	for _, l := range snap.Proxy.Listeners {
		if l.TLS != nil && !l.TLS.Expires.IsZero() {
			out.gauge("tls_certificate_expiry_seconds", deprecatedHelp("tls_certificate_expiry_timestamp_seconds"), unixSeconds(l.TLS.Expires),
				"listener", l.Address, "master", l.Master, "mode", l.Mode)
		}
	}
	for _, m := range snap.Sentinel.Masters {
		labels := []string{"master", m.View.Name}
		out.counter("interruptions_total", deprecatedHelp("master_interruptions_total"), m.Interruptions, labels...)
		out.counter("old_masters_demoted_total", deprecatedHelp("demotions_total"), m.Demotions, labels...)
		out.counter("old_masters_undemoted_total", deprecatedHelp("demotion_failures_total"), m.Undemoted, labels...)
		out.counter("doubts_total", deprecatedHelp("evidence_probes_total"), m.Doubts, labels...)
		out.counterVec("sentinel_events_by_kind_total", deprecatedHelp("master_events_total"), "event", m.Events, labels...)
		out.counterVec("sentinel_reports_disbelieved_total", deprecatedHelp("master_reports_disbelieved_total"), "reason", m.Disbelieved, labels...)
	}
	for _, r := range snap.Routers {
		out.counter("vip_lease_slept_total", deprecatedHelp("vip_stalls_total"), uint64(r.Lease.Slept), "vip", r.Name)
	}
}

// isLegacy reports whether st comes from release 18176ed. That release reports no process ID,
// latency, replica lag or replica priority, so their zero values must not be shown.
func (st *Status) isLegacy() bool { return st.PID == 0 }

// withDeprecatedHolds returns m with both the current and the deprecated hold counters set, because
// Sources.Proxy may set only one of them.
func withDeprecatedHolds(m proxy.MasterStats) proxy.MasterStats {
	if m.Held.Count == 0 {
		m.Held.Count, m.Held.Seconds = m.Holds, m.HeldSeconds
	}
	m.Holds, m.HeldSeconds = m.Held.Count, m.Held.Seconds
	return m
}

// withDeprecatedFit returns f with the deprecated Fit field set. A node is fit if it can serve, or
// if it was fit and its clients are still being held. A zero Proved means that no listener uses the
// virtual addresses.
func withDeprecatedFit(f, prev vip.Fitness) vip.Fitness {
	f.Fit = f.Standing == vip.Able && !f.Proved.IsZero() || f.Waits && prev.Fit
	return f
}

// Deprecated: use [Status.Summary].
func (st *Status) Verdict() string { return st.Summary() }

// Deprecated: use [Sources].
type Below = Sources

// Deprecated: use [Server.ListenerFile].
func (s *Server) Listening() *os.File { return s.ListenerFile() }

// Deprecated: use [Plot].
type Line = Plot

// Deprecated: use [Status.CSSClass].
func (st *Status) Mood() string { return st.CSSClass() }

// Deprecated: use [Master.CSSClass].
func (m Master) Mood() string { return m.CSSClass() }

// Deprecated: use [ClientGroup].
type Kind = ClientGroup

// Deprecated: use [Master.ClientGroups].
func (m Master) Kinds() []ClientGroup { return m.ClientGroups() }

// Deprecated: use [BarSegment].
type Part = BarSegment

// Deprecated: use [Server.LogTroubles].
func (s *Server) Attend(ctx context.Context) { s.LogTroubles(ctx) }

// Deprecated: use [SentinelCounts].
type Sight = SentinelCounts

// Deprecated: use [Failover.Timeline].
func (f Failover) Story() string { return f.Timeline() }
