package machine

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
)

func TestMasterIsRefusedIfRestartLostData(t *testing.T) {
	now := time.Unix(1e9, 0)
	snapshot := func(until int64) nodeinfo.History {
		return nodeinfo.History{ID: "new", PrevID: "old", PrevOffset: until, UsesSnapshots: true}
	}
	emptyStart, appendOnly := nodeinfo.History{ID: "new", UsesSnapshots: true}, nodeinfo.History{ID: "new"}
	replica := func(resyncDenied bool, h nodeinfo.History, offset, keys int64) RestartInfo {
		s := RestartInfo{Replicas: []Probe{{Announced: "r", Info: nodeinfo.Info{History: h, Offset: offset, Keys: keys}}}}
		if resyncDenied {
			s.Master.DeniedSyncs = 1
		}
		return s
	}
	old, copied := nodeinfo.History{ID: "old"}, nodeinfo.History{ID: "new"}
	restartedReplica := replica(true, copied, 100, 10)
	restartedReplica.Replicas[0].StartedAt, restartedReplica.Replicas[0].Uptime = now.Add(2*time.Second), time.Second

	// The last probe found offset 100.
	for name, c := range map[string]struct {
		keysBefore, keys int64
		history          nodeinfo.History
		restart          RestartInfo
		refused          bool
	}{
		"clean":                             {10, 10, snapshot(150), replica(false, old, 150, 10), false},
		"clean, replica continues":          {10, 10, snapshot(150), replica(true, snapshot(150), 170, 10), false},
		"clean, replica behind":             {10, 10, snapshot(150), replica(true, old, 120, 10), false},
		"clean, replica restarted":          {10, 10, snapshot(150), restartedReplica, false},
		"clean, replica unreachable":        {10, 10, snapshot(150), replica(false, nodeinfo.History{}, 0, -1), false},
		"clean, keys deleted":               {10, 0, snapshot(150), RestartInfo{}, false},
		"append-only":                       {10, 10, appendOnly, replica(true, copied, 0, 10), false},
		"append-only, keys deleted":         {10, 0, appendOnly, replica(true, old, 150, 0), false},
		"always empty":                      {0, 0, emptyStart, replica(true, old, 150, 0), false},
		"older than the probe":              {10, 10, snapshot(99), RestartInfo{}, true},
		"older than the replica":            {10, 10, snapshot(150), replica(false, old, 151, 10), true},
		"replica has copied the stale data": {10, 10, snapshot(150), replica(true, copied, 150, 10), true},
		"unreachable replica is denied":     {10, 10, snapshot(150), replica(true, nodeinfo.History{}, 0, -1), true},
		"snapshot without an id":            {10, 10, emptyStart, RestartInfo{}, true},
		"empty, written since":              {0, 0, emptyStart, replica(false, old, 150, 1), true},
		"empty, replica emptied too":        {0, 0, emptyStart, replica(true, copied, 0, 0), true},
	} {
		t.Run(name, func(t *testing.T) {
			m := New("mymaster", Options{Lineage: config.LineageRequire}, now)
			m.checkLineage(Probe{Addr: "a", StartedAt: now, replicas: []connectedReplica{{Link: nodeinfo.Link{Name: "r", State: "online"}}}, Info: nodeinfo.Info{RunID: "1", Offset: 100, Keys: c.keysBefore,
				History: nodeinfo.History{ID: "old", HasBacklog: true}}})
			p := Probe{Addr: "a", Restart: c.restart, Info: nodeinfo.Info{RunID: "2", Keys: c.keys, History: c.history}}
			if m.checkLineage(p); m.lineage.Refused != c.refused {
				t.Fatalf("Refused = %v, want the opposite; log: %v", m.lineage.Refused, m.logQueue)
			}
			p.RunID, p.Restart = "3", RestartInfo{}
			if m.checkLineage(p); c.refused && !m.lineage.Refused {
				t.Error("the refused data was accepted after another restart")
			}
		})
	}
}

