package health

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// A second master is first unknown to the Sentinels, then served, then dead, and then removed.
func TestLostMasterLeavesNodeAble(t *testing.T) {
	c := redistest.New(t, redistest.Options{Sentinels: 1, DownAfter: time.Minute})
	other := redistest.New(t, redistest.Options{}).Nodes[0]
	cfg := config.Default()
	cfg.Sentinel.Addresses, cfg.Sentinel.PollInterval = c.SentinelAddrs(), config.Duration(100*time.Millisecond)
	group := sentinel.New(cfg.Sentinel, cfg.Failover, map[string]config.Login{"mymaster": {}, "other": {}}, config.ClientTLS{}, zerolog.Nop())
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { group.Run(ctx) })
	defer wg.Wait()
	defer cancel()

	stats := proxy.Stats{Listeners: []proxy.ListenerStats{{Address: "0.0.0.0:6379", Master: "mymaster", Bound: true}, {Address: "0.0.0.0:6380", Master: "other", Bound: true}}}
	var fitness vip.Fitness
	f := NewFitness([]config.VIP{{Name: "redis"}}, fixedGrace, group, func() proxy.Stats { return stats }, nil, nil, func(_ string, v vip.Fitness) { fitness = v })
	awaitAble := func(state sentinel.State, sentinels int) {
		t.Helper()
		for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(10 * time.Millisecond) {
			m := group.Stats().Masters[1]
			if f.evaluateAll(time.Now()); m.View.State == state && m.KnownSentinels == sentinels && fitness.Standing == vip.Able {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("the second master is %s with %d Sentinels, and the fitness %+v", m.View.State, m.KnownSentinels, fitness)
			}
		}
	}
	onSentinel := func(args ...any) {
		t.Helper()
		if _, err := c.Sentinels[0].Do(ctx, args...); err != nil {
			t.Fatal(err)
		}
	}
	awaitAble(sentinel.Unknown, 0)
	host, port, _ := net.SplitHostPort(other.Addr)
	onSentinel("SENTINEL", "MONITOR", "other", host, port, "1")
	awaitAble(sentinel.Serving, 1)
	other.Kill()
	onSentinel("SENTINEL", "SET", "other", "down-after-milliseconds", "200")
	awaitAble(sentinel.Doubt, 1)
	onSentinel("SENTINEL", "REMOVE", "other")
	awaitAble(sentinel.Doubt, 0)
}
