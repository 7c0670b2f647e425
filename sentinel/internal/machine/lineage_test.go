package machine

import (
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
)

func TestNewMasterWithoutCommonID(t *testing.T) {
	now := time.Unix(1e9, 0)
	promoted := func(at int64) nodeinfo.History { return nodeinfo.History{ID: "new", PrevID: "between", PrevOffset: at} }
	appendOnly, snapshots := nodeinfo.History{ID: "new"}, nodeinfo.History{ID: "new", UsesSnapshots: true}
	for name, c := range map[string]struct {
		addr             string
		info             nodeinfo.Info
		backlog, refused bool
	}{
		"append-only file":           {"b", nodeinfo.Info{History: appendOnly, Keys: 10, Uptime: time.Second}, true, false},
		"most keys missing":          {"b", nodeinfo.Info{History: appendOnly, Keys: 4, Uptime: time.Second}, true, true},
		"was running before":         {"b", nodeinfo.Info{History: appendOnly, Keys: 10, Uptime: time.Hour}, true, true},
		"snapshot that has no id":    {"b", nodeinfo.Info{History: snapshots, Keys: 10, Uptime: time.Second, Loaded: true}, false, false},
		"snapshot that needs the id": {"b", nodeinfo.Info{History: snapshots, Keys: 10, Uptime: time.Second, Loaded: true}, true, true},
		"started empty":              {"b", nodeinfo.Info{History: snapshots, Keys: 10, Uptime: time.Second}, false, true},
		"two missed failovers":       {"replica", nodeinfo.Info{History: promoted(150), Keys: 10, Uptime: time.Hour}, true, false},
		"copy of an empty master":    {"replica", nodeinfo.Info{History: promoted(150), Uptime: time.Hour}, true, true},
		"copy of an older snapshot":  {"replica", nodeinfo.Info{History: promoted(50), Keys: 10, Uptime: time.Hour}, true, true},
		"promoted in another group":  {"b", nodeinfo.Info{History: promoted(150), Keys: 10, Uptime: time.Hour}, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			m := New("mymaster", Options{Lineage: config.LineageRequire}, now)
			m.inheritLineage(Lineage{Last: dataSample{Address: "a", RunID: "1", Time: now, ID: "old", Backlog: c.backlog, Offset: 100, Keys: 10, Attached: []string{"replica"}}})
			m.checkLineage(Probe{Addr: c.addr, FinishedAt: now.Add(time.Minute), Info: c.info})
			if m.lineage.Refused != c.refused || (m.lineage.Broken != "") != c.refused {
				t.Errorf("Refused = %v, Broken = %q; want refused = %v", m.lineage.Refused, m.lineage.Broken, c.refused)
			}
		})
	}
}

func TestUnseenIDComesOnlyFromReplicaOfOldProcess(t *testing.T) {
	now := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		replica  nodeinfo.Info
		masterID string
		want     string
	}{
		"lost its link in the crash": {nodeinfo.Info{Master: "a", LinkLost: true}, "new", "replica's"},
		"has not noticed the crash":  {nodeinfo.Info{Master: "a", LinkUp: true}, "new", "replica's"},
		"lost its link earlier":      {nodeinfo.Info{Master: "a", LinkLost: true, LinkDownFor: time.Minute}, "new", "old"},
		"never had a link":           {nodeinfo.Info{Master: "a"}, "new", "old"},
		"follows another master":     {nodeinfo.Info{Master: "b", LinkUp: true}, "new", "old"},
		"has copied the new process": {nodeinfo.Info{Master: "a", LinkUp: true}, "replica's", "old"},
		"may have copied it":         {nodeinfo.Info{Master: "a", LinkUp: true}, "", "old"},
	} {
		c.replica.History.ID, c.replica.Keys = "replica's", 1
		s := RestartInfo{Replicas: []Probe{{StartedAt: now.Add(time.Second), Info: c.replica}}}
		s.Master.History.ID = c.masterID
		if got := s.withUnseenID(dataSample{Address: "a", ID: "old", Time: now}).ID; got != c.want {
			t.Errorf("%s: id = %s, want %s", name, got, c.want)
		}
	}
}

func TestReplicaThatMissedWritesIsRefusedAfterItsRestart(t *testing.T) {
	for link, refused := range map[string]bool{"link B": false, "": true} {
		s := newScenario(t)
		s.play("set nodes\nset lineage require\n0 watch s1\n0 A replies master " + link + "\n0 s1 reports A epoch 1 replicas B\n3000 wait")
		s.m.checkLineage(Probe{Addr: nodeB, FinishedAt: s.now.Add(time.Minute), Info: nodeinfo.Info{History: nodeinfo.History{ID: "new"}, Keys: 10, Uptime: time.Second}})
		if s.m.lineage.Refused != refused {
			t.Errorf("the master listed %q: Refused = %v", link, !refused)
		}
	}
}
