package health

import (
	"cmp"

	"holdfast/doctor"
	"holdfast/sentinel"
)

// maxReplicas limits the replicas shown per master, because a Sentinel can report any number.
const maxReplicas = 100

func truncateReplicas(replicas []sentinel.Replica) []sentinel.Replica {
	return replicas[:min(len(replicas), maxReplicas)]
}

// replicaState describes the state of a replica.
func replicaState(r sentinel.Replica) string { return cmp.Or(doctor.ReplicaProblem(r), "linked") }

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
			return plural(reads.Answered, "read")
		}
	}
	return ""
}

// writeReplicas lists the replicas of all masters.
func (st *Status) writeReplicas(printf func(string, ...any)) {
	printf("\nreplica\tmaster\tstate\tlag\tpriority\treads")
	for _, m := range st.Masters {
		for _, r := range m.Replicas {
			lag, priority := formatLag(r), formatPriority(r)
			if st.isLegacy() {
				lag, priority = "-", "-"
			}
			printf("%s\t%s\t%s\t%s\t%s\t%s", r.Address, m.Name, replicaState(r), lag, priority, m.formatReads(r))
		}
	}
}

func (out metricSink) replicas(m sentinel.MasterStats) {
	for _, r := range truncateReplicas(m.Replicas) {
		labels := []string{"master", m.View.Name, "replica", r.Address}
		out.gauge("replica_linked", "1 if the replica's replication link to its master is up.", boolToFloat(r.LinkUp), labels...)
		out.gauge("replica_priority", "The replica's replica-priority. The lowest value is promoted first; 0 is never promoted.", float64(r.Priority), labels...)
		out.gauge("replica_offset_bytes", "Replication offset that the replica has applied, in bytes.", float64(r.Offset), labels...)
		if r.Lag >= 0 {
			out.gauge("replica_lag_bytes", "Bytes of the replication stream by which the replica is behind its master.", float64(r.Lag), labels...)
			out.gauge("replica_lag_seconds", "Seconds since the replica was last caught up with its master. Replicas report their offset once a second.", r.Behind, labels...)
		}
	}
}
