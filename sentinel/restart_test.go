package sentinel

import (
	"testing"
	"time"

	"holdfast/config"
)

func TestMasterIsRefusedIfRestartLostData(t *testing.T) {
	now := time.Unix(1e9, 0)
	snapshot := func(until int64) replHistory {
		return replHistory{id: "new", prevID: "old", prevOffset: until, usesSnapshots: true}
	}
	emptyStart, appendOnly := replHistory{id: "new", usesSnapshots: true}, replHistory{id: "new"}
	replica := func(resyncDenied bool, h replHistory, offset, keys int64) restartInfo {
		return restartInfo{[]replicaData{{announced: "r", history: h, offset: offset, keys: keys}}, resyncDenied}
	}
	old, copied := replHistory{id: "old"}, replHistory{id: "new"}
	restartedReplica := replica(true, copied, 100, 10)
	restartedReplica.replicas[0].startedAt = now.Add(time.Second)

	// The last probe found offset 100.
	for name, c := range map[string]struct {
		keysBefore, keys int64
		history          replHistory
		restart          restartInfo
		refused          bool
	}{
		"clean":                             {10, 10, snapshot(150), replica(false, old, 150, 10), false},
		"clean, replica continues":          {10, 10, snapshot(150), replica(true, snapshot(150), 170, 10), false},
		"clean, replica behind":             {10, 10, snapshot(150), replica(true, old, 120, 10), false},
		"clean, replica restarted":          {10, 10, snapshot(150), restartedReplica, false},
		"clean, replica unreachable":        {10, 10, snapshot(150), replica(false, replHistory{}, 0, -1), false},
		"clean, keys deleted":               {10, 0, snapshot(150), restartInfo{}, false},
		"append-only":                       {10, 10, appendOnly, replica(true, copied, 0, 10), false},
		"append-only, keys deleted":         {10, 0, appendOnly, replica(true, old, 150, 0), false},
		"always empty":                      {0, 0, emptyStart, replica(true, old, 150, 0), false},
		"older than the probe":              {10, 10, snapshot(99), restartInfo{}, true},
		"older than the replica":            {10, 10, snapshot(150), replica(false, old, 151, 10), true},
		"replica has copied the stale data": {10, 10, snapshot(150), replica(true, copied, 150, 10), true},
		"unreachable replica is denied":     {10, 10, snapshot(150), replica(true, replHistory{}, 0, -1), true},
		"snapshot without an id":            {10, 10, emptyStart, restartInfo{}, true},
		"empty, written since":              {0, 0, emptyStart, replica(false, old, 150, 1), true},
		"empty, replica emptied too":        {0, 0, emptyStart, replica(true, copied, 0, 0), true},
	} {
		t.Run(name, func(t *testing.T) {
			m := newStateMachine("mymaster", options{lineage: config.LineageRequire}, now)
			m.checkLineage(probeResult{addr: "a", startedAt: now, runID: "1", offset: 100, keys: c.keysBefore,
				history: replHistory{id: "old", hasBacklog: true}, replicas: []connectedReplica{{addr: "r", state: "online"}}})
			p := probeResult{addr: "a", runID: "2", keys: c.keys, history: c.history, restart: c.restart}
			if m.checkLineage(p); m.lineage.Refused != c.refused {
				t.Fatalf("Refused = %v, want the opposite; log: %v", m.lineage.Refused, m.logQueue)
			}
			p.runID, p.restart = "3", restartInfo{}
			if m.checkLineage(p); c.refused && !m.lineage.Refused {
				t.Error("the refused data was accepted after another restart")
			}
		})
	}
}

func TestRestartAtAnotherAddressIsNotAFailover(t *testing.T) {
	m := newStateMachine("mymaster", options{lineage: config.LineageRequire}, time.Now())
	for _, p := range []probeResult{
		{addr: "192.0.2.1:6379", runID: "1", offset: 100, history: replHistory{id: "old"}},
		{addr: "192.0.2.2:6379", runID: "2", offset: 50, history: replHistory{id: "new", prevID: "old", prevOffset: 50}},
	} {
		m.addr, m.sentinels["s"] = p.addr, &sentinelState{report: report{addr: p.addr, announced: "redis-0:6379"}}
		m.checkLineage(p)
	}
	if !m.lineage.Refused {
		t.Errorf("the restart was mistaken for a failover: %v", m.logQueue)
	}
}

