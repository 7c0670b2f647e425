package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// An old master that holdfast has demoted restarts as a replica. The write fence of a switchover
// (min-replicas-to-write) must not be saved with the demotion.
func TestDemotedMasterRestartsAsReplica(t *testing.T) {
	suite.Slow(t)
	if testing.Short() {
		t.Skip("starts processes")
	}
	for _, by := range []string{"demote_old_master", "switchover", "switchover --fence-writers", "switchover --fence-writers --late-demotion"} {
		t.Run(by, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: time.Minute})
			old := c.Nodes[0]
			h := rig.New(t, rig.Options{Config: fmt.Sprintf("sentinel: {addresses: [%q]}\nlisteners: [{address: %q, master: mymaster}]\nfailover: {demote_old_master: %v}\n",
				c.Sentinels[0].Addr, freeAddr(t), by == "demote_old_master")})
			if err := h.AwaitReady(t.Context()); err != nil {
				t.Fatal(err)
			}
			if by != "demote_old_master" {
				if out, err := h.RunCommand(t.Context(), strings.Fields(by)...); err != nil {
					t.Fatalf("%v:\n%s", err, out)
				}
			} else if err := c.Failover(t.Context()); err != nil {
				t.Fatal(err)
			} else if err := h.AwaitLog(t.Context(), "holdfast made it a replica"); err != nil {
				t.Fatal(err)
			}
			if conf, err := os.ReadFile(serverConfigFile(t, old)); err != nil || !strings.Contains(string(conf), "replicaof "+strings.Replace(c.Nodes[1].Addr, ":", " ", 1)) {
				t.Errorf("want a replicaof line; error %v, configuration file:\n%s", err, conf)
			}
			if err := old.Restart(t.Context(), redistest.KeepData); err != nil {
				t.Fatal(err)
			}
			if role, err := old.Role(t.Context()); role != "slave" {
				t.Errorf("role after the restart = %s, %v; want slave", role, err)
			}
			if got := mustDo(t, old, "CONFIG", "GET", "min-replicas-to-write"); got != "[min-replicas-to-write 0]" {
				t.Errorf("after the restart: %s, want min-replicas-to-write 0", got)
			}
		})
	}
}
