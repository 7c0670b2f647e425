package doctor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// A replica that the Sentinels consider down is not also reported as unreachable from holdfast.
func TestDeadReplicaIsReportedOnce(t *testing.T) {
	for flags, want := range map[string]ID{"slave,s_down": "replica-down", "slave": "node-unreachable"} {
		s := Snapshot{
			Now: time.Now(),
			Sentinel: sentinel.Stats{Masters: []sentinel.MasterStats{{
				View:     sentinel.View{Name: "m", State: sentinel.Serving, Master: "a:1", Proven: true},
				Replicas: []sentinel.Replica{{Address: "b:1", Flags: flags, LinkUp: true, Priority: 100}},
			}}},
			Proxy: proxy.Stats{Masters: []proxy.MasterStats{{Name: "m"}}},
			Nodes: []Node{{Address: "b:1", Master: "m", Fault: "connection refused"}},
		}
		var about []ID
		for _, trouble := range s.Troubles() {
			if trouble.About == "b:1" {
				about = append(about, trouble.ID)
			}
		}
		if !slices.Equal(about, []ID{want}) {
			t.Errorf("flags %s: troubles = %q, want exactly the expected one", flags, about)
		}
	}
}

// TestAcknowledgeTroubles covers too few replicas to acknowledge writes, and priorities that could
// promote the wrong replica.
func TestAcknowledgeTroubles(t *testing.T) {
	for _, c := range []struct {
		acknowledge config.Replicas
		priorities  []int
		want        ID
	}{
		{config.AckMaster, nil, ""},
		{config.AckMaster, []int{1, 2}, ""},
		{config.AckAll, nil, "acknowledge-short"},
		{config.AckAll, []int{1}, "writes-stop"},
		{config.AckAll, []int{1, 2}, "acknowledge-unequal"},
		{config.AckAll, []int{100, 100, 0}, ""},
		{1, nil, "acknowledge-short"},
		{1, []int{1}, "writes-stop"},
		{1, []int{100, 100}, ""},
		{1, []int{100, 0}, "writes-stop"},
		{1, []int{100, 100, 0}, ""},
		{1, []int{0}, "acknowledge-short"},
		{2, []int{1, 2}, "writes-stop"},
		{2, []int{1, 2, 3}, "acknowledge-unequal"},
		{3, []int{100, 100}, "acknowledge-short"},
	} {
		m := sentinel.MasterStats{View: sentinel.View{Name: "m", State: sentinel.Serving, Master: "a:1"}}
		for _, p := range c.priorities {
			m.Replicas = append(m.Replicas, sentinel.Replica{Address: "b:1", LinkUp: true, Priority: p})
		}
		s := Snapshot{Sentinel: sentinel.Stats{Masters: []sentinel.MasterStats{m}},
			Proxy: proxy.Stats{Masters: []proxy.MasterStats{{Name: "m"}}, Listeners: []proxy.ListenerStats{{Address: ":1", Master: "m", Bound: true, Acknowledge: c.acknowledge, AcknowledgeWithout: config.Refuse}}}}
		got := ID("")
		for _, trouble := range s.Troubles() {
			if trouble.About == ":1" {
				got += trouble.ID
			}
		}
		if got != c.want {
			t.Errorf("acknowledge %v, priorities %v: got %q, want %q", c.acknowledge, c.priorities, got, c.want)
		}
	}
}

// A node whose announced address has changed stays in the Sentinels' list under the old one.
func TestReplicaListedTwiceIsReported(t *testing.T) {
	s := Snapshot{Sentinel: sentinel.Stats{Masters: []sentinel.MasterStats{{
		View:     sentinel.View{Name: "mymaster", State: sentinel.Serving, Master: "a:1", RunID: "1"},
		Replicas: []sentinel.Replica{{Address: "b:1", RunID: "2", LinkUp: true}, {Address: "old-b:1", RunID: "2"}, {Address: "old-a:1", RunID: "1"}, {Address: "c:1", RunID: "3"}},
	}}}, Proxy: proxy.Stats{Masters: []proxy.MasterStats{{Name: "mymaster"}}}}
	var twice []string
	for _, trouble := range s.Troubles() {
		if trouble.ID == "replica-twice" {
			twice = append(twice, trouble.About)
		}
	}
	if !slices.Equal(twice, []string{"old-b:1", "old-a:1"}) {
		t.Errorf("replica-twice reported for %q, want old-b:1 and old-a:1", twice)
	}
}

