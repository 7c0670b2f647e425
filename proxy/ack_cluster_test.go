package proxy

import (
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// These tests check on real servers what internal/sim/scenario_ack_replicas_test.go checks in
// simulated time.

// newAckClusterEnv starts a proxy in front of real nodes and one real Sentinel.
func newAckClusterEnv(t *testing.T, opts redistest.Options, overrides ...func(*config.Config)) (*testEnv, *redistest.Cluster) {
	t.Helper()
	opts.Sentinels, opts.DownAfter = 1, 3*time.Second
	c := redistest.New(t, opts)
	env := newTestEnvWithSentinels(t, c.SentinelAddrs(), overrides...)
	env.waitUntilServing(c.Nodes[0].Addr)
	env.dial().retryUntilPrefix(ok, "SET", "k", "0")
	return env, c
}

func TestDistantReplicaConfirmsWrites(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	relay := delayReplication(t, c, 0)[0]
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout))
	a := env.dial()
	a.retryUntilPrefix(ok, "SET", "n", "0")
	relay.SetDelay(400 * time.Millisecond)
	a.doExpect(integer(1), "INCR", "n")
	if got := env.doOnNode(c.Nodes[1], "GET", "n"); got != "1" {
		t.Errorf("the replica has %v after the write was acknowledged, want 1", got)
	}
}

func TestFrozenReplicaIsShortageWithoutTraffic(t *testing.T) {
	suite.FullOnly(t, "waits for timeouts of real servers")
	env, c, a, _ := newEnvWithFrozenReplica(t)
	eventually(t, "the replica to count as silent", func() bool { return env.tracker.View().ReplicaSet().Lacks(1) })
	a.doExpectPrefix("-NOREPLICAS not enough replicas are connected to the master: 0 connected, 1 required", "SET", "new", "1")
	a.doExpect(integer(0), "EXISTS", "new")
	must(t, c.Nodes[1].Thaw())
	a.retryUntilPrefix(ok, "SET", "new", "1")
}

func TestAckAllSurvivesStoppedReplicas(t *testing.T) {
	suite.FullOnly(t, "waits for timeouts of real servers")
	env, c := newAckClusterEnv(t, redistest.Options{Replicas: 3, Priorities: []int{100, 10, 100, 100}}, withAcknowledge(config.AckAll, 3*time.Second))
	a := env.dial()
	for _, replica := range []*redistest.Node{c.Nodes[3], c.Nodes[1]} {
		stopped := make(chan struct{})
		go func() { replica.Stop(); close(stopped) }()
		for after := 0; after < 20; {
			a.doExpect(ok, "SET", "k", "1")
			select {
			case <-stopped:
				after++
			default:
			}
		}
	}
}

func TestAckAllRequiresPreferredReplica(t *testing.T) {
	suite.FullOnly(t, "waits for timeouts of real servers")
	env, c := newAckClusterEnv(t, redistest.Options{Replicas: 2, Priorities: []int{100, 100, 10}}, withAcknowledge(config.AckAll, 200*time.Millisecond))
	master, preferred := c.Nodes[0], c.Nodes[2]
	env.doOnNode(preferred, "CONFIG", "SET", "masteruser", "nobody")
	env.doOnNode(preferred, "CONFIG", "SET", "masterauth", "wrong")
	env.doOnNode(preferred, "CLIENT", "KILL", "TYPE", "master")
	a := env.dial()
	eventually(t, "the replica to be missed", func() bool { return env.tracker.View().ReplicaSet().Preferred == preferred.Addr })
	a.retryUntilPrefix("-NOREPLICAS not enough replicas are connected to the master: 1 connected, 2 required, including "+preferred.Addr, "SET", "k", "1")
	master.Kill()
	env.waitUntilServing(preferred.Addr) // it would have lost an acknowledged write
}

