package sentinel

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel/internal/machine"
)

// A node that refuses the transaction is demoted without one, and stays a replica after a restart.
func TestDemotionWithoutTransaction(t *testing.T) {
	skipIfShort(t)
	for name, command := range map[string][]any{
		"over maxmemory": {"CONFIG", "SET", "maxmemory", "1"},
		"no MULTI":       {"ACL", "SETUSER", "default", "-multi"},
		"no EXEC":        {"ACL", "SETUSER", "default", "-exec"},
		"no CLIENT":      {"ACL", "SETUSER", "default", "-client"},
	} {
		t.Run(name, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 1})
			old, promoted := c.Nodes[0], c.Nodes[1]
			mustDo(t, promoted, "REPLICAOF", "NO", "ONE")
			mustDo(t, old, command...)
			p := prober{nodes: testServers(), timeout: testTimeout}
			out := p.demote(t.Context(), machine.Demotion{OldMaster: old.Addr, NewMaster: promoted.Addr, AnnouncedMaster: promoted.Addr, RunID: p.probe(t.Context(), old.Addr).RunID})
			if !out.Demoted || out.SaveErr != nil || (out.KillErr != nil) != (name == "no CLIENT") {
				t.Fatalf("demote = %+v, want a saved demotion", out)
			}
			if err := old.Restart(t.Context(), redistest.WipeData); err != nil {
				t.Fatal(err)
			}
			if after := p.probe(t.Context(), old.Addr); after.Master != promoted.Addr {
				t.Errorf("after a restart: %s", after.Reason)
			}
		})
	}
}

func TestWritersAreFencedOverMaxmemory(t *testing.T) {
	cluster, master, _ := startRealNodes(t)
	s := newTestSwitchover(t, cluster, master.Addr)
	mustDo(t, master, "CONFIG", "SET", "maxmemory", "1")
	if err := s.fenceWriters(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := master.Do(t.Context(), "DEL", "k"); !strings.Contains(fmt.Sprint(err), "NOREPLICAS") {
		t.Errorf("DEL = %v, want NOREPLICAS", err)
	}
	s.restoreSettings()
	mustDo(t, master, "DEL", "k")
}