// After a failover, a replica with fewer databases would reject clients that selected a higher one.
func TestReplicaWithFewerDatabasesIsReported(t *testing.T) {
	s := Snapshot{Sentinel: sentinel.Stats{Masters: []sentinel.MasterStats{{
		View:     sentinel.View{Name: "mymaster", State: sentinel.Serving, Master: "a:1"},
		Replicas: []sentinel.Replica{{Address: "b:1", LinkUp: true, Priority: 100}, {Address: "c:1", LinkUp: true, Priority: 100}, {Address: "d:1", LinkUp: true}},
	}}}, Proxy: proxy.Stats{Masters: []proxy.MasterStats{{Name: "mymaster"}}}}
	for addr, databases := range map[string]string{"a:1": "16", "b:1": "16", "c:1": "4", "d:1": "4"} {
		s.Nodes = append(s.Nodes, Node{Address: addr, Master: "mymaster", Settings: map[string]string{"databases": databases}})
	}
	var about []string
	for _, trouble := range s.Troubles() {
		if trouble.ID == "replica-smaller" {
			about = append(about, trouble.About)
		}
	}
	if !slices.Equal(about, []string{"c:1"}) {
		t.Errorf("replica-smaller reported for %q, want c:1", about)
	}
}

// If a replica is running but the Sentinels cannot reach it, the advice is to check its announced
// address, not to start it.
func TestReplicaDownAdviceDependsOnReplicationLink(t *testing.T) {
	s := Snapshot{Sentinel: sentinel.Stats{Masters: []sentinel.MasterStats{{
		View:     sentinel.View{Name: "mymaster", State: sentinel.Serving, Master: "a:1"},
		Replicas: []sentinel.Replica{{Address: "b:1", Flags: "s_down,slave", LinkUp: true, Sync: "online"}, {Address: "c:1", Flags: "s_down,slave"}},
	}}}, Proxy: proxy.Stats{Masters: []proxy.MasterStats{{Name: "mymaster"}}}}
	for addr, want := range map[string]string{"b:1": "replica-announce-ip", "c:1": "start it"} {
		if troubles := s.Troubles(); !slices.ContainsFunc(troubles, func(t Trouble) bool {
			return t.ID == "replica-down" && t.About == addr && strings.Contains(t.Text, want)
		}) {
			t.Errorf("%s: no trouble contains %q:\n%s", addr, want, Format(troubles))
		}
	}
}

// Just after an old master becomes a replica, the Sentinels still report its former role.
func TestFormerMasterIsReportedAsSyncing(t *testing.T) {
	s := Snapshot{Sentinel: sentinel.Stats{Masters: []sentinel.MasterStats{{
		View:     sentinel.View{Name: "mymaster", State: sentinel.Serving, Master: "a:1"},
		Replicas: []sentinel.Replica{{Address: "b:1", Role: "master", Sync: "wait_bgsave"}, {Address: "c:1", Role: "master", Sync: "online"}},
	}}}, Proxy: proxy.Stats{Masters: []proxy.MasterStats{{Name: "mymaster"}}}}
	for id, want := range map[ID]string{
		"replica-syncing": "replica b:1 of mymaster is copying the whole data set and cannot take over until it has finished",
		"replica-lagging": "replica c:1 of mymaster has not acknowledged replication for several seconds; check whether it hangs, and its network link to the master",
	} {
		if troubles := s.Troubles(); !slices.ContainsFunc(troubles, func(t Trouble) bool { return t.ID == id && t.Text == want }) {
			t.Errorf("no %s trouble with text %q:\n%s", id, want, Format(troubles))
		}
	}
}

