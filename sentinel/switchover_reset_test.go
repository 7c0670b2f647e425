package sentinel

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel/internal/machine"
)

// CKQUORUM fails until the Sentinel itself has found its peers, whatever holdfast remembers.
func TestResetSentinelMustFindPeersBeforeSwitchover(t *testing.T) {
	cluster := newMockCluster(t, 3)
	cluster.addReplica(t, nil)
	s, reset := newTestSwitchover(t, cluster, cluster.master.Addr()), cluster.sentinels[0]
	if n := countUndiscovered(s.t.snapshot.Load(), reset.Addr()); n != 0 {
		t.Fatalf("%d undiscovered before the reset", n)
	}
	reset.Update(func(st *redistest.SentinelState) { st.Masters["mymaster"].Sentinels = nil })
	s.t.pollSentinels(t.Context())
	if n := countUndiscovered(s.t.snapshot.Load(), reset.Addr()); n != 1 {
		t.Errorf("%d undiscovered after the reset, want the one peer that a quorum needs", n)
	}
}

// A reset ends a failover, and Sentinel cannot discover the replica that it has promoted.
func TestFailedSwitchoverNamesPromotedReplica(t *testing.T) {
	cluster, master, replica := startRealNodes(t)
	s := newTestSwitchover(t, cluster, master.Addr)
	s.master, s.candidates = s.p.probe(t.Context(), master.Addr), []machine.Probe{{Addr: replica.Addr}}
	for _, promoted := range []bool{false, true} {
		if promoted {
			mustDo(t, replica, "REPLICAOF", "NO", "ONE")
		}
		if err := s.undoDemotion(); strings.Contains(fmt.Sprint(err), replica.Addr+" was promoted") != promoted {
			t.Errorf("promoted = %v: %v", promoted, err)
		}
	}
}
