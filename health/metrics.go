package health

import (
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"holdfast/doctor"
	"holdfast/durations"
	"holdfast/proxy"
	"holdfast/sentinel"
)

const maxConcurrentScrapes = 4

// metricsHandler serves /metrics from a private registry, so that libraries cannot add to it.
func (s *Server) metricsHandler() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collector{s},
	)
	return promhttp.HandlerFor(prometheus.GathererFunc(throttleFunc(registry.Gather)), promhttp.HandlerOpts{
		ErrorHandling:       promhttp.ContinueOnError, // one invalid metric must not hide the others
		MaxRequestsInFlight: maxConcurrentScrapes,
		EnableOpenMetrics:   true,
	})
}

// collector builds all metrics from one snapshot per scrape, so nothing has to be updated between
// scrapes.
type collector struct{ *Server }

// Describe sends no descriptors, because the set of metrics depends on the snapshot.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	out := metricSink(ch)
	out.gauge("build_info", "Version, commit and Go release of this program; always 1.", 1,
		"version", c.build.Version, "commit", c.build.Commit, "go", c.build.Go)
	snap := c.snapshot()
	out.troubles(snap.Troubles())
	out.counter("log_lines_dropped_total", "Log lines that were dropped, because stderr was not read in time.", c.sources.lostLines())
	proxyStats := snap.Proxy
	out.listeners(proxyStats)
	for _, m := range proxyStats.Masters {
		out.commands(withDeprecatedHolds(m))
		out.connections(m)
	}
	sentinelStats := snap.Sentinel
	for _, m := range sentinelStats.Masters {
		out.view(m)
		out.replicas(m)
		out.failovers(m)
		out.evidence(m)
	}
	for _, v := range sentinelStats.Deputies {
		out.state(*v)
	}
	for _, s := range sentinelStats.Sentinels {
		out.sentinel(s)
	}
	for _, c := range sentinelStats.Certificates {
		out.certificate(c.Expires, c.Fault, "key", c.Key)
	}
	relayed := 0
	for _, n := range proxyStats.Via {
		relayed += n
	}
	out.gauge("clients_relayed", "Connected clients whose TLS an older process has.", float64(relayed))
	reload := c.sources.reload()
	if !reload.TookOver.IsZero() {
		out.gauge("reload_timestamp_seconds", "Time when this process took over from the one before.", float64(reload.TookOver.UnixMilli())/1000)
		out.gauge("reload_clients", "Clients that came along from the process before.", float64(reload.Clients))
		out.gauge("reload_longest_wait_seconds", "Longest time that one of these clients was not served.", reload.Longest)
	}
	out.gauge("reload_failed", "1 if the last reload failed and this process serves on.", boolToFloat(snap.ReloadFault != ""))
	out.routers(snap.Routers)
	out.moves(c.sources.moves())
	out.deprecatedMetrics(snap)
}

// troubles exports the number of troubles for each ID, so that each can have its own alert.
func (out metricSink) troubles(troubles []doctor.Trouble) {
	counts := make(map[doctor.ID]int)
	for _, t := range troubles {
		counts[t.ID]++
	}
	for id, severity := range doctor.Kinds() {
		out.gauge("trouble", "Troubles of this kind now; /status has them in words.", float64(counts[id]), "id", string(id), "severity", string(severity))
	}
}

func (out metricSink) moves(m Moves) {
	for fate, n := range map[string]uint64{"gone": m.Gone, "come": m.Come, "ended": m.Ended} {
		out.counter("moved_clients_total", "Clients of virtual addresses that moved: gone to another node, come from one, or ended because they could not move.", n, "fate", fate)
	}
	out.counter("moves_failed_total", "Cancelled moves of virtual addresses to another node, whose clients continued here.", m.Failed)
	out.gauge("move_longest_seconds", "The longest time that clients were between two nodes.", m.Longest)
}

// metricSink receives metrics. Its methods take labels as alternating names and values.
type metricSink chan<- prometheus.Metric

const namespace = "holdfast_"

func (out metricSink) gauge(name, help string, value float64, labels ...string) {
	out.emit(prometheus.GaugeValue, name, help, value, labels)
}

func (out metricSink) counter(name, help string, value uint64, labels ...string) {
	out.emit(prometheus.CounterValue, name, help, float64(value), labels)
}

