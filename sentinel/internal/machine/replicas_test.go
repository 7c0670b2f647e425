package machine

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/node"
)

// If the master reports no replica details, the Sentinels' list is used. The list of an unreachable
// Sentinel is used until a reachable one reports.
func TestReplicaListFallsBackToSentinelReports(t *testing.T) {
	now := time.Unix(1e9, 0)
	m := New("mymaster", Options{Release: config.Confirmed, PollInterval: time.Second, Timeout: time.Second}, now)
	m.Step(now, Members{{Addr: "s1", Configured: true}, {Addr: "s2", Configured: true}})
	sendReport := func(via string, replicas ...Replica) {
		m.Step(now, Report{Via: via, ID: via, StartedAt: now, ReceivedAt: now, Addr: nodeA, Epoch: 1, Quorum: 1,
			Peers: []Member{{ID: "s1"}, {ID: "s2"}}, Replicas: replicas})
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
	m.Step(now, Probe{Addr: nodeA, StartedAt: now, FinishedAt: now, Status: StatusMaster})
	want("master reports only its role", replica)
	m.Step(now, Probe{Addr: nodeA, StartedAt: now, FinishedAt: now, Status: StatusMaster, Info: nodeinfo.Info{RunID: "r", Offset: 9}})
	behind := replica
	behind.LinkUp, behind.Lag = false, 4
	want("master does not list the replica", behind)
	now = now.Add(time.Minute)
	m.Step(now, Tick{})
	want("no Sentinel is reachable", behind)
	sendReport("s2")
	want("another Sentinel is reachable")
}

// For a master with constant writes, lagAt is accurate for lags from seconds to minutes, at
// both fast and slow probe rates.
func TestTimeBehindIsAccurateForLongLags(t *testing.T) {
	for _, interval := range []time.Duration{MinProbeInterval, probeInterval} {
		m, now := &Machine{}, time.Unix(1e9, 0)
		offsetAt := func(ago time.Duration) int64 { return int64(now.Add(-ago).Sub(time.Unix(1e9, 0)) / time.Millisecond) }
		for range 20_000 {
			now = now.Add(interval)
			m.verified = Probe{FinishedAt: now, Info: nodeinfo.Info{Offset: offsetAt(0)}}
			m.recordOffset(m.verified, false)
		}
		for _, lag := range []time.Duration{2 * time.Second, 10 * time.Second, time.Minute, 10 * time.Minute} {
			if _, got := m.lagAt(offsetAt(lag), now); got > lag || got < lag*3/4-interval {
				t.Errorf("probe interval %v: lagAt = %v, want about %v", interval, got, lag)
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
		var previous Probe
		var got []bool
		for i, r := range c.reported {
			at := time.Unix(int64(1000+i), 0)
			p := Probe{StartedAt: at, FinishedAt: at, replicas: []connectedReplica{r}, Info: nodeinfo.Info{Offset: c.masterOffset}}
			p.markLoading(previous)
			previous, got = p, append(got, countLoading(p.replicas) == 1)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: loading = %v, want %v", name, got, c.want)
		}
	}
}

func TestReplicasAndKeysAreCountedFromInfo(t *testing.T) {
	info := make(map[string]string)
	readInfo := func(text string) {
		if err := node.Reply(fmt.Sprintf("$%d\r\n%s\r\n", len(text), text)).Info(info); err != nil {
			t.Fatal(err)
		}
	}
	readInfo("# Replication\r\nrole:master\r\nconnected_slaves:4\r\n" +
		"slave0:ip=10.0.0.2,port=6379,state=online,offset=14,lag=0\r\n" +
		"slave1:ip=10.0.0.3,port=6379,state=online,offset=14,lag=4\r\n" +
		"slave2:ip=10.0.0.4,port=6379,state=wait_bgsave,offset=0,lag=0\r\n" +
		"slave3:ip=fd00::5,port=6379,state=online,offset=14,lag=1,type=replica\r\n" + // Valkey's format
		"slave4:ip=10.0.0.5,port=6379,state=online,offset=9,lag=2\r\nslave_priority:100\r\n")
	readInfo("# Keyspace\ndb0:keys=3,expires=0,avg_ttl=0\ndb15:keys=4,expires=1,avg_ttl=9\ndbx\n")
	readInfo("# Persistence\nloading:0\n")
	var p Probe
	if p.SetInfo("", nodeinfo.Parse(info)); p.Attached != 3 || p.responsive != 2 || p.Keys != 7 {
		t.Errorf("%d replicas attached, %d responsive and %d keys; want 3, 2 and 7", p.Attached, p.responsive, p.Keys)
	}
}
