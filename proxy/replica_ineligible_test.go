package proxy

import (
	"strings"
	"sync"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// A replica that is more than max_lag behind gets no reads until it catches up, even if its link is
// up and clients accept stale data.
func TestReplicaOverMaxLagIsSkipped(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c, func(cfg *config.Config) {
		cfg.Listeners[0].Consistency, cfg.Listeners[0].MaxLag = config.Eventual, config.Lag{Bytes: 1000}
	})
	a := env.dial()
	readsFromReplica := func() bool {
		before, _ := env.replicaReadCounts()
		a.do("EXISTS", "k")
		n, _ := env.replicaReadCounts()
		return n > before
	}
	eventually(t, "the replica to answer", readsFromReplica)
	env.doOnNode(c.Nodes[1], "CLIENT", "PAUSE", "600000", "WRITE") // the replica applies no writes, but keeps sending acknowledgements
	env.doOnNode(c.Nodes[0], "SET", "k", strings.Repeat("x", 2000))
	eventually(t, "the master to answer", func() bool {
		for range 10 {
			if a.do("EXISTS", "k") != integer(1) {
				return false
			}
		}
		return countLinkedReplicas(env.tracker.View()) == 1
	})
	env.doOnNode(c.Nodes[1], "CLIENT", "UNPAUSE")
	eventually(t, "the replica to answer again", readsFromReplica)
}

// A replica that is loading its data replies with -LOADING. Clients must never see that error.
func TestReplicaLoadingErrorIsHidden(t *testing.T) {
	for _, consistency := range []config.Consistency{config.BySession, config.Eventual} {
		t.Run(string(consistency), func(t *testing.T) {
			// With these options, loading takes ten seconds and the replica handles commands after
			// each key.
			c := redistest.New(t, redistest.Options{Replicas: 1, Args: []string{"--enable-debug-command", "yes",
				"--rdbcompression", "no", "--key-load-delay", "1000", "--loading-process-events-interval-bytes", "1024"}})
			replica := c.Nodes[1]
			var loading sync.WaitGroup
			defer loading.Wait()
			defer replica.Kill()
			env := newReplicaReadsEnv(t, c, func(cfg *config.Config) { cfg.Listeners[0].Consistency = consistency })
			env.doOnNode(c.Nodes[0], "SET", "k", "v")
			eventually(t, "the key to be replicated", func() bool { return env.doOnNode(replica, "EXISTS", "k") == int64(1) })
			env.doOnNode(replica, "DEBUG", "POPULATE", "10000", "ballast", "1024")
			env.doOnNode(replica, "SAVE")
			a := env.writeAndAwaitReplicaRead("k", "v")
			loading.Go(func() { replica.Do(t.Context(), "DEBUG", "RELOAD", "NOSAVE") })
			eventually(t, "the replica to refuse reads", func() bool {
				a.doExpect(bulk("v"), "GET", "k")
				info, err := replica.Info(t.Context(), "commandstats")
				return err == nil && !strings.Contains(info["cmdstat_get"], "rejected_calls=0,")
			})
		})
	}
}

// A batch can be requeued while the loop's read buffer still contains replies to other clients.
func TestRequeueBatchPreservesReadBuffer(t *testing.T) {
	env, _, _ := newTwoNodeEnv(t, withLongFence)
	c := env.dial()
	c.doExpect(pong, "PING")
	env.fenceMaster()
	env.waitForViewApplied()
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		c.sendCommand("GET", "k") // stays in the socket, because the loop is running this function
		const replies = "$5\r\nother\r\n"
		copy(l.buf, replies)
		for s := range l.allSessions() {
			s.in.mayHaveMore, s.in.socketDrained = true, false
			l.requeueBatch(&readBatch{session: s, replica: &replicaConn{}, cmds: []byte(encodeCommand("GET j")), startedAt: l.now}, false)
		}
		if got := string(l.buf[:len(replies)]); got != replies {
			t.Errorf("read buffer = %q, want it unchanged", got)
		}
	})
	env.abortFailover()
	c.expect("$-1\r\n", "$-1\r\n")
}
