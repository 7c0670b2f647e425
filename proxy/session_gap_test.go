package proxy

import (
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// Writes that overrun the backlog between two probes, and a partial resynchronization, are no gap.
// A full one is, even if the next writes overrun the new backlog too.
func TestOnlyFullResyncClosesReplicaSubscriber(t *testing.T) {
	suite.Slow(t)
	c := redistest.New(t, redistest.Options{Replicas: 1, Args: []string{"--repl-backlog-size", "16kb", "--repl-diskless-sync-delay", "0"}})
	env, master, replica := newReplicaRoleEnv(t, c), c.Nodes[0], c.Nodes[1]
	large := strings.Repeat("x", 200<<10)
	selector := env.group.ReplicaSelector(env.cfg.Listeners[0])
	awaitProbe := func() {
		now := time.Now()
		eventually(t, "a probe of the replica", func() bool { return env.group.Choices()["mymaster"].Position.At.After(now) })
	}
	eventually(t, "a link that is older than a probe", func() bool {
		_, rest, _ := strings.Cut(fmt.Sprint(env.doOnNode(replica, "CLIENT", "LIST", "TYPE", "master")), " age=")
		age, _ := strconv.Atoi(strings.Fields(rest + " 0")[0])
		return age >= 3
	})
	subscriber := env.dial()
	subscriber.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")

	env.doOnNode(master, "CLIENT", "KILL", "TYPE", "replica")
	env.doOnNode(master, "PUBLISH", "ch", "late")
	subscriber.expect(array(bulk("message"), bulk("ch"), bulk("late")))
	env.doOnNode(master, "PUBLISH", "ch", large)
	subscriber.expect(array(bulk("message"), bulk("ch"), bulk(large)))
	awaitProbe()
	awaitProbe()
	if gaps := selector.View().Gaps; gaps != 0 {
		t.Fatalf("Gaps = %d before the full resynchronization", gaps)
	}

	must(t, replica.Freeze())
	env.doOnNode(master, "CLIENT", "KILL", "TYPE", "replica")
	for range 20 { // Redis 7 trims its backlog in steps
		env.doOnNode(master, "PUBLISH", "ch", large)
	}
	must(t, replica.Thaw())
	eventually(t, "the subscriber to be closed", func() bool {
		env.doOnNode(master, "SET", "k", large)
		return env.counters().Closed["missed_messages"] == 1
	})
	subscriber.expectClosed()
}

func TestSubscriberIsClosedIfSameMasterReturns(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	one.Kill()
	env.switchMaster(two.Addr)
	eventually(t, "the subscription to be restored", func() bool { return env.doOnNode(two, "PUBLISH", "ch", "x") == int64(1) })
	c.expect(array(bulk("message"), bulk("ch"), bulk("x")))

	env.proxy.forEachSession(func(l *loop, s *session) { l.onUpstreamClosed(s.upstream, syscall.ETIMEDOUT) }) // as after failed keepalives
	c.expectClosed()
	if closed := env.counters().Closed; closed["missed_messages"] != 1 {
		t.Errorf("closed = %v, want one for missed_messages", closed)
	}
}

func TestRefusalInTransactionKeepsSubscription(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.doExpectPrefix("%", "HELLO", "3")
	c.doExpectPrefix(">", "SUBSCRIBE", "ch")
	connection := func() string {
		return strings.Fields(fmt.Sprint(env.doOnNode(node, "CLIENT", "LIST", "TYPE", "pubsub")))[0]
	}
	before := connection()
	c.send(encodePipeline("MULTI", "SYNC", "EXEC"))
	c.expect(ok)
	c.expectPrefix("-ERR replication")
	c.expectPrefix("-EXECABORT ")
	if after := connection(); after != before {
		t.Errorf("the subscription has moved from %s to %s, and may have missed messages", before, after)
	}
}

func TestExpiredPingKeepsSubscription(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, withLongFence, func(cfg *config.Config) { cfg.Hold.MaxWait = 0 })
	c := env.dial()
	c.doExpectPrefix("*3", "SUBSCRIBE", "ch")
	env.fenceMaster()
	env.waitForViewApplied()
	c.doExpectPrefix("-MASTERDOWN ", "PING")
	env.doOnNode(node, "PUBLISH", "ch", "x")
	env.abortFailover()
	c.expect(array(bulk("message"), bulk("ch"), bulk("x")))
	c.doExpect(array(bulk("pong"), bulk("")), "PING")
}

func TestLateRepliesToExpiredCommandsKeepSubscription(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, withLongFence, func(cfg *config.Config) { cfg.Hold.MaxWait = 0 })
	env.doOnNode(node, "SET", "large", strings.Repeat("x", 1<<20))
	c := env.dial()
	c.doExpectPrefix("%", "HELLO", "3")
	c.doExpectPrefix(">", "SUBSCRIBE", "ch")
	must(t, node.Freeze())
	c.send(encodePipeline("GET large", "PING"))
	eventually(t, "the commands to be sent", func() (sent bool) {
		env.proxy.forEachSession(func(_ *loop, s *session) { sent = s.pending.CurrentFullySent() })
		return sent
	})
	env.fenceMaster()
	c.sendCommand("PING")
	for range 3 {
		c.expectPrefix("-MASTERDOWN ")
	}
	must(t, node.Thaw())
	env.doOnNode(node, "PUBLISH", "ch", "x")
	c.expect(">3\r\n" + bulk("message") + bulk("ch") + bulk("x"))
	env.abortFailover()
	env.waitForServingView(node.Addr)
	c.doExpect(bulk("next"), "ECHO", "next")
}
