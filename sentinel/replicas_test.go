package sentinel

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// A View lists its master's replicas, with the link state and lag that the master reported within
// the last second. Changes to them do not create a new View.
func TestViewListsReplicasWithLinkStateAndLag(t *testing.T) {
	suite.Slow(t)
	ctx, c, f, master, v := startCluster(t, redistest.Options{}, nil)
	frozen := c.Nodes[1]
	replica := func(addr string) Replica {
		all := v.Replicas()
		if i := slices.IndexFunc(all, func(r Replica) bool { return r.Address == addr }); i >= 0 && len(all) == 2 {
			return all[i]
		}
		return Replica{}
	}
	eventually(t, "both replicas are linked and caught up", func() bool {
		return !slices.ContainsFunc(c.Nodes[1:], func(n *redistest.Node) bool {
			r := replica(n.Addr)
			return !r.LinkUp || r.Lag != 0 || r.Offset == 0 || r.Priority != defaultPriority
		})
	})
	if err := frozen.Freeze(); err != nil {
		t.Fatal(err)
	}
	const written = 1 << 20
	if _, err := master.Do(ctx, "SET", "k", strings.Repeat("x", written)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the frozen replica is behind and unlinked, and the other is caught up", func() bool {
		one, other := replica(frozen.Addr), replica(c.Nodes[2].Addr)
		return one.Lag >= written && one.Behind > 1 && !one.LinkUp && other.Lag < written && other.LinkUp
	})
	if err := frozen.Thaw(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the thawed replica has caught up", func() bool { r := replica(frozen.Addr); return r.LinkUp && r.Lag < written })
	if current := f.tracker.View(); current != v {
		t.Errorf("the View changed: %+v", current)
	}
	if err := c.Failover(ctx); err != nil {
		t.Fatal(err)
	}
	after := f.await("serving a new master", func(v *View) bool { return v.Serving() && v.Master != master.Addr })
	if after.Failover != 1 || v.Failover != 0 {
		t.Errorf("Failover = %d after and %d before, want 1 and 0", after.Failover, v.Failover)
	}
	eventually(t, "the old master is listed as a replica", func() bool {
		return slices.ContainsFunc(after.Replicas(), func(r Replica) bool { return r.Address == master.Addr })
	})
	if slices.ContainsFunc(v.Replicas(), func(r Replica) bool { return r.Address == master.Addr }) {
		t.Errorf("the superseded View lists the new master's replicas: %+v", v.Replicas())
	}
}

// If the master reports no replica details, the Sentinels' list is used. The list of an unreachable
// Sentinel is used until a reachable one reports.
func TestReplicaListFallsBackToSentinelReports(t *testing.T) {
	now := time.Unix(1e9, 0)
	m := newStateMachine("mymaster", options{release: config.Confirmed, pollInterval: time.Second, timeout: time.Second}, now)
	m.setMembers(now, []member{{addr: "s1", configured: true}, {addr: "s2", configured: true}})
	sendReport := func(via string, replicas ...Replica) {
		m.handleReport(now, report{via: via, id: via, startedAt: now, receivedAt: now, addr: nodeA, epoch: 1, quorum: 1,
			peers: []member{{id: "s1"}, {id: "s2"}}, replicas: replicas})
	}
	want := func(what string, want ...Replica) {
		t.Helper()
		if got := m.currentReplicas(); !slices.Equal(got, want) {
			t.Errorf("%s: %+v, want %+v", what, got, want)
		}
	}
	replica := Replica{Address: nodeB, Offset: 5, LinkUp: true, Lag: -1, announced: nodeB}
	sendReport("s1", replica)
	sendReport("s2")
	want("first reachable Sentinel", replica)
	m.handleProbe(now, probeResult{addr: nodeA, startedAt: now, finishedAt: now, status: statusMaster})
	want("master reports only its role", replica)
	m.handleProbe(now, probeResult{addr: nodeA, startedAt: now, finishedAt: now, status: statusMaster, Info: nodeinfo.Info{RunID: "r", Offset: 9}})
	behind := replica
	behind.LinkUp, behind.Lag = false, 4
	want("master does not list the replica", behind)
	now = now.Add(time.Minute)
	m.tick(now)
	want("no Sentinel is reachable", behind)
	sendReport("s2")
	want("another Sentinel is reachable")
}

// For a master with constant writes, timeBehind is accurate for lags from seconds to minutes, at
// both fast and slow probe rates.
func TestTimeBehindIsAccurateForLongLags(t *testing.T) {
	for _, interval := range []time.Duration{minProbeInterval, probeInterval} {
		m, now := &stateMachine{}, time.Unix(1e9, 0)
		offsetAt := func(ago time.Duration) int64 { return int64(now.Add(-ago).Sub(time.Unix(1e9, 0)) / time.Millisecond) }
		for range 20_000 {
			now = now.Add(interval)
			m.verified = probeResult{finishedAt: now, Info: nodeinfo.Info{Offset: offsetAt(0)}}
			m.recordOffset(m.verified, false)
		}
		for _, lag := range []time.Duration{2 * time.Second, 10 * time.Second, time.Minute, 10 * time.Minute} {
			if got := m.timeBehind(offsetAt(lag)); got > lag || got < lag*3/4-interval {
				t.Errorf("probe interval %v: timeBehind = %v, want about %v", interval, got, lag)
			}
		}
		if len(m.offsetMarks) > maxOffsetMarks {
			t.Errorf("%d marks, want at most maxOffsetMarks", len(m.offsetMarks))
		}
	}
}

// Each case lists what the master reports about a replica in consecutive probes, a second apart.
func TestLoadingIsDerivedFromConsecutiveProbes(t *testing.T) {
	copying, unacked, acked := connectedReplica{Link: nodeinfo.Link{State: "send_bulk"}}, connectedReplica{Link: nodeinfo.Link{State: "online"}}, connectedReplica{Link: nodeinfo.Link{State: "online", Offset: 7}}
	for name, c := range map[string]struct {
		masterOffset int64
		reported     []connectedReplica
		want         []bool
	}{
		"full copy":              {9, []connectedReplica{copying, unacked, unacked, acked}, []bool{false, true, true, false}},
		"copy sent between two":  {9, []connectedReplica{acked, unacked, unacked, unacked, acked}, []bool{false, false, false, true, false}},
		"partial resync":         {9, []connectedReplica{acked, unacked, unacked, acked, unacked}, make([]bool, 5)},
		"nothing to acknowledge": {0, []connectedReplica{copying, unacked, unacked, unacked}, make([]bool, 4)},
	} {
		var previous probeResult
		var got []bool
		for i, r := range c.reported {
			at := time.Unix(int64(1000+i), 0)
			p := probeResult{startedAt: at, finishedAt: at, replicas: []connectedReplica{r}, Info: nodeinfo.Info{Offset: c.masterOffset}}
			p.markLoading(previous)
			previous, got = p, append(got, countLoading(p.replicas) == 1)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: loading = %v, want %v", name, got, c.want)
		}
	}
}
