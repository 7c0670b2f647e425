package proxy

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// TestOlderReplicaServesNoReads checks that a replica is no longer read from once its master is
// replaced by a newer server, although the connections to the replica stay open.
func TestOlderReplicaServesNoReads(t *testing.T) {
	suite.FullOnly(t, "needs two servers")
	for _, kind := range slices.Sorted(maps.Keys(replicaListeners)) {
		t.Run(kind, func(t *testing.T) {
			env := newReplicaEnv(t, kind, redistest.Options{Server: "valkey-8", Replicas: 1})
			older, newer := env.cluster.Nodes[1], redistest.New(t, redistest.Options{Server: "valkey-9"}).Nodes[0]
			follow := func(n, master *redistest.Node) {
				host, port, _ := strings.Cut(master.Addr, ":")
				env.doOnNode(n, "REPLICAOF", host, port)
				eventually(t, "the link to be up", func() bool {
					info, _ := n.Info(t.Context(), "replication")
					return info["master_link_status"] == "up"
				})
			}
			follow(newer, env.cluster.Nodes[0])
			a := env.dialReplicaReader()
			env.doOnNode(newer, "REPLICAOF", "NO", "ONE")
			follow(older, newer)
			env.switchMaster(newer.Addr)
			env.waitForServingView(newer.Addr)
			if listener := env.cfg.Listeners[0]; listener.Role == config.RoleReplica && env.group.ReplicaSelector(listener).View().Master == older.Addr {
				t.Error("the older replica still serves under the View of the newer master")
			}
			env.announceReplicas(newer, older)
			if listener := env.cfg.Listeners[0]; listener.Role == config.RoleReplica {
				eventually(t, "the replica to be refused", func() bool {
					return strings.Contains(env.group.ReplicaSelector(listener).Reason(), "may skip writes")
				})
			}
			eventually(t, "reads to avoid the older replica", func() bool {
				env.doOnNode(older, "CONFIG", "RESETSTAT")
				env.keepReading(a)
				info, err := older.Info(t.Context(), "commandstats")
				return err == nil && info["cmdstat_get"] == ""
			})
		})
	}
}

// TestOlderFormerMasterDoesNotConfirm covers the time after a switchover in which the old master
// already replicates, but the Sentinels do not list it yet.
func TestOlderFormerMasterDoesNotConfirm(t *testing.T) {
	suite.FullOnly(t, "needs two servers")
	older := redistest.New(t, redistest.Options{Server: "valkey-8"}).Nodes[0]
	newer := redistest.New(t, redistest.Options{Server: "valkey-9"}).Nodes[0]
	makeReplicaOf(t, newer, older.Addr)
	env := newTestEnv(t, older.Addr, withAcknowledge(1, time.Second), func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(1500 * time.Millisecond) })
	a := env.dial()
	a.retryUntilPrefix(ok, "SET", "k", "1")
	env.doOnNode(newer, "REPLICAOF", "NO", "ONE")
	makeReplicaOf(t, older, newer.Addr)
	env.switchMaster(newer.Addr)
	for range 2 {
		a.doExpectPrefix("-", "SET", "k", "2")
	}
}
