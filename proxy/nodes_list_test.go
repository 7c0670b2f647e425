package proxy

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel"
)

// withEveryUseOfReplicas configures the listeners for replicaClients.
func withEveryUseOfReplicas(cfg *config.Config) {
	cfg.Listeners = slices.Repeat(cfg.Listeners, 4)
	withReplicaReads(cfg)
	cfg.Listeners[1].Role = config.RoleReplica
	cfg.Listeners[2].Acknowledge, cfg.Listeners[2].AcknowledgeTimeout = 2, config.Duration(testTimeout)
	cfg.Listeners[3].Acknowledge, cfg.Listeners[3].AcknowledgeTimeout = config.AckAll, config.Duration(testTimeout)
}

// replicaClients are clients that depend on the two replicas of a cluster.
type replicaClients struct {
	env                *testEnv
	cluster            *redistest.Cluster
	reader, subscriber *client   // role: replica
	writers            []*client // acknowledge
	writes             int
}

func (env *testEnv) dialReplicaClients(c *redistest.Cluster) *replicaClients {
	env.t.Helper()
	dial := func(listener int) *client {
		a := dialTo(env.t, env.proxy.Stats().Listeners[listener].Address)
		env.clients = append(env.clients, a)
		return a
	}
	rc := &replicaClients{env: env, cluster: c, reader: dial(1), subscriber: dial(1), writers: []*client{dial(2), dial(3)}}
	rc.subscriber.doExpect(array(bulk("subscribe"), bulk("news"), integer(1)), "SUBSCRIBE", "news")
	return rc
}

// expectServed uses each client once.
func (rc *replicaClients) expectServed() {
	for _, w := range rc.writers {
		rc.writes++
		w.doExpect(integer(rc.writes), "INCR", "n")
		rc.reader.doExpect(bulk(strconv.Itoa(rc.writes)), "GET", "n")
	}
	rc.env.doOnNode(rc.cluster.Nodes[0], "PUBLISH", "news", rc.writes)
	rc.subscriber.expect(array(bulk("message"), bulk("news"), bulk(strconv.Itoa(rc.writes))))
}

func (env *testEnv) dryRunSwitchover() error {
	return env.group.Switchover(env.ctx, sentinel.Switchover{Master: masterName, DryRun: true, Timeout: testTimeout,
		Drain: func(context.Context) error { return nil }, Say: func(string) {}})
}

// waitForEvents waits until holdfast has subscribed to all three Sentinels.
func (env *testEnv) waitForEvents() {
	env.t.Helper()
	eventually(env.t, "the subscriptions to the Sentinels", func() bool {
		return len(slices.DeleteFunc(env.group.Stats().Sentinels, func(s sentinel.SentinelStats) bool { return !s.Subscribed || len(s.Masters) == 0 })) == 3
	})
}

// resetSentinels resets the n Sentinels with the lowest addresses, and returns them. They know no
// replica until awaitDiscovery.
func resetSentinels(t *testing.T, c *redistest.Cluster, n int) []*redistest.Node {
	t.Helper()
	reset := slices.SortedFunc(slices.Values(c.Sentinels), func(a, b *redistest.Node) int { return strings.Compare(a.Addr, b.Addr) })[:n]
	pauseDiscovery(t, reset)
	doOnEach(t, reset, "SENTINEL", "RESET", masterName)
	return reset
}

func TestClientsDoNotNoticeSentinelReset(t *testing.T) {
	for _, tc := range []struct {
		name        string
		sentinels   int
		beforeStart bool
	}{{"one", 1, false}, {"all", 3, false}, {"one before the start", 1, true}, {"all before the start", 3, true}} {
		t.Run(tc.name, func(t *testing.T) {
			c := startSteadyCluster(t, redistest.Options{Replicas: 2})
			if tc.beforeStart {
				resetSentinels(t, c, tc.sentinels)
			}
			env := newEnvForCluster(t, c, withEveryUseOfReplicas)
			clients := env.dialReplicaClients(c)
			clients.expectServed()
			if !tc.beforeStart {
				env.waitForListed(resetSentinels(t, c, tc.sentinels), 0)
			}
			env.repeatForProbes(2, clients.expectServed)
			env.writeAndAwaitReplicaRead("k", "v")

			awaitDiscovery(t, c, 2)
			env.waitForListed(c.Sentinels, 2)
			env.repeatForProbes(1, clients.expectServed)
		})
	}
}

