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
	s.via = reset.Addr()
	pending := func() string {
		_, plan, err := s.awaitPreflight(t.Context(), false)
		if err != nil {
			t.Fatal(err)
		}
		return plan.Pending
	}
	if got := pending(); got != "" {
		t.Fatalf("before the reset, waiting for %s", got)
	}
	reset.Update(func(st *redistest.SentinelState) { st.Masters["mymaster"].Sentinels = nil })
	if got := pending(); !strings.Contains(got, "to discover") {
		t.Errorf("after the reset, waiting for %q, want the one peer that a quorum needs", got)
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
