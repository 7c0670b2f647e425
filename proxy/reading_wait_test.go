package proxy

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

func maxWaitOf(d time.Duration) func(*config.Config) {
	return func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(d) }
}

// readerAhead returns a client that has seen a write which the only replica will not get.
func (w replicaWorld) readerAhead() *client {
	w.t.Helper()
	a := w.answeredByReplica()
	w.do(w.c.Nodes[1], "CONFIG", "SET", "masterauth", "wrong")
	w.do(w.c.Nodes[0], "CLIENT", "KILL", "TYPE", "replica")
	a.want(ok, "SET", "k", "new")
	a.want(bulk("new"), "GET", "k")
	return a
}

func (w replicaWorld) killMaster() {
	w.t.Helper()
	w.c.Nodes[0].Kill()
	eventually(w.t, "the master to be missed", func() bool { return !w.tracker.View().Serving() })
	w.applied()
}

// awaitCounted waits until the only client counts as waiting.
func (w replicaWorld) awaitCounted() {
	w.t.Helper()
	eventually(w.t, "the client to be counted", func() bool {
		all := w.p.Clients()
		return w.p.Stats().Masters[0].Waiting == 1 && len(all) == 1 && all[0].State == "waiting" && all[0].Waits > 0
	})
}

// getsAt returns how many GET commands a node has executed.
func (w replicaWorld) getsAt(n *redistest.Node) int {
	info, err := n.Info(w.ctx, "commandstats")
	if err != nil {
		w.t.Fatal(err)
	}
	calls, _, _ := strings.Cut(strings.TrimPrefix(info["cmdstat_get"], "calls="), ",")
	count, _ := strconv.Atoi(calls)
	return count
}

// TestReadAheadOfReplicasExpires, and is not repeated at the replica meanwhile.
func TestReadAheadOfReplicasExpires(t *testing.T) {
	nobodyLeaves(t)
	for _, maxWait := range []time.Duration{0, 1500 * time.Millisecond} {
		t.Run(maxWait.String(), func(t *testing.T) {
			w := newReplicaWorld(t, "session", redistest.Options{Replicas: 1}, maxWaitOf(maxWait))
			a := w.readerAhead()
			w.killMaster()
			before := w.getsAt(w.c.Nodes[1])
			a.send(lines("GET k", "GET k", "GET k"))
			if maxWait > 0 {
				w.awaitCounted()
			}
			for range 3 {
				a.expectPrefix("-MASTERDOWN ")
			}
			if n := w.getsAt(w.c.Nodes[1]) - before; n > 6 {
				t.Errorf("the replica has executed %d reads for 3", n)
			}
		})
	}
}

// TestReadAheadOfReplicasIsAnswered when the master serves again, or when the replica has caught up.
func TestReadAheadOfReplicasIsAnswered(t *testing.T) {
	nobodyLeaves(t)
	for _, by := range []string{"master", "replica"} {
		t.Run(by, func(t *testing.T) {
			w := newReplicaWorld(t, "session", redistest.Options{Replicas: 1}, maxWaitOf(time.Minute))
			a := w.readerAhead()
			w.fence()
			w.applied()
			a.cmd("GET", "k")
			w.awaitCounted()
			if by == "master" {
				w.abort()
			} else {
				w.do(w.c.Nodes[1], "CONFIG", "SET", "masterauth", "")
			}
			a.expect(bulk("new"))
		})
	}
}

// TestReadAtUnusableReplicaExpires while there is no master. Further attempts do not extend its time.
func TestReadAtUnusableReplicaExpires(t *testing.T) {
	for name, harm := range map[string]func(*testing.T, replicaWorld, *redistest.Node){
		"frozen": func(t *testing.T, _ replicaWorld, n *redistest.Node) { must(t, n.Freeze()) },
		"refusing": func(_ *testing.T, w replicaWorld, n *redistest.Node) {
			w.do(n, "CONFIG", "SET", "replica-serve-stale-data", "no")
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newReplicaWorld(t, "eventual", redistest.Options{Replicas: 1}, maxWaitOf(3*maxBackoff))
			a := w.answeredByReplica()
			w.killMaster()
			harm(t, w, w.c.Nodes[1])
			a.cmd("GET", "k")
			w.awaitCounted()
			a.expectPrefix("-MASTERDOWN no master ")
		})
	}
}

// TestReadAtFrozenReplicaExpires with role: replica, once the Sentinels consider it down.
func TestReadAtFrozenReplicaExpires(t *testing.T) {
	for _, kind := range []string{"shared", "dedicated"} {
		t.Run(kind, func(t *testing.T) {
			w := newReplicaWorld(t, kind, redistest.Options{Replicas: 1})
			a := w.answeredByReplica()
			must(t, w.c.Nodes[1].Freeze())
			a.cmd("GET", "k")
			eventually(t, "the read to be sent", func() bool { return w.p.Clients()[0].State == "active" })
			w.sentinel.Update(func(st *redistest.SentinelState) { st.Masters[masterName].Replicas[0].Flags = "s_down,slave" })
			a.expectPrefix("-MASTERDOWN no replica ")
		})
	}
}
