package sentinel

import (
	"net"
	"slices"
	"testing"
	"time"
)

// Sentinels before 6.2 are identified by address. Such a leader is still trusted after an aborted
// failover.
func TestLeaderWithoutIDFencesAgainAfterAbort(t *testing.T) {
	now := time.Unix(1e9, 0)
	m := newStateMachine("mymaster", options{fenceTimeout: 5 * time.Second, pollInterval: time.Second, timeout: time.Second}, now)
	all := []member{{addr: "s1", configured: true}, {addr: "s2", configured: true}, {addr: "s3", configured: true}}
	m.step(now, memberList(all))
	for _, kind := range []string{"+elected-leader", "-failover-abort-no-good-slave", "+elected-leader"} {
		now = now.Add(time.Second)
		for _, cluster := range all {
			r := report{via: cluster.addr, id: cluster.addr, startedAt: now, receivedAt: now, addr: nodeA, epoch: 1, quorum: 2}
			for _, peer := range all {
				if peer != cluster {
					r.peers = append(r.peers, member{addr: peer.addr, id: "run id of " + peer.addr})
				}
			}
			m.step(now, r)
		}
		m.step(now, event{via: "s1", id: "s1", receivedAt: now, kind: kind, name: "mymaster", instanceType: "master", node: nodeA})
	}
	if m.activeFence() == nil {
		t.Errorf("the master is not fenced: %+v", m.logQueue)
	}
}

// Lists from Sentinels are capped. Ten thousand peers would cost the state machine 0.3 s for each
// input.
func TestPeerAndReplicaListsAreBounded(t *testing.T) {
	list := slices.Repeat([]map[string]string{{"ip": "10.0.0.1", "port": "1"}}, 2*maxListedReplicas)
	var r report
	r.parsePeers(list, net.JoinHostPort)
	r.parseReplicas(list, net.JoinHostPort)
	if len(r.peers) != maxSentinels || len(r.replicas) != maxListedReplicas {
		t.Errorf("got %d peers and %d replicas, want maxSentinels and maxListedReplicas", len(r.peers), len(r.replicas))
	}
}