func TestRestartAtAnotherAddressIsNotAFailover(t *testing.T) {
	m := New("mymaster", Options{Lineage: config.LineageRequire}, time.Now())
	for _, p := range []Probe{
		{Addr: "192.0.2.1:6379", Info: nodeinfo.Info{RunID: "1", Offset: 100, History: nodeinfo.History{ID: "old"}}},
		{Addr: "192.0.2.2:6379", Info: nodeinfo.Info{RunID: "2", Offset: 50, History: nodeinfo.History{ID: "new", PrevID: "old", PrevOffset: 50}}},
	} {
		m.addr, m.sentinels["s"] = p.Addr, &sentinelState{report: Report{Addr: p.Addr, Announced: "redis-0:6379"}}
		m.checkLineage(p)
	}
	if !m.lineage.Refused {
		t.Errorf("the restart was mistaken for a failover: %v", m.logQueue)
	}
}

func TestRestartedMasterIsHeldWhileReplicaMayHaveMoreData(t *testing.T) {
	oldData, copied := Probe{Addr: "r", Info: nodeinfo.Info{History: nodeinfo.History{ID: "old"}, Offset: 150, Keys: 10}}, Probe{Addr: "r", Info: nodeinfo.Info{History: nodeinfo.History{ID: "new"}}}
	for name, c := range map[string]struct {
		replica Probe
		flags   string
		held    bool
	}{
		"has the data":       {oldData, "slave", true},
		"is loading":         {Probe{Addr: "r", Info: nodeinfo.Info{History: nodeinfo.History{ID: "other"}, Keys: -1}}, "slave", true},
		"does not reply":     {Probe{Addr: "r", Info: nodeinfo.Info{Keys: -1}}, "slave", true},
		"is down":            {Probe{Addr: "r", Info: nodeinfo.Info{Keys: -1}}, "s_down,slave", false},
		"has copied already": {copied, "slave", false},
	} {
		t.Run(name, func(t *testing.T) {
			m := New("mymaster", Options{RequestFailover: true}, time.Unix(1e9, 0))
			m.addr = "a"
			m.sentinels["s"] = &sentinelState{report: Report{Via: "s", Addr: "a", Replicas: []Replica{{Address: "r", Flags: c.flags}}}}
			m.updateNodes()
			m.checkLineage(Probe{Addr: "a", Info: nodeinfo.Info{RunID: "1", Offset: 100, Keys: 10, History: nodeinfo.History{ID: "old"}}})
			restarted := Probe{Addr: "a", Restart: RestartInfo{Replicas: []Probe{c.replica}}, Info: nodeinfo.Info{RunID: "2", History: nodeinfo.History{ID: "new", UsesSnapshots: true}}}
			m.checkLineage(restarted)
			if held := m.lineageRefusal() != ""; held != c.held || held == (m.lineage.Losses == 1) {
				t.Errorf("refusal %q and %d losses, want held = %v", m.lineageRefusal(), m.lineage.Losses, c.held)
			}
			if restarted.replicas = []connectedReplica{{Link: nodeinfo.Link{State: "online"}}}; c.replica.Keys >= 0 { // an unreadable replica stays unreadable
				restarted.Restart.Replicas = []Probe{copied}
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
	m := New("mymaster", Options{RequestFailover: true, Lineage: config.LineageRequire}, time.Unix(1e9, 0))
	m.checkLineage(Probe{Addr: "a", Info: nodeinfo.Info{RunID: "1", Offset: 100, Keys: 10, History: nodeinfo.History{ID: "old"}}})
	m.fences["leader"] = &fence{candidate: "b"}
	m.checkLineage(Probe{Addr: "a", Info: nodeinfo.Info{RunID: "2", Keys: 10, History: nodeinfo.History{ID: "restarted"}}})
	m.checkLineage(Probe{Addr: "b", Info: nodeinfo.Info{RunID: "3", Offset: 100, Keys: 10, History: nodeinfo.History{ID: "new", PrevID: "old", PrevOffset: 100}}})
	if m.lineage.Broken != "" {
		t.Error(m.lineage.Broken)
	}
}

func TestDeadReplicaIsNotQueriedBeforePause(t *testing.T) {
	m := New("mymaster", Options{RequestFailover: true}, time.Unix(1e9, 0))
	m.addr, m.lineage.Last = "a", dataSample{Address: "a", RunID: "1"}
	m.sentinels["s"] = &sentinelState{report: Report{Via: "s", Addr: "a", Replicas: []Replica{{Address: "dead", Flags: "s_down,slave"}, {Address: "up", Flags: "slave"}}}}
	m.updateNodes()
	if got := m.restartBaseline("a").Replicas; len(got) != 1 || got[0].Address != "up" {
		t.Errorf("replicas to query = %+v, want only the one that is up", got)
	}
}

// With lineage: require, the replicas of a refused master are unfit too.
func TestReplicaOfRefusedMasterIsUnfit(t *testing.T) {
	before, empty := nodeinfo.History{ID: strings.Repeat("a", 40)}, nodeinfo.History{ID: strings.Repeat("b", 40)}
	m := &Machine{opts: Options{Lineage: config.LineageRequire}, verified: Probe{Info: nodeinfo.Info{History: empty}}}
	m.lineage.Accepted.ID = before.ID
	m.setBroken("restarted empty")
	if m.updateStreams(); !slices.Equal(m.streams.IDs, []uint64{nodeinfo.StreamID(before.ID)}) {
		t.Errorf("streams = %x, want only that of the accepted master", m.streams.IDs)
	}
}

// An append-only file gives the same outdated data another replication id.
func TestOutdatedMasterStaysHeldAfterAnotherRestart(t *testing.T) {
	m := New("mymaster", Options{RequestFailover: true}, time.Unix(1e9, 0))
	m.addr = "a"
	old := nodeinfo.Info{RunID: "1", Offset: 100, Keys: 10, History: nodeinfo.History{ID: "old"}}
	m.checkLineage(Probe{Addr: "a", Info: old})
	for _, h := range []nodeinfo.History{{ID: "2", PrevID: "old", PrevOffset: 50}, {ID: "3"}} {
		m.checkLineage(Probe{Addr: "a", Info: nodeinfo.Info{RunID: h.ID, Keys: 8, History: h}, Restart: RestartInfo{Replicas: []Probe{{Addr: "r", Info: old}}}})
		if m.lineageRefusal() == "" {
			t.Errorf("process %s is served, although the replica has more data", h.ID)
		}
	}
}

// The previous process had no id in common with the snapshot, but a replica continues it.
func TestSnapshotIsComparedWithReplicaOfUnseenProcess(t *testing.T) {
	for offset, held := range map[int64]bool{50: false, 51: true} {
		m := New("mymaster", Options{RequestFailover: true}, time.Unix(1e9, 0))
		m.addr = "a"
		m.checkLineage(Probe{Addr: "a", Info: nodeinfo.Info{RunID: "2", Keys: 10, History: nodeinfo.History{ID: "second"}}})
		replica := Probe{Addr: "r", Info: nodeinfo.Info{Offset: offset, Keys: 10, History: nodeinfo.History{ID: "first"}}}
		m.checkLineage(Probe{Addr: "a", Restart: RestartInfo{Replicas: []Probe{replica}},
			Info: nodeinfo.Info{RunID: "3", Keys: 9, History: nodeinfo.History{ID: "third", PrevID: "first", PrevOffset: 50}}})
		if got := m.lineageRefusal(); (got != "") != held {
			t.Errorf("replica at offset %d: refusal %q", offset, got)
		}
	}
}

// An earlier master and the current one have both restarted from snapshots.
func TestSnapshotOfUnknownAgeIsAheadOnlyWithMoreKeys(t *testing.T) {
	old := dataSample{ID: "old", PrevID: "first", PrevOffset: 500, Offset: 1000}
	for _, c := range []struct {
		offset, masterKeys int64
		want               bool
	}{{0, 24, false}, {0, 23, true}, {0, -1, true}, {100, 24, true}} {
		p := Probe{Info: nodeinfo.Info{History: nodeinfo.History{ID: "other", PrevID: "first", PrevOffset: c.offset}, Offset: c.offset, Keys: 24}}
		if got := p.isAhead(old, nodeinfo.History{ID: "new"}, c.masterKeys); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