// counterVec emits one counter for each key of counts, with the key as the value of label.
func (out metricSink) counterVec(name, help, label string, counts map[string]uint64, labels ...string) {
	for reason, n := range counts {
		out.counter(name, help, n, append([]string{label, reason}, labels...)...)
	}
}

func (out metricSink) emit(kind prometheus.ValueType, name, help string, value float64, labels []string) {
	desc, values := newDesc(name, help, labels)
	m, err := prometheus.NewConstMetric(desc, kind, value, values...)
	if err != nil {
		m = prometheus.NewInvalidMetric(desc, err)
	}
	out <- m
}

// histogram emits a distribution of durations.
func (out metricSink) histogram(name, help string, c durations.Counts, labels ...string) {
	desc, values := newDesc(name, help, labels)
	buckets, n := make(map[float64]uint64), uint64(0)
	for i, edge := range durations.Edges {
		n += c.Each[i]
		buckets[edge.Seconds()] = n
	}
	m, err := prometheus.NewConstHistogram(desc, c.Count, c.Seconds, buckets, values...)
	if err != nil {
		m = prometheus.NewInvalidMetric(desc, err)
	}
	out <- m
}

func newDesc(name, help string, labels []string) (desc *prometheus.Desc, values []string) {
	var names []string
	for i := 0; i < len(labels); i += 2 {
		names = append(names, labels[i])
		// Some values come from a Sentinel and may be invalid UTF-8.
		values = append(values, strings.ToValidUTF8(labels[i+1], "?"))
	}
	return prometheus.NewDesc(namespace+name, help, names, nil), values
}

// unixSeconds returns t as a Prometheus timestamp value.
func unixSeconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1e3 }

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func (out metricSink) listeners(t proxy.Stats) {
	out.gauge("draining", "1 while the process drains.", boolToFloat(t.Draining))
	out.gauge("upstreams", "Connections to masters.", float64(t.Upstreams))
	out.gauge("shared_upstreams", "Connections to masters that carry the commands of many clients.", float64(t.Shared))
	out.counter("connections_total", "Client connections accepted.", t.Connections)
	out.counter("connections_turned_away_total", "Client connections closed at once, because limits.max_clients or the limit of open files was reached.", t.TurnedAway)
	for _, b := range t.Bounds {
		out.gauge("bound_used", "How much there is of what is limited: clients, open files, and bytes kept for clients.", float64(b.Used), "bound", b.Name)
		out.gauge("bound_limit", "How much of it there may be.", float64(b.Limit), "bound", b.Name)
	}
	for _, l := range t.Listeners {
		labels := []string{"listener", l.Address, "master", l.Master, "mode", l.Mode}
		out.gauge("clients", "Connected clients.", float64(l.Clients), labels...)
		out.gauge("listener_bound", "1 while the listener accepts clients.", boolToFloat(l.Bound), labels...)
		out.counter("listener_connections_total", "Client connections accepted by the listener.", l.Connections, labels...)
		for kind, n := range map[string]uint64{"read": l.Reads, "write": l.Writes, "blocking": l.Blocking, "other": l.Commands - l.Reads - l.Writes - l.Blocking} {
			out.counter("listener_commands_total", "Commands accepted from clients of the listener: those that only read, that may write, that may wait for data, and others.",
				n, append([]string{"kind", kind}, labels...)...)
		}
		out.counter("listener_received_bytes_total", "Bytes read from clients of the listener.", l.BytesIn, labels...)
		out.counter("listener_sent_bytes_total", "Bytes written to clients of the listener.", l.BytesOut, labels...)
		if l.TLS != nil {
			out.counter("tls_handshakes_failed_total", "Failed TLS handshakes with clients.", l.TLS.Failed, labels...)
			out.certificate(l.TLS.Expires, l.TLS.Fault, labels...)
		}
	}
}

func (out metricSink) certificate(expires time.Time, loadErr string, labels ...string) {
	if !expires.IsZero() {
		out.gauge("tls_certificate_expiry_timestamp_seconds", "Expiry of a certificate: of a listener, or that holdfast presents to nodes or Sentinels.", unixSeconds(expires), labels...)
	}
	out.gauge("tls_certificate_faulty", "1 while a renewed certificate cannot be used and the one before stays in force.", boolToFloat(loadErr != ""), labels...)
}

