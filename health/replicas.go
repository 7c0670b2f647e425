package health

import (
	"cmp"

	"holdfast/doctor"
	"holdfast/internal/replicalimit"
	"holdfast/sentinel"
)

// replicaState describes the state of a replica.
func replicaState(r sentinel.Replica) string {
	if isStateUnknown(r) {
		return "link unknown"
	}
	if r.Older {
		return cmp.Or(doctor.ReplicaProblem(r), "linked, but older than the master")
	}
	return cmp.Or(doctor.ReplicaProblem(r), "linked")
}

// isStateUnknown reports whether the replica's link is unknown and the Sentinels report no problem
// with it.
func isStateUnknown(r sentinel.Replica) bool {
	r.LinkUp = true
	return r.LinkUnknown && doctor.ReplicaProblem(r) == ""
}

// replicaClass returns the CSS class for a replica's state: "good", "bad" or "unknown".
func replicaClass(r sentinel.Replica) string {
	switch {
	case isStateUnknown(r):
		return "unknown"
	case doctor.ReplicaProblem(r) != "":
		return "bad"
	}
	return "good"
}

// formatReplicaCount formats the number of replicas, without hidden ones.
func (m Master) formatReplicaCount() string {
	if m.Stale.List {
		return "unknown"
	}
	return formatCount(uint64(len(m.Replicas)))
}

// staleReplicasNote explains what is not known about the replicas, or returns "".
func (m Master) staleReplicasNote() string {
	switch {
	case m.Address == "":
		return ""
	case m.Stale.List && !m.Stale.Attached:
		return "No Sentinel reports the replicas now, so this list is the last one known. The master reports " + formatCountOf(m.Attached, "connected replica") + "."
	case m.Stale.List:
		return "Neither a Sentinel nor the master reports the replicas now, so this list is the last one known."
	case m.Stale.Links && len(m.Replicas) > 0:
		return "Links and lag are unknown until a master reports them."
	}
	return ""
}

// formatLag formats a replica's replication lag.
func formatLag(r sentinel.Replica) string {
	if r.Lag < 0 {
		return "-"
	}
	if r.Behind > 2 { // replicas report their offset only once a second, so a smaller delay means nothing
		return formatBytes(uint64(r.Lag)) + ", " + formatSeconds(r.Behind)
	}
	return formatBytes(uint64(r.Lag))
}

func formatPriority(r sentinel.Replica) string {
	if r.Priority == 0 {
		return "never promoted"
	}
	return formatCount(uint64(max(r.Priority, 0)))
}

// formatReads formats the number of client commands that a replica has served.
func (m Master) formatReads(r sentinel.Replica) string {
	for _, reads := range m.Traffic.Reads {
		if reads.Address == r.Address {
			return formatCount(reads.Answered)
		}
	}
	return "-"
}

// formatReadCount is like formatReads, but includes the noun. It returns "" if the replica is not
// used for reads.
func (m Master) formatReadCount(r sentinel.Replica) string {
	for _, reads := range m.Traffic.Reads {
		if reads.Address == r.Address {
			return formatCountOf(reads.Answered, "read")
		}
	}
	return ""
}

// writeReplicas lists the replicas of all masters.
func (st *Status) writeReplicas(printf func(string, ...any)) {
	printf("\nreplica\tmaster\tstate\tlag\tpriority\treads")
	for _, m := range st.Masters {
		replicas := m.Replicas
		if m.State == sentinel.Doubt.String() && m.LastReply.IsZero() { // earlier releases report the last links that they saw
			replicas = sentinel.Stale{Links: true}.Mask(replicas)
		}
		for _, r := range replicas {
			lag, priority := formatLag(r), formatPriority(r)
			if m.Stale.List {
				priority = "-"
			}
			if st.isLegacy() {
				lag, priority = "-", "-"
			}
			printf("%s\t%s\t%s\t%s\t%s\t%s", r.Address, m.Name, replicaState(r), lag, priority, m.formatReads(r))
		}
	}
	for _, m := range st.Masters {
		if note := m.staleReplicasNote(); note != "" {
			printf("  %s: %s", m.Name, note)
		}
	}
}

func (out metricSink) replicas(m sentinel.MasterStats) {
	for _, r := range replicalimit.First(m.Replicas) {
		labels := []string{"master", m.View.Name, "replica", r.Address}
		out.gauge("replica_linked", "1 if the replica's replication link to its master is known to be up.", boolToFloat(r.LinkUp), labels...)
		out.gauge("replica_link_unknown", "1 if nothing current is known about the replica's link, for example because the master does not reply.", boolToFloat(r.LinkUnknown), labels...)
		if !m.Stale.List {
			out.gauge("replica_priority", "The replica's replica-priority. The lowest value is promoted first; 0 is never promoted. Absent while no Sentinel reports it.", float64(r.Priority), labels...)
		}
		out.gauge("replica_offset_bytes", "Last known replication offset that the replica has applied, in bytes.", float64(r.Offset), labels...)
		if r.Lag >= 0 {
			out.gauge("replica_lag_bytes", "Bytes of the replication stream by which the replica is behind its master. Absent while unknown.", float64(r.Lag), labels...)
			out.gauge("replica_lag_seconds", "Seconds since the replica was last caught up with its master. Replicas report their offset once a second. Absent while unknown.", r.Behind, labels...)
		}
	}
}
