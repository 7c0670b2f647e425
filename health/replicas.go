package health

import (
	"cmp"

	"holdfast/doctor"
	"holdfast/sentinel"
)

// mostReplicas is how many replicas of a master are shown, because a Sentinel can claim any
// number.
const mostReplicas = 100

func firstReplicas(all []sentinel.Replica) []sentinel.Replica {
	return all[:min(len(all), mostReplicas)]
}

// replicaState describes the state of a replica.
func replicaState(r sentinel.Replica) string { return cmp.Or(doctor.Apart(r), "linked") }

// behind returns how many bytes a replica lacks.
func behind(r sentinel.Replica) string {
	if r.Lag < 0 {
		return "-"
	}
	if r.Behind > 2 { // else it is as late as replicas tell
		return bytes(uint64(r.Lag)) + ", " + span(r.Behind)
	}
	return bytes(uint64(r.Lag))
}

// promotion describes a replica's priority.
func promotion(r sentinel.Replica) string {
	if r.Priority == 0 {
		return "never promoted"
	}
	return many(uint64(max(r.Priority, 0)))
}

// readsAt returns how many commands of clients a replica has answered.
func (m Master) readsAt(r sentinel.Replica) string {
	for _, at := range m.Traffic.Reads {
		if at.Address == r.Address {
			return many(at.Answered)
		}
	}
	return "-"
}

// writeReplicas lists the replicas of all masters.
func (st *Status) writeReplicas(say func(string, ...any)) {
	say("\nreplica\tof\tstate\tbehind\tpriority\treads")
	for _, m := range st.Masters {
		for _, r := range m.Replicas {
			lag, priority := behind(r), promotion(r)
			if st.legacy() {
				lag, priority = "-", "-"
			}
			say("%s\t%s\t%s\t%s\t%s\t%s", r.Address, m.Name, replicaState(r), lag, priority, m.readsAt(r))
		}
	}
}

func (out sink) replicas(m sentinel.MasterStats) {
	for _, r := range firstReplicas(m.Replicas) {
		who := []string{"master", m.View.Name, "replica", r.Address}
		out.gauge("replica_linked", "1 while the replica is linked to its master.", bit(r.LinkUp), who...)
		out.gauge("replica_priority", "Priority of the replica; the lowest is promoted first, and 0 never.", float64(r.Priority), who...)
		out.gauge("replica_offset_bytes", "Replication offset that the replica has applied.", float64(r.Offset), who...)
		if r.Lag >= 0 {
			out.gauge("replica_lag_bytes", "Bytes of the replication stream that the replica lacks.", float64(r.Lag), who...)
			out.gauge("replica_lag_seconds", "Time since the replica last had all of them, as it tells its master once a second.", r.Behind, who...)
		}
	}
}
