package proxy

import (
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel"
)

// The tests in nodes_*_test.go check, with real nodes and Sentinels, which replicas holdfast knows
// and uses.

// startSteadyCluster starts a cluster with three Sentinels that do not take a slow node for dead.
func startSteadyCluster(t *testing.T, opts redistest.Options) *redistest.Cluster {
	t.Helper()
	suite.Slow(t)
	opts.Sentinels, opts.DownAfter = 3, testTimeout
	c := redistest.New(t, opts)
	awaitReplicasAcked(t, c)
	return c
}

// newEnvForCluster starts a proxy that follows the Sentinels of c, and waits until it is serving.
func newEnvForCluster(t *testing.T, c *redistest.Cluster, overrides ...func(*config.Config)) *testEnv {
	t.Helper()
	bypassRelays := func(cfg *config.Config) {
		cfg.Sentinel.AddressMap = map[string]string{}
		for _, n := range c.Nodes {
			if n.AnnouncedAddr() != n.Addr {
				cfg.Sentinel.AddressMap[n.AnnouncedAddr()] = n.Addr
			}
		}
	}
	env := newTestEnvWithSentinels(t, c.SentinelAddrs(), slices.Insert(overrides, 0, bypassRelays)...)
	if c.Nodes[0].AnnouncedAddr() != c.Nodes[0].Addr {
		t.Cleanup(c.Stop) // new connections of the relays would count as leaks
	}
	env.waitUntilServing(c.Nodes[0].Addr)
	return env
}

func doOnEach(t *testing.T, nodes []*redistest.Node, args ...any) {
	t.Helper()
	for _, n := range nodes {
		_, err := n.Do(t.Context(), args...)
		must(t, err)
	}
}

// pauseDiscovery keeps Sentinels from sending INFO, by which they find replicas every ten seconds.
func pauseDiscovery(t *testing.T, sentinels []*redistest.Node) {
	t.Helper()
	doOnEach(t, sentinels, "SENTINEL", "DEBUG", "INFO-PERIOD", time.Hour.Milliseconds())
}

// awaitDiscovery makes the Sentinels send INFO often, and waits until each lists n replicas.
func awaitDiscovery(t *testing.T, c *redistest.Cluster, n int) {
	t.Helper()
	doOnEach(t, c.Sentinels, "SENTINEL", "DEBUG", "INFO-PERIOD", 500)
	for _, s := range c.Sentinels {
		eventually(t, s.Name+" to update its replicas", func() bool {
			time.Sleep(commandPause)
			listed, err := c.SentinelReplicas(t.Context(), s)
			return err == nil && len(listed) == n
		})
	}
}

// waitForListed waits until holdfast has a report with n replicas from each of the Sentinels.
func (env *testEnv) waitForListed(sentinels []*redistest.Node, n int) {
	env.t.Helper()
	for _, s := range sentinels {
		eventually(env.t, "the report of "+s.Name, func() bool {
			return slices.ContainsFunc(env.group.Stats().Sentinels, func(st sentinel.SentinelStats) bool {
				return st.Address == s.Addr && len(st.Masters) == 1 && st.Masters[0].Known && len(st.Masters[0].Replicas) == n
			})
		})
	}
}

// commandPause keeps a loop of commands from using a whole core.
const commandPause = 10 * time.Millisecond

// repeatForProbes calls f again and again until holdfast has probed the master n more times.
func (env *testEnv) repeatForProbes(n int, f func()) {
	env.t.Helper()
	lastProbe := func() time.Time { return env.group.Stats().Masters[0].Reached }
	for range n {
		before := lastProbe()
		eventually(env.t, "a probe of the master", func() bool {
			time.Sleep(commandPause)
			probed := lastProbe().After(before)
			if f(); env.t.Failed() {
				env.t.FailNow()
			}
			return probed
		})
	}
}
