package sentinel

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/redistest/oldserver"
	"holdfast/sentinel/internal/machine"
)

func TestOldSentinelListsReplicas(t *testing.T) {
	cluster := newMockCluster(t, 1)
	replica, old := cluster.addReplica(t, nil), cluster.sentinels[0]
	old.Handle("HELLO", nil)
	old.Handle("SENTINEL MYID", redistest.Error("ERR Unknown sentinel subcommand 'MYID'"))
	old.Handle("SENTINEL REPLICAS", redistest.Error("ERR Unknown sentinel subcommand 'REPLICAS'"))
	conf, fo := fastConfig(cluster, 1)
	f := startGroup(t, conf, fo, config.Login{}, nil)
	eventually(t, "the replica is known", func() bool {
		replicas := f.tracker.View().Replicas()
		return len(replicas) == 1 && replicas[0].Address == replica
	})
	old.Handle("SENTINEL SLAVES", redistest.Error("ERR Unknown sentinel subcommand 'SLAVES'"))
	eventually(t, "the refusal is reported", func() bool { return strings.Contains(f.sentinelStats(old.Addr()).Error, "SLAVES") })
}

func TestOldNodeIsReconfigured(t *testing.T) {
	for _, version := range []string{"3.2", "4.0", "5.0"} {
		t.Run(version, func(t *testing.T) {
			cluster, master, replica := startRealNodes(t)
			addr, ctx := oldserver.Imitate(t, master, version), t.Context()
			cluster.sentinels[0].Update(func(st *redistest.SentinelState) { st.Masters["mymaster"].Addr = addr })
			s := newTestSwitchover(t, cluster, addr)
			var err error
			if s.master, err = s.p.queryReplication(ctx, addr); err != nil {
				t.Fatal(err)
			}
			if reason := s.lateDemotionReason(ctx); (reason != "") != (version == "3.2") || strings.Contains(reason, "login") {
				t.Errorf("reason for a late demotion: %q", reason)
			}

			if err := s.fenceWriters(ctx); err != nil {
				t.Fatal(err)
			}
			if _, err := master.Do(ctx, "DEL", "k"); !strings.Contains(fmt.Sprint(err), "NOREPLICAS") || s.p.queryMinReplicas(ctx, addr) < minFenceValue {
				t.Errorf("DEL = %v, want NOREPLICAS and a fence that holdfast can read", err)
			}
			s.restoreSettings()
			mustDo(t, master, "DEL", "k")

			s.target = addr
			err = s.configSet(ctx, s.target, prioritySetting, "7")
			if got, _ := s.configGet(ctx, addr, prioritySetting); got != "7" {
				t.Errorf("priority = %q (%v), want 7", got, err)
			}

			mustDo(t, replica, "REPLICAOF", "NO", "ONE")
			s.completeDemotion(replica.Addr)
			if p := s.p.probe(ctx, addr); p.Master != replica.Addr {
				t.Fatalf("after the demotion, %s", p.Reason)
			}
			if err := s.undoDemotion(); s.p.probe(ctx, addr).Status != machine.StatusMaster {
				t.Error(err)
			}
		})
	}
}