// A replica with replica-announced no acknowledges writes like any other, but its priority is
// unknown.
func TestUnannouncedReplicasCountForAcknowledge(t *testing.T) {
	for _, c := range []struct {
		acknowledge      config.Replicas
		listed, attached int
		want             string
	}{
		{config.AckAll, 1, 2, "no trouble"},
		{2, 1, 2, "no trouble"},
		{3, 1, 2, "has 2 linked replicas"},
		{1, 1, 2, "[acknowledge-unequal]"},
		{1, 0, 1, "has 1 replica, but the Sentinels list none"},
	} {
		m := sentinel.MasterStats{View: sentinel.View{Name: "m", State: sentinel.Serving, Master: "a:1"}, AttachedReplicas: c.attached,
			Replicas: slices.Repeat([]sentinel.Replica{{Address: "b:1", LinkUp: true, Priority: 100}}, c.listed)}
		l := &troubleList{}
		Snapshot{Proxy: proxy.Stats{Listeners: []proxy.ListenerStats{{Master: "m", Acknowledge: c.acknowledge}}}}.checkReplicas(l, m)
		if c.listed > 0 {
			Snapshot{}.checkRoleSwap(l, m, Node{Address: "b:1", Settings: map[string]string{"min-replicas-to-write": "1"}}, Node{})
		}
		if got := Format(l.troubles); len(l.troubles) > 1 || !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// A master that no Sentinel monitors is reported once. If some Sentinel monitors it, each of the
// others is reported.
func TestUnmonitoredMasterIsReported(t *testing.T) {
	for _, c := range []struct {
		known []bool   // by Sentinel
		want  []string // the start of each sentinel-no-master text
	}{
		{[]bool{false, false, false}, []string{"Sentinels a:1, b:1, c:1 do not monitor"}},
		{[]bool{false, true, false}, []string{"Sentinel a:1 does not monitor", "Sentinel c:1 does not monitor"}},
		{[]bool{false}, []string{"Sentinel a:1 does not monitor"}},
		{[]bool{true, true, true}, nil},
	} {
		s := Snapshot{Sentinel: sentinel.Stats{Masters: []sentinel.MasterStats{{View: sentinel.View{Name: "m"}}}}}
		for i, known := range c.known {
			s.Sentinel.Sentinels = append(s.Sentinel.Sentinels,
				sentinel.SentinelStats{Address: []string{"a:1", "b:1", "c:1"}[i], Connected: true, Masters: []sentinel.Report{{Name: "m", Known: known}}})
		}
		troubles := s.Troubles()
		if !slices.EqualFunc(troubles, c.want, func(t Trouble, want string) bool {
			return t.ID == "sentinel-no-master" && t.Master == "m" && strings.HasPrefix(t.Text, want)
		}) {
			t.Errorf("monitored %v: want %q, got:\n%s", c.known, c.want, Format(troubles))
		}
	}
}

func TestUnusableReplicasAreShortForAcknowledge(t *testing.T) {
	linked := sentinel.Replica{Address: "b:1", LinkUp: true, Priority: 100}
	for want, m := range map[string]sentinel.MasterStats{
		"upgrade the replicas that are older": {Replicas: []sentinel.Replica{{Address: "b:1", LinkUp: true, Older: true}}, AttachedReplicas: 1},
		"replica c:1 of m cannot confirm":     {Replicas: []sentinel.Replica{linked, {Address: "c:1", Priority: 10}}, ReplicaSet: &sentinel.ReplicaSet{Preferred: "c:1"}},
	} {
		m.View = sentinel.View{Name: "m", State: sentinel.Serving, Master: "a:1"}
		l := &troubleList{}
		Snapshot{Proxy: proxy.Stats{Listeners: []proxy.ListenerStats{{Master: "m", Acknowledge: config.AckAll}}}}.checkAcknowledge(l, m)
		if got := Format(l.troubles); !strings.Contains(got, "[acknowledge-short]") || !strings.Contains(got, want) {
			t.Errorf("troubles = %s, want acknowledge-short with %q", got, want)
		}
	}
}
