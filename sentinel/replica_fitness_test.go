package sentinel

import (
	"strings"
	"testing"

	"holdfast/internal/nodeinfo"
	"holdfast/sentinel/internal/machine"
)

// The cases use the INFO fields that Redis 7.0, 8.0, 8.8 and Valkey 9 report in each state.
func TestReplicaFitnessIsDerivedFromInfo(t *testing.T) {
	const old, ours, other = "a", "b", "c"
	id := func(digit string) string { return strings.Repeat(digit, 40) }
	known, unknown := &Tracker{}, &Tracker{}
	known.snapshot.Store(&machine.Snapshot{Streams: machine.StreamHistory{IDs: []uint64{nodeinfo.StreamID(id(old)), nodeinfo.StreamID(id(ours))}}})
	unknown.snapshot.Store(new(machine.Snapshot))
	for _, c := range []struct {
		state                                 string
		link, since, offset, id, id2, loading string
		fit, fitWithoutIDs                    bool
	}{
		{"linked", "up", "", "0", ours, "0", "0", true, true},
		{"link lost", "down", "3", "0", ours, "0", "0", true, true},
		{"still with the previous master", "up", "", "50", old, "0", "0", true, true},
		{"already with the next master", "up", "", "50", other, ours, "0", true, true},
		{"restarted from its RDB file, or demoted", "down", "-1", "50", ours, "0", "0", true, true},
		{"restarted empty, or from its AOF", "down", "-1", "1", other, "0", "0", false, false},
		{"restarted empty as a master, and demoted", "down", "-1", "0", other, "0", "0", false, false},
		{"loading", "down", "3", "50", ours, "0", "1", false, false},
		{"flushed by a failed full resynchronization", "down", "3", "1", ours, "0", "0", false, false},
		{"with another master", "up", "", "50", other, "0", "0", false, true},
	} {
		d := nodeinfo.Parse(map[string]string{"role": "slave", "master_link_status": c.link, "master_link_down_since_seconds": c.since,
			"slave_repl_offset": c.offset, "master_replid": id(c.id), "master_replid2": id(c.id2), "loading": c.loading})
		if err := known.checkDataset(d); (err == nil) != c.fit {
			t.Errorf("%s: %v", c.state, err)
		}
		if err := unknown.checkDataset(d); (err == nil) != c.fitWithoutIDs {
			t.Errorf("%s, while the master's ids are unknown: %v", c.state, err)
		}
	}
}

// A refused login hides the run id, which must not be mistaken for a restart.
func TestRefusedLoginKeepsTheReplica(t *testing.T) {
	v, master := &View{RunID: "a"}, &View{State: Serving}
	if !new(ReplicaSelector).keepsView(v, machine.Probe{Status: machine.StatusAuthRequired}, true, master) {
		t.Error("keepsView = false after a refused login, want true")
	}
	if new(ReplicaSelector).keepsView(v, machine.Probe{Status: machine.StatusReplica, Info: nodeinfo.Info{RunID: "b"}}, true, master) {
		t.Error("keepsView = true after a restart, want false")
	}
}
