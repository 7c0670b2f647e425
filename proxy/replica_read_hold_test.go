package proxy

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

func withMaxWait(d time.Duration) func(*config.Config) {
	return func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(d) }
}

// clientAheadOfReplica breaks replication and returns a client that has seen a write that the only
// replica lacks.
func (env replicaEnv) clientAheadOfReplica() *client {
	env.t.Helper()
	a := env.dialReplicaReader()
	env.doOnNode(env.cluster.Nodes[1], "CONFIG", "SET", "masterauth", "wrong")
	env.doOnNode(env.cluster.Nodes[0], "CLIENT", "KILL", "TYPE", "replica")
	a.doExpect(ok, "SET", "k", "new")
	a.doExpect(bulk("new"), "GET", "k")
	return a
}

func (env replicaEnv) killMaster() {
	env.t.Helper()
	env.cluster.Nodes[0].Kill()
	eventually(env.t, "the View to stop serving", func() bool { return !env.tracker.View().Serving() })
	env.waitForViewApplied()
}

// awaitClientWaiting waits until the statistics report the only client as waiting.
func (env replicaEnv) awaitClientWaiting() {
	env.t.Helper()
	eventually(env.t, "the client to be reported as waiting", func() bool {
		all := env.proxy.Clients()
		return env.proxy.Stats().Masters[0].Waiting == 1 && len(all) == 1 && all[0].State == "waiting" && all[0].Waits > 0
	})
}

// countGets returns the number of GET commands that n has executed.
func (env replicaEnv) countGets(n *redistest.Node) int {
	info, err := n.Info(env.ctx, "commandstats")
	if err != nil {
		env.t.Fatal(err)
	}
	calls, _, _ := strings.Cut(strings.TrimPrefix(info["cmdstat_get"], "calls="), ",")
	count, _ := strconv.Atoi(calls)
	return count
}

// Without a master, a read by a client that is ahead of the replicas expires. It is not retried
// continually on the replica in the meantime.
func TestReadAheadOfReplicasExpires(t *testing.T) {
	disableStallRerouting(t)
	for _, maxWait := range []time.Duration{0, 1500 * time.Millisecond} {
		t.Run(maxWait.String(), func(t *testing.T) {
			env := newReplicaEnv(t, "session", redistest.Options{Replicas: 1}, withMaxWait(maxWait))
			a := env.clientAheadOfReplica()
			env.killMaster()
			before := env.countGets(env.cluster.Nodes[1])
			a.send(encodePipeline("GET k", "GET k", "GET k"))
			if maxWait > 0 {
				env.awaitClientWaiting()
			}
			for range 3 {
				a.expectPrefix("-MASTERDOWN ")
			}
			if n := env.countGets(env.cluster.Nodes[1]) - before; n > 6 {
				t.Errorf("the replica executed %d reads for 3 GETs, want at most 6", n)
			}
		})
	}
}

// A read by a client that is ahead of the replicas is answered when the master serves again or the
// replica catches up.
func TestReadAheadOfReplicasIsAnswered(t *testing.T) {
	disableStallRerouting(t)
	for _, answeredBy := range []string{"master", "replica"} {
		t.Run(answeredBy, func(t *testing.T) {
			env := newReplicaEnv(t, "session", redistest.Options{Replicas: 1}, withMaxWait(time.Minute))
			a := env.clientAheadOfReplica()
			env.fenceMaster()
			env.waitForViewApplied()
			a.sendCommand("GET", "k")
			env.awaitClientWaiting()
			if answeredBy == "master" {
				env.abortFailover()
			} else {
				env.doOnNode(env.cluster.Nodes[1], "CONFIG", "SET", "masterauth", "")
			}
			a.expect(bulk("new"))
		})
	}
}

// Without a master, a read on an unusable replica expires. Retries do not extend its deadline.
func TestReadAtUnusableReplicaExpires(t *testing.T) {
	for name, breakReplica := range map[string]func(*testing.T, replicaEnv, *redistest.Node){
		"frozen": func(t *testing.T, _ replicaEnv, n *redistest.Node) { must(t, n.Freeze()) },
		"refusing": func(_ *testing.T, env replicaEnv, n *redistest.Node) {
			env.doOnNode(n, "CONFIG", "SET", "replica-serve-stale-data", "no")
		},
	} {
		t.Run(name, func(t *testing.T) {
			env := newReplicaEnv(t, "eventual", redistest.Options{Replicas: 1}, withMaxWait(3*maxBackoff))
			a := env.dialReplicaReader()
			env.killMaster()
			breakReplica(t, env, env.cluster.Nodes[1])
			a.sendCommand("GET", "k")
			env.awaitClientWaiting()
			a.expectPrefix("-MASTERDOWN no master ")
		})
	}
}

// With role: replica, a read on a frozen replica expires once the Sentinels consider the replica
// down.
func TestReadAtFrozenReplicaExpires(t *testing.T) {
	for _, kind := range []string{"shared", "dedicated"} {
		t.Run(kind, func(t *testing.T) {
			env := newReplicaEnv(t, kind, redistest.Options{Replicas: 1})
			a := env.dialReplicaReader()
			must(t, env.cluster.Nodes[1].Freeze())
			a.sendCommand("GET", "k")
			eventually(t, "the read to be sent", func() bool { return env.proxy.Clients()[0].State == "active" })
			env.sentinel.Update(func(st *redistest.SentinelState) { st.Masters[masterName].Replicas[0].Flags = "s_down,slave" })
			a.expectPrefix("-MASTERDOWN no replica ")
		})
	}
}
