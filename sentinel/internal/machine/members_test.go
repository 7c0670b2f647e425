package machine

import (
	"net"
	"slices"
	"testing"
	"time"

	"holdfast/internal/replicalimit"
)

// Sentinels before 6.2 are identified by address. Such a leader is still trusted after an aborted
// failover.
func TestLeaderWithoutIDFencesAgainAfterAbort(t *testing.T) {
	now := time.Unix(1e9, 0)
	m := New("mymaster", Options{FenceTimeout: 5 * time.Second, PollInterval: time.Second, Timeout: time.Second}, now)
	all := []Member{{Addr: "s1", Configured: true}, {Addr: "s2", Configured: true}, {Addr: "s3", Configured: true}}
	m.Step(now, Members(all))
	for _, kind := range []string{"+elected-leader", "-failover-abort-no-good-slave", "+elected-leader"} {
		now = now.Add(time.Second)
		for _, cluster := range all {
			r := Report{Via: cluster.Addr, ID: cluster.Addr, StartedAt: now, ReceivedAt: now, Addr: nodeA, Epoch: 1, Quorum: 2}
			for _, peer := range all {
				if peer != cluster {
					r.Peers = append(r.Peers, Member{Addr: peer.Addr, ID: "run id of " + peer.Addr})
				}
			}
			m.Step(now, r)
		}
		m.Step(now, Event{Via: "s1", ID: "s1", ReceivedAt: now, Kind: kind, Name: "mymaster", InstanceType: "master", Node: nodeA})
	}
	if m.activeFence() == nil {
		t.Errorf("the master is not fenced: %+v", m.logQueue)
	}
}

// Lists from Sentinels are capped. Ten thousand peers would cost the state machine 0.3 s for each
// input.
func TestPeerAndReplicaListsAreBounded(t *testing.T) {
	list := slices.Repeat([]map[string]string{{"ip": "10.0.0.1", "port": "1"}}, 2*replicalimit.Listed)
	var r Report
	r.ParsePeers(list, net.JoinHostPort)
	r.ParseReplicas(list, net.JoinHostPort)
	if len(r.Peers) != MaxSentinels || len(r.Replicas) != replicalimit.Listed {
		t.Errorf("got %d peers and %d replicas, want maxSentinels and replicalimit.Listed", len(r.Peers), len(r.Replicas))
	}
}