func TestSwitchoverDryRunAfterSentinelReset(t *testing.T) {
	c := startSteadyCluster(t, redistest.Options{Replicas: 2})
	env := newEnvForCluster(t, c)
	env.waitForEvents()
	env.waitForListed(resetSentinels(t, c, 1), 0)
	env.repeatForProbes(1, func() { must(t, env.dryRunSwitchover()) })

	env.waitForListed(resetSentinels(t, c, 3), 0)
	for _, s := range c.Sentinels {
		eventually(t, s.Name+" to find the other Sentinels", func() bool {
			time.Sleep(commandPause)
			_, err := s.Do(t.Context(), "SENTINEL", "CKQUORUM", masterName)
			return err == nil
		})
	}
	if err := env.dryRunSwitchover(); err == nil {
		t.Error("the dry run passed, although no Sentinel knows a replica to promote")
	}
	awaitDiscovery(t, c, 2)
	eventually(t, "the dry run to pass", func() bool { return env.dryRunSwitchover() == nil })
}

// startClusterWithHostNames starts two replicas that the master lists by name, and the Sentinels by
// address.
func startClusterWithHostNames(t *testing.T) *redistest.Cluster {
	t.Helper()
	return startSteadyCluster(t, redistest.Options{Replicas: 2,
		Args: []string{"--replica-announce-ip", "localhost"}, SentinelConf: []string{"sentinel resolve-hostnames yes"}})
}

func TestReplicasThatAnnounceHostNamesAreUsed(t *testing.T) {
	c := startClusterWithHostNames(t)
	env := newEnvForCluster(t, c, withEveryUseOfReplicas)
	env.repeatForProbes(2, env.dialReplicaClients(c).expectServed)
	env.writeAndAwaitReplicaRead("k", "v")
	if v := env.tracker.View(); len(v.Replicas()) != 2 || countLinkedReplicas(v) != 2 {
		t.Errorf("replicas = %+v, want two, both linked", v.Replicas())
	}
	env.waitForEvents()
	must(t, env.dryRunSwitchover())
}

// TestHostNamesConfirmWithoutInfoRight has only ROLE show the names.
func TestHostNamesConfirmWithoutInfoRight(t *testing.T) {
	for name, n := range map[string]config.Replicas{"one": 1, "all": config.AckAll} {
		t.Run(name, func(t *testing.T) {
			c := startClusterWithHostNames(t)
			doOnEach(t, c.Nodes, "ACL", "SETUSER", "holdfast", "on", ">secret", "~*", "&*", "+@all", "-info")
			env := newEnvForCluster(t, c, withAcknowledge(n, testTimeout), func(cfg *config.Config) {
				cfg.Redis.Username, cfg.Redis.Password = "holdfast", "secret"
			})
			a := env.dial()
			env.repeatForProbes(2, func() { a.doExpect(ok, "SET", "k", "v") })
			if replicas := env.tracker.View().Replicas(); len(replicas) != 2 {
				t.Errorf("replicas = %+v, want two", replicas)
			}
		})
	}
}

// TestMaxLagExcludesOnlyLaggingReplica writes much more than max_lag between two acknowledgements of
// the replica, which are a second apart.
func TestMaxLagExcludesOnlyLaggingReplica(t *testing.T) {
	const maxLag = 256 << 10
	c := startSteadyCluster(t, redistest.Options{Replicas: 1})
	env := newEnvForCluster(t, c, func(cfg *config.Config) {
		cfg.Listeners[0].Role, cfg.Listeners[0].MaxLag = config.RoleReplica, config.Lag{Bytes: maxLag}
	})
	master, replica, selector := c.Nodes[0], c.Nodes[1], env.group.ReplicaSelector(env.cfg.Listeners[0])
	reader, subscriber := env.dial(), env.dial()
	subscriber.doExpect(array(bulk("subscribe"), bulk("news"), integer(1)), "SUBSCRIBE", "news")
	n, padding := 0, strings.Repeat("x", maxLag/8)
	write := func() {
		n++
		env.doOnNode(master, "MSET", "padding", padding, "n", n)
	}
	env.repeatForProbes(4, func() {
		write()
		// WAIT would make the replica acknowledge.
		eventually(t, "the replica to be level", func() bool { return env.doOnNode(replica, "GET", "n") == strconv.Itoa(n) })
		if r := env.tracker.View().Replicas()[0]; !r.Fit(&env.cfg.Listeners[0]) {
			t.Fatalf("a replica that is at most one write behind is excluded: %+v", r)
		}
		reader.doExpect(bulk(strconv.Itoa(n)), "GET", "n")
	})
	env.doOnNode(master, "PUBLISH", "news", "level")
	subscriber.expect(array(bulk("message"), bulk("news"), bulk("level")))

	// A paused replica applies nothing, but still answers and acknowledges.
	env.doOnNode(replica, "CLIENT", "PAUSE", time.Hour.Milliseconds(), "WRITE")
	for range 16 {
		write()
	}
	eventually(t, "the lagging replica to be excluded", func() bool {
		r := env.tracker.View().Replicas()[0]
		return r.LinkUp && r.Lag > maxLag && !selector.View().Serving()
	})
	env.waitForViewApplied()
	reader.sendCommand("GET", "n")
	env.doOnNode(replica, "CLIENT", "UNPAUSE")
	reader.expect(bulk(strconv.Itoa(n)))
}