func TestRestartedMasterIsHeldWhileReplicaMayHaveMoreData(t *testing.T) {
	oldData, copied := replicaData{addr: "r", history: replHistory{id: "old"}, offset: 150, keys: 10}, replicaData{addr: "r", history: replHistory{id: "new"}}
	for name, c := range map[string]struct {
		replica replicaData
		flags   string
		held    bool
	}{
		"has the data":       {oldData, "slave", true},
		"is loading":         {replicaData{addr: "r", history: replHistory{id: "other"}, keys: -1}, "slave", true},
		"does not reply":     {replicaData{addr: "r", keys: -1}, "slave", true},
		"is down":            {replicaData{addr: "r", keys: -1}, "s_down,slave", false},
		"has copied already": {copied, "slave", false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newStateMachine("mymaster", options{requestFailover: true}, time.Unix(1e9, 0))
			m.addr = "a"
			m.sentinels["s"] = &sentinelState{report: report{via: "s", addr: "a", replicas: []Replica{{Address: "r", Flags: c.flags}}}}
			m.checkLineage(probeResult{addr: "a", runID: "1", offset: 100, keys: 10, history: replHistory{id: "old"}})
			restarted := probeResult{addr: "a", runID: "2", history: replHistory{id: "new", usesSnapshots: true}, restart: restartInfo{replicas: []replicaData{c.replica}}}
			m.checkLineage(restarted)
			if held := m.lineageRefusal() != ""; held != c.held || held == (m.lineage.Losses == 1) {
				t.Errorf("refusal %q and %d losses, want held = %v", m.lineageRefusal(), m.lineage.Losses, c.held)
			}
			if restarted.replicas = []connectedReplica{{state: "online"}}; c.replica.keys >= 0 { // an unreadable replica stays unreadable
				restarted.restart.replicas = []replicaData{copied}
			}
			m.checkLineage(restarted)
			if m.lineageRefusal() != "" || m.lineage.Losses != 1 {
				t.Errorf("after the copy: refusal %q and %d losses, want a served master and one loss", m.lineageRefusal(), m.lineage.Losses)
			}
		})
	}
}

// An append-only file gives the restarted master a replication id that the promoted replica never had.
func TestRestartDuringFailoverDoesNotBreakLineage(t *testing.T) {
	m := newStateMachine("mymaster", options{requestFailover: true, lineage: config.LineageRequire}, time.Unix(1e9, 0))
	m.checkLineage(probeResult{addr: "a", runID: "1", offset: 100, keys: 10, history: replHistory{id: "old"}})
	m.fences["leader"] = &fence{candidate: "b"}
	m.checkLineage(probeResult{addr: "a", runID: "2", keys: 10, history: replHistory{id: "restarted"}})
	m.checkLineage(probeResult{addr: "b", runID: "3", offset: 100, keys: 10, history: replHistory{id: "new", prevID: "old", prevOffset: 100}})
	if m.lineage.Broken != "" {
		t.Error(m.lineage.Broken)
	}
}

func TestDeadReplicaIsNotQueriedBeforePause(t *testing.T) {
	m := newStateMachine("mymaster", options{requestFailover: true}, time.Unix(1e9, 0))
	m.addr, m.lineage.Last = "a", dataSample{Address: "a", RunID: "1"}
	m.sentinels["s"] = &sentinelState{report: report{via: "s", addr: "a", replicas: []Replica{{Address: "dead", Flags: "s_down,slave"}, {Address: "up", Flags: "slave"}}}}
	if got := m.restartBaseline("a").replicas; len(got) != 1 || got[0].Address != "up" {
		t.Errorf("replicas to query = %+v, want only the one that is up", got)
	}
}