// TestWritesWaitForFullCopyAfterFailover uses the default repl-diskless-sync-delay of Redis 7.
func TestWritesWaitForFullCopyAfterFailover(t *testing.T) {
	suite.FullOnly(t, "waits for timeouts of real servers")
	args := []string{"--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "5", "--min-replicas-to-write", "1"}
	env, c := newAckClusterEnv(t, redistest.Options{Replicas: 2, Args: args, Priorities: []int{100, 10, 100}}, withAcknowledge(1, time.Second), func(cfg *config.Config) {
		cfg.Hold.MaxWait = config.Duration(time.Minute)
		cfg.Listeners = append(cfg.Listeners, cfg.Listeners[0])
		cfg.Listeners[1].Acknowledge = config.AckMaster
	})
	write, script := env.dial(), dialTo(t, *env.proxy.listeners[1].boundAddr.Load())
	awaitReplicasAcked(t, c) // after a diskless sync, a replica gets no writes until its first ACK
	var publisher sync.WaitGroup
	t.Cleanup(publisher.Wait)
	publisher.Go(func() { // puts the other replica ahead of the promoted one, so that it needs a full copy
		for ; t.Context().Err() == nil; time.Sleep(2 * time.Millisecond) {
			_, _ = c.Nodes[0].Do(t.Context(), "PUBLISH", "advance the offset", "")
		}
	})
	must(t, c.Failover(t.Context()))
	for n, after := 1, 0; after < 10; n++ {
		script.sendCommand("EVAL", "return redis.call('INCR', 's')", "0")
		write.doExpect(integer(n), "INCR", "n")
		script.expect(integer(n))
		if env.tracker.View().Master == c.Nodes[1].Addr {
			after++
		}
	}
	if stats := env.doOnNode(c.Nodes[1], "INFO", "stats").(string); strings.Contains(stats, "sync_full:0") {
		t.Error("the new master sent no full copy")
	}
}

func TestAckPublishesNothingToSubscribers(t *testing.T) {
	env, c, a, _ := newEnvWithFrozenReplica(t)
	subscriber := env.dial()
	subscriber.doExpectPrefix("*3", "PSUBSCRIBE", "*")
	a.sendCommand("SET", "k", "1")
	a.expectNoReply(100 * time.Millisecond)
	must(t, c.Nodes[1].Thaw())
	a.expect(ok)
	a.doExpect(integer(1), "PUBLISH", "news", "first")
	subscriber.expect(array(bulk("pmessage"), bulk("*"), bulk("news"), bulk("first")))
}

// TestAckDoesNotFallBackToPublish covers a server without SPUBLISH, such as Redis 6.2.
func TestAckDoesNotFallBackToPublish(t *testing.T) {
	env, a, _, acked := newScriptedAckEnv(t, withAcknowledge(1, testTimeout))
	acked.Store(100)
	env.dial().doExpect(ok, "SET", "k", "1")
	if n := a.CountCommands("PUBLISH"); n != 0 {
		t.Errorf("PUBLISH was sent %d times, want 0", n)
	}
}

// TestStrongReadNeedsFreshConfirmation checks that a read waits even though the replica has
// confirmed everything that was written.
func TestStrongReadNeedsFreshConfirmation(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout), func(cfg *config.Config) { cfg.Listeners[0].Consistency = config.Strong })
	a, b, large := env.dial(), env.dial(), strings.Repeat("x", 1<<20)
	a.doExpect(ok, "SET", "k", large)
	awaitReplicasAcked(t, c)
	must(t, c.Nodes[1].Freeze())
	a.sendCommand("GET", "k")
	b.doExpect(pong, "PING")
	b.sendCommand("EVAL", "return redis.call('LPOP', 'k')", "0")
	a.expectNoReply(200 * time.Millisecond)
	b.expectNoReply(time.Millisecond)
	must(t, c.Nodes[1].Thaw())
	a.expect(bulk(large))
	b.expectPrefix("-")
}

func TestOlderReplicaDoesNotConfirm(t *testing.T) {
	env, a, older, acked := newScriptedAckEnv(t, withAcknowledge(1, 100*time.Millisecond))
	acked.Store(100)
	c := env.dial()
	c.retryUntilPrefix(ok, "SET", "k", "1")
	older.Handle("INFO", redistest.Raw(bulk("redis_version:5.0.0\r\nrole:slave\r\n")))
	host, port, _ := strings.Cut(older.Addr(), ":")
	a.Handle("ROLE", redistest.Raw(array(bulk("master"), integer(100), array(array(bulk(host), bulk(port), bulk("100"))))))
	a.Update(func(st *redistest.NodeState) { st.Replicas = []string{older.Addr()} })
	env.announceReplicas(nil, &redistest.Node{Name: "older", Addr: older.Addr()})
	eventually(t, "the older replica to replace the first one", func() bool {
		replicas := env.tracker.View().Replicas()
		return len(replicas) == 1 && replicas[0].Address == older.Addr() && replicas[0].Older
	})
	c.retryUntilPrefix("-NOREPLICAS not enough replicas are connected to the master: 0 connected", "SET", "k", "2")
	if r := env.tracker.View().Replicas()[0]; !r.Older || r.Fit(&config.Listener{}) {
		t.Errorf("replica = %+v, want one that is older and not fit for reads", r)
	}
}
