package sentinel

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// TestReplicas: the View has the replicas of its master, with a link and how far they
// are, by the master's word of the last second; and that makes no other View.
func TestReplicas(t *testing.T) {
	ctx, c, f, master, v := startCluster(t, redistest.Options{}, nil)
	stuck := c.Nodes[1]
	replica := func(addr string) Replica {
		all := v.Replicas()
		if i := slices.IndexFunc(all, func(r Replica) bool { return r.Address == addr }); i >= 0 && len(all) == 2 {
			return all[i]
		}
		return Replica{}
	}
	eventually(t, "both are linked and have everything", func() bool {
		return !slices.ContainsFunc(c.Nodes[1:], func(n *redistest.Node) bool {
			r := replica(n.Addr)
			return !r.LinkUp || r.Lag != 0 || r.Offset == 0 || r.Priority != defaultPriority
		})
	})
	if err := stuck.Freeze(); err != nil {
		t.Fatal(err)
	}
	const written = 1 << 20
	if _, err := master.Do(ctx, "SET", "k", strings.Repeat("x", written)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "one is behind and not linked, the other has everything", func() bool {
		one, other := replica(stuck.Addr), replica(c.Nodes[2].Addr)
		return one.Lag >= written && one.Behind > 1 && !one.LinkUp && other.Lag < written && other.LinkUp
	})
	if err := stuck.Thaw(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it has caught up", func() bool { r := replica(stuck.Addr); return r.LinkUp && r.Lag < written })
	if now := f.tracker.View(); now != v {
		t.Errorf("another View: %+v", now)
	}
	if err := c.Failover(ctx); err != nil {
		t.Fatal(err)
	}
	after := f.await("serving another", func(v *View) bool { return v.Serving() && v.Master != master.Addr })
	if after.Failover != 1 || v.Failover != 0 {
		t.Errorf("failover %d after %d", after.Failover, v.Failover)
	}
	eventually(t, "the replicas of the new master", func() bool {
		return slices.ContainsFunc(after.Replicas(), func(r Replica) bool { return r.Address == master.Addr })
	})
	if slices.ContainsFunc(v.Replicas(), func(r Replica) bool { return r.Address == master.Addr }) {
		t.Errorf("the View of before has those of today: %+v", v.Replicas())
	}
}

// TestReplicaListFallbacks: a master that tells nothing leaves it to the Sentinels, and
// those that have gone are believed until another says otherwise.
func TestReplicaListFallbacks(t *testing.T) {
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
	want("the first in sight", replica)
	m.handleProbe(now, probeResult{addr: nodeA, startedAt: now, finishedAt: now, status: statusMaster})
	want("a master that says nothing but its role", replica)
	m.handleProbe(now, probeResult{addr: nodeA, startedAt: now, finishedAt: now, status: statusMaster, runID: "r", offset: 9})
	behind := replica
	behind.LinkUp, behind.Lag = false, 4
	want("a master that does not have it", behind)
	now = now.Add(time.Minute)
	m.tick(now)
	want("nobody in sight", behind)
	sendReport("s2")
	want("another in sight")
}

// TestTimeBehindForLongLags: a master that writes all the time, asked often or seldom, knows for how long a
// replica has lacked something, be it seconds or minutes.
func TestTimeBehindForLongLags(t *testing.T) {
	for _, interval := range []time.Duration{minProbeInterval, probeInterval} {
		m, now := &stateMachine{}, time.Unix(1e9, 0)
		at := func(ago time.Duration) int64 { return int64(now.Add(-ago).Sub(time.Unix(1e9, 0)) / time.Millisecond) }
		for range 20_000 {
			now = now.Add(interval)
			m.verified = probeResult{finishedAt: now, offset: at(0)}
			m.recordOffset(m.verified, false)
		}
		for _, lag := range []time.Duration{2 * time.Second, 10 * time.Second, time.Minute, 10 * time.Minute} {
			if got := m.timeBehind(at(lag)); got > lag || got < lag*3/4-interval {
				t.Errorf("asked every %v: %v behind, and it is %v", interval, got, lag)
			}
		}
		if len(m.offsetMarks) > maxOffsetMarks {
			t.Errorf("%d marks", len(m.offsetMarks))
		}
	}
}
