package proxy

import (
	"strings"
	"sync"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// TestReplicaOverMaxLagIsSkipped is not read from until it has caught up, though its link is up and
// clients accept old data.
func TestReplicaOverMaxLagIsSkipped(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReading(t, c, func(cfg *config.Config) {
		cfg.Listeners[0].Consistency, cfg.Listeners[0].MaxLag = config.Eventual, config.Lag{Bytes: 1000}
	})
	a := env.dial()
	readsFromReplica := func() bool {
		before, _ := env.readAt()
		a.ask("EXISTS", "k")
		n, _ := env.readAt()
		return n > before
	}
	eventually(t, "the replica to answer", readsFromReplica)
	env.do(c.Nodes[1], "CLIENT", "PAUSE", "600000", "WRITE") // it applies nothing, and still acknowledges
	env.do(c.Nodes[0], "SET", "k", strings.Repeat("x", 2000))
	eventually(t, "the master to answer", func() bool {
		for range 10 {
			if a.ask("EXISTS", "k") != integer(1) {
				return false
			}
		}
		return countLinkedReplicas(env.tracker.View()) == 1
	})
	env.do(c.Nodes[1], "CLIENT", "UNPAUSE")
	eventually(t, "the replica to answer again", readsFromReplica)
}

// TestReplicaLoadingErrorIsHidden its data answers -LOADING, which no client gets.
func TestReplicaLoadingErrorIsHidden(t *testing.T) {
	for _, consistency := range []config.Consistency{config.BySession, config.Eventual} {
		t.Run(string(consistency), func(t *testing.T) {
			// With these, loading takes ten seconds, and the replica answers after each key.
			c := redistest.New(t, redistest.Options{Replicas: 1, Args: []string{"--enable-debug-command", "yes",
				"--rdbcompression", "no", "--key-load-delay", "1000", "--loading-process-events-interval-bytes", "1024"}})
			replica := c.Nodes[1]
			var loading sync.WaitGroup
			defer loading.Wait()
			defer replica.Kill()
			env := newReading(t, c, func(cfg *config.Config) { cfg.Listeners[0].Consistency = consistency })
			env.do(c.Nodes[0], "SET", "k", "v")
			eventually(t, "the key to arrive", func() bool { return env.do(replica, "EXISTS", "k") == int64(1) })
			env.do(replica, "DEBUG", "POPULATE", "10000", "ballast", "1024")
			env.do(replica, "SAVE")
			a := env.reader("k", "v")
			loading.Go(func() { replica.Do(t.Context(), "DEBUG", "RELOAD", "NOSAVE") })
			eventually(t, "the replica to refuse reads", func() bool {
				a.want(bulk("v"), "GET", "k")
				info, err := replica.Info(t.Context(), "commandstats")
				return err == nil && !strings.Contains(info["cmdstat_get"], "rejected_calls=0,")
			})
		})
	}
}

// TestRequeueBatchPreservesReadBuffer: it is withdrawn while the replies to other clients are
// still in that buffer.
func TestRequeueBatchPreservesReadBuffer(t *testing.T) {
	env, _, _ := twoNodes(t, longFence)
	c := env.dial()
	c.want(pong, "PING")
	env.fence()
	env.applied()
	env.onLoop(env.p.loops[0], func(l *loop) {
		c.cmd("GET", "k") // unread, because the loop is here
		const replies = "$5\r\nother\r\n"
		copy(l.buf, replies)
		for s := range l.allSessions() {
			s.in.mayHaveMore, s.in.backlog.socketDrained = true, false
			l.replicas.requeueBatch(&readBatch{session: s, replica: &replicaConn{retryBackend: s.backend}, cmds: []byte(line("GET j")), startedAt: l.now}, false)
		}
		if got := string(l.buf[:len(replies)]); got != replies {
			t.Errorf("the buffer holds %q", got)
		}
	})
	env.abort()
	c.expect("$-1\r\n", "$-1\r\n")
}