func (out metricSink) commands(m proxy.MasterStats) {
	labels := []string{"master", m.Name}
	out.counter("commands_total", "Commands accepted from clients; the sum of those answered, refused, cut and in flight.", m.Accepted, labels...)
	out.counter("commands_answered_total", "Commands answered by the master.", m.Answered, labels...)
	out.counterVec("commands_failed_total", "Commands that the master answered with an error, by the first word of it.", "code", m.Failed, labels...)
	out.counterVec("commands_refused_total", "Commands that holdfast answered with an error of its own.", "reason", m.Refused, labels...)
	out.counter("commands_cut_total", "Commands whose client was gone before the reply.", m.Cut, labels...)
	out.gauge("commands_in_flight", "Commands accepted and not answered yet.", float64(m.InFlight), labels...)
	out.counter("commands_resent_total", "Commands sent again, because they were not executed or only read.", m.Resent, labels...)
	out.counter("received_bytes_total", "Bytes read from clients.", m.BytesIn, labels...)
	out.counter("sent_bytes_total", "Bytes written to clients.", m.BytesOut, labels...)
	out.gauge("clients_waiting", "Clients that wait for a connection to the master.", float64(m.Waiting), labels...)
	out.histogram("command_seconds", "Time from the arrival of a command until its reply was sent to the client; one command at a time is timed for each client.", m.Whole, labels...)
	out.histogram("command_node_seconds", "The part of holdfast_command_seconds since the command was sent to the master or a replica.", m.Node, labels...)
	out.histogram("hold_seconds", "Time that clients with something to send waited for the master.", m.Held, labels...)
	out.counter("commands_unconfirmed_total", "Writes executed, but not confirmed by enough replicas in time (listeners[].acknowledge).", m.Unconfirmed, labels...)
	for _, r := range m.Reads {
		labels := []string{"master", m.Name, "replica", r.Address}
		out.counter("replica_reads_total", "Commands answered by the replica (listeners[].reads).", r.Answered, labels...)
		out.counter("replica_reads_too_old_total", "Commands asked of the master because the replica lacked what their client had seen.", r.TooOld, labels...)
	}
	out.counter("unexpected_replies_total", "Replies from the master that belong to no command; must stay 0.", m.Unexpected, labels...)
}

func (out metricSink) connections(m proxy.MasterStats) {
	labels := []string{"master", m.Name}
	out.counterVec("connections_closed_total", "Closed client connections, by reason.", "reason", m.Closed, labels...)
	out.counterVec("session_pins_total", "Times that a client got a connection to the master of its own, by reason.", "reason", m.Pins, labels...)
	for reason, n := range m.Pinned {
		out.gauge("sessions_pinned", "Clients that have a connection to the master of their own, by reason.", float64(n), "reason", reason, "master", m.Name)
	}
	out.counter("upstreams_opened_total", "Connections to the master opened.", m.UpstreamsOpened, labels...)
	out.counter("upstreams_lost_total", "Connections to the master closed by the master.", m.UpstreamsLost, labels...)
	out.counter("attach_failures_total", "Failed attempts to open a connection to the master for clients.", m.AttachFailed, labels...)
	out.counter("role_denied_total", "Connections on which the node denied being a master.", m.RoleDenied, labels...)
}

func (out metricSink) state(v sentinel.View) {
	for state := sentinel.Unknown; state <= sentinel.Doubt; state++ {
		out.gauge("master_state", "1 for the present state of the master.", boolToFloat(state == v.State),
			"state", state.String(), "master", v.Name)
	}
	out.gauge("master_info", "Address of the master; always 1.", 1, "address", v.Master, "master", v.Name)
}

func (out metricSink) view(m sentinel.MasterStats) {
	labels, v := []string{"master", m.View.Name}, m.View
	out.state(v)
	out.gauge("master_epoch", "Epoch of the Sentinel configuration that named the master.", float64(v.Epoch), labels...)
	out.gauge("master_proven", "1 if the master itself has said role:master to holdfast.", boolToFloat(v.Proven), labels...)
	if !v.Since.IsZero() {
		out.gauge("master_state_since_timestamp_seconds", "Time of the last change of the state.", unixSeconds(v.Since), labels...)
	}
	out.counter("master_views_total", "Changes of the state, the epoch or the address of the master.", m.Views, labels...)
	out.gauge("master_replicas", "Replicas known to the Sentinels.", float64(len(m.Replicas)), labels...)
	out.gauge("master_attached_replicas", "Replicas attached to the master, by its own count.", float64(m.AttachedReplicas), labels...)
	out.gauge("master_sentinels_known", "Sentinels that watch the master, answering or not.", float64(m.KnownSentinels), labels...)
	out.gauge("master_sentinels_answering", "Sentinels that watch the master and answer.", float64(m.SightedSentinels), labels...)
	out.gauge("master_sentinels_needed", "Sentinels that have to answer for a failover to be possible.", float64(m.NeededSentinels), labels...)
}

