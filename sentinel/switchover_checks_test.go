package sentinel

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

func TestOnlyForcedSwitchoverAcceptsMasterWithoutMasterauth(t *testing.T) {
	cluster, master, replica := startRealNodes(t)
	listReplica(cluster.sentinels[0], replica.Addr, nil)
	s := newTestSwitchover(t, cluster, master.Addr)
	mustDo(t, replica, "CONFIG", "SET", "requirepass", "word")
	s.p.login = config.Login{Password: "word"}
	const want = "masterauth is not set"
	if err := s.check(t.Context()); !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("error = %v, want %q", err, want)
	}
	var last string
	s.Force, s.Say = true, func(line string) { last = line }
	if err := s.check(t.Context()); err != nil || !strings.Contains(last, "warning: ") || !strings.Contains(last, want) {
		t.Errorf("with Force: %v after %q, want only a warning", err, last)
	}
}

func TestSwitchoverRepeatsPreflightBeforeFence(t *testing.T) {
	for want, change := range map[string]func(*redistest.MasterState){
		"replica-announced no": func(m *redistest.MasterState) { m.Fields = map[string]string{"num-slaves": "2"} },
		"failover":             func(m *redistest.MasterState) { m.Flags = "master,failover_in_progress" },
	} {
		t.Run(want, func(t *testing.T) {
			cluster := newMockCluster(t, 3)
			cluster.addReplica(t, nil)
			s := newTestSwitchover(t, cluster, cluster.master.Addr())
			if err := s.check(t.Context()); err != nil {
				t.Fatal(err)
			}
			for _, sentinel := range cluster.sentinels {
				sentinel.Update(func(st *redistest.SentinelState) { change(st.Masters["mymaster"]) })
			}
			if err := s.run(t.Context()); !strings.Contains(fmt.Sprint(err), want) || !s.fencedAt.IsZero() {
				t.Errorf("error = %v, fenced at %v", err, s.fencedAt)
			}
		})
	}
}
