package sentinel_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/config"
	"holdfast/doctor"
	"holdfast/internal/testkit/replyfuzz"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// FuzzDamagedReplies runs each procedure against servers that send wrong replies, and has doctor read
// what was learned from them. Nothing may panic or hang.
func FuzzDamagedReplies(f *testing.F) {
	suite.Slow(f)
	switchover := func(o sentinel.Switchover) procedure {
		o.Master, o.Timeout, o.Say, o.Drain = "mymaster", 3*time.Second, func(string) {}, func(context.Context) error { return nil }
		return func(t *testing.T, g *sentinel.Group, _ *replyfuzz.Cluster) { t.Log(g.Switchover(t.Context(), o)) }
	}
	replyfuzz.Fuzz(f, 12, func(t *testing.T, m *replyfuzz.Mutator) {
		for i, p := range []procedure{
			switchover(sentinel.Switchover{To: replyfuzz.Second}),
			switchover(sentinel.Switchover{FenceWriters: true, LateDemotion: true}),
			func(_ *testing.T, _ *sentinel.Group, c *replyfuzz.Cluster) { c.Crash() },
			func(_ *testing.T, _ *sentinel.Group, c *replyfuzz.Cluster) { c.Restart() },
		} {
			synctest.Test(t, func(t *testing.T) {
				if st := p.run(t, m); m.Intact && (!st.View.Serving() || st.View.Master != replyfuzz.Second) {
					t.Errorf("procedure %d made no failover with intact replies: %s; %+v", i, st.Reason, st.Request)
				}
			})
		}
	})
}

// procedure causes a failover.
type procedure func(*testing.T, *sentinel.Group, *replyfuzz.Cluster)

func (p procedure) run(t *testing.T, m *replyfuzz.Mutator) sentinel.MasterStats {
	cfg, listener := config.Default(), config.DefaultListener()
	listener.Master, listener.Role = "mymaster", config.RoleReplica
	cfg.Listeners, cfg.Sentinel.Addresses = []config.Listener{listener}, []string{replyfuzz.Sentinel}
	cfg.Failover.OnCrash, cfg.Failover.DemoteOldMaster = config.OnCrashRequest, true
	cluster := replyfuzz.NewCluster(m)
	g := sentinel.NewWithoutNetwork(&cfg, cluster.Dial)
	g.ReplicaSelector(listener)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { g.Run(ctx) })
	poller := doctor.NewNodePoller(func() []sentinel.MasterStats { return g.Stats().Masters }, &cfg).UseDialerOf(g)
	observe := func(d time.Duration) {
		for range 5 {
			time.Sleep(d / 5)
			doctor.Snapshot{Now: time.Now(), Sentinel: g.Stats(), Nodes: poller.Nodes(), Config: &cfg, Proxy: proxy.Stats{Masters: []proxy.MasterStats{{Name: "mymaster"}}}}.Troubles()
		}
	}
	observe(1500 * time.Millisecond)
	poller.Poll(ctx)
	p(t, g, cluster)
	observe(2500 * time.Millisecond)
	return g.Stats().Masters[0]
}