func (out metricSink) failovers(m sentinel.MasterStats) {
	labels := []string{"master", m.View.Name}
	out.counter("failovers_total", "Failovers: times that another node became the master.", m.Moves, labels...)
	out.histogram("failover_seconds", "Time without a served master, of each failover.", m.Moving, labels...)
	out.counter("master_interruptions_total", "Times that the master was not served for a while and then served again.", m.Interruptions, labels...)
	out.counter("master_restarts_total", "Restarts of the master without a failover.", m.Reboots, labels...)
	out.counter("demotions_total", "Old masters that holdfast made replicas (failover.demote_old_master).", m.Demotions, labels...)
	out.counter("demotion_failures_total", "Failed attempts to make an old master a replica.", m.Undemoted, labels...)
	out.counter("lineage_breaks_total", "New masters whose data do not continue those of the master before.", m.Severed, labels...)
	out.counter("failover_lost_bytes_total", "Bytes of the replication stream that old masters had written and new masters did not have; a lower bound.", m.LostBytes, labels...)
	out.counter("master_data_losses_total", "Restarts of the master with an older or empty data set.", m.Losses, labels...)
	if len(m.Failovers) == 0 {
		return
	}
	last := m.Failovers[len(m.Failovers)-1]
	out.gauge("last_failover_timestamp_seconds", "Beginning of the last failover or interruption.", unixSeconds(last.Began), labels...)
	for _, step := range failoverSteps(last) {
		out.gauge("last_failover_step_seconds", "Time from the beginning of the last failover or interruption to each of its steps.", step.After,
			"step", step.What, "master", m.View.Name)
	}
}

func (out metricSink) evidence(m sentinel.MasterStats) {
	labels := []string{"master", m.View.Name}
	out.counter("view_late_total", "Times that commands went on although what a Sentinel had said was not taken in within 250 ms, because holdfast had no CPU.", m.Unheard, labels...)
	out.counter("evidence_probes_total", "Role probes made because a client connection gave evidence against the master.", m.Doubts, labels...)
	out.counterVec("probes_total", "Role probes of the master, by outcome.", "outcome", m.Probes, labels...)
	out.counterVec("master_events_total", "Events about the master received from all Sentinels, by name.", "event", m.Events, labels...)
	out.counterVec("master_reports_disbelieved_total", "Reports of Sentinels about the master that were not believed, by reason.", "reason", m.Disbelieved, labels...)
}

func (out metricSink) sentinel(s sentinel.SentinelStats) {
	labels := []string{"sentinel", s.Address}
	out.gauge("sentinel_up", "1 if the Sentinel answered the last poll.", boolToFloat(s.Connected), labels...)
	out.gauge("sentinel_subscribed", "1 while events of the Sentinel arrive.", boolToFloat(s.Subscribed), labels...)
	out.gauge("sentinel_tilt", "1 while the Sentinel is in TILT mode and does not act.", boolToFloat(s.Tilt), labels...)
	out.counter("sentinel_polls_total", "Polls answered by the Sentinel.", s.Polls, labels...)
	out.counter("sentinel_errors_total", "Failed polls and subscriptions of the Sentinel.", s.ErrorCount, labels...)
	out.counter("sentinel_events_total", "Events received from the Sentinel.", s.Events, labels...)
	if !s.LastHeard.IsZero() {
		out.gauge("sentinel_last_heard_timestamp_seconds", "Time of the last answer or event of the Sentinel.", unixSeconds(s.LastHeard), labels...)
	}
	for _, r := range s.Masters {
		out.gauge("sentinel_knows_master", "1 if the Sentinel knows a master of this name.", boolToFloat(r.Known), "sentinel", s.Address, "master", r.Name)
		if r.Known {
			out.gauge("sentinel_master_epoch", "Epoch of the configuration that the Sentinel has, with the address that it names.", float64(r.Epoch),
				"sentinel", s.Address, "master", r.Name, "address", r.Address)
		}
	}
}
