package proxy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/keysample"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
)

// sampledKeys returns the keys of the commands that run sends, by "db/key", as if they took a second.
// All are sampled, if there are no more than a few hundred.
func (env *testEnv) sampledKeys(run func()) map[string]keysample.Key {
	survey := env.proxy.startSampling()
	run()
	env.proxy.stopSampling()
	keys := map[string]keysample.Key{}
	for _, k := range survey.Report(time.Second).Hottest {
		keys[fmt.Sprint(k.DB, "/", k.Key)] = k
	}
	return keys
}

func expectKeyCounts(t *testing.T, keys map[string]keysample.Key, want map[string]float64) {
	t.Helper()
	got := map[string]float64{}
	for name, k := range keys {
		got[name] = k.Commands
	}
	if !maps.Equal(got, want) {
		t.Errorf("commands by key = %v, want %v", got, want)
	}
}

// expectKeySizes allows for the bytes that the protocol adds to a value.
func expectKeySizes(t *testing.T, keys map[string]keysample.Key, want map[string]int) {
	t.Helper()
	for name, size := range want {
		if got := keys[name].Size; got < size || got > size+100 {
			t.Errorf("size of %s = %d, want just above %d", name, got, size)
		}
	}
}

// pipelineAndDiscard sends the commands together, and reads their replies.
func (c *client) pipelineAndDiscard(commands ...string) {
	c.send(encodePipeline(commands...))
	for range commands {
		c.read()
	}
}

func TestKeysOfAllKindsOfCommandsAreSampled(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.doExpect(ok, "SET", "a", "value")
	keys := env.sampledKeys(func() {
		c.pipelineAndDiscard("GET a", "GET a", "SET b secret", "GET a", "INCR n", "GET missing", "PING secret", "GET a", "LPUSH a secret")
		c.pipelineAndDiscard("MSET b secret c secret", "EVAL return 1 d secret", "PUBLISH secret secret", "AUTH secret", "secret secret", "OBJECT ENCODING a")
		c.pipelineAndDiscard("MULTI", "INCR n", "GET a", "EXEC")
		c.pipelineAndDiscard("MULTI", "SELECT 2", "SET a secret", "EXEC", "GET a", "SELECT 3", "GET a")
		c.send("GET inline\r\n")
		c.read()
		c.do("BLPOP", "list", "0.01")
	})
	expectKeyCounts(t, keys, map[string]float64{"0/a": 7, "0/b": 2, "0/c": 1, "0/d": 1, "0/n": 2, "0/missing": 1, "2/a": 2, "3/a": 1, "3/inline": 1, "3/list": 1})
	if k, want := keys["0/missing"], len(encodeCommand("GET missing")+"$-1\r\n"); k.Bytes != float64(want) || k.Margin != 0 || k.Master != env.cfg.Listeners[0].Master {
		t.Errorf("key = %+v, want exactly %d bytes and the listener's master", k, want)
	}
}

func TestLargeRequestsAndRepliesCountForTheirKeys(t *testing.T) {
	for _, size := range []int{20_000, 200_000, 3_000_000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr)
			c, value := env.dial(), strings.Repeat("v", size)
			c.doExpect(pong, "PING")
			keys := env.sampledKeys(func() {
				c.doExpect(ok, "SET", "get", value)
				c.doExpect(ok, "MSET", "small", "v", "mget", value, "exec", value+value, "last", "v")
			})
			expectKeyCounts(t, keys, map[string]float64{"0/get": 1, "0/small": 1, "0/mget": 1, "0/exec": 1, "0/last": 1})
			expectKeySizes(t, keys, map[string]int{"0/get": size, "0/small": 1, "0/mget": size, "0/exec": 2 * size, "0/last": 1})

			keys = env.sampledKeys(func() {
				c.pipelineAndDiscard("GET small", "GET get", "GET get", "GET last")
				c.do("MGET", "small", "mget", "last")
				c.pipelineAndDiscard("MULTI", "GET small", "GET exec", "GET last", "EXEC")
			})
			expectKeyCounts(t, keys, map[string]float64{"0/get": 2, "0/small": 3, "0/mget": 1, "0/exec": 1, "0/last": 3})
			expectKeySizes(t, keys, map[string]int{"0/get": size, "0/small": 1, "0/mget": size, "0/exec": 2 * size, "0/last": 1})
		})
	}
}

func TestKeysOfCommandsThatAreNotRetainedAreSampled(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) {
		cfg.Listeners[0].Mode, cfg.Limits.ReplayBytes = config.Dedicated, 64<<10
	})
	c, value := env.dial(), strings.Repeat("v", 5000)
	c.doExpect(pong, "PING")
	keys := env.sampledKeys(func() {
		c.send(strings.Repeat(respclient.Request("SET", "a", value)+encodeCommand("SET b v"), 100))
		for range 200 {
			c.expect(ok)
		}
	})
	expectKeyCounts(t, keys, map[string]float64{"0/a": 100, "0/b": 100})
	expectKeySizes(t, keys, map[string]int{"0/a": len(value), "0/b": 1})
}

func TestKeysOfReplicaReadsAreSampled(t *testing.T) {
	for _, kind := range []string{"session", "eventual", "dedicated"} {
		t.Run(kind, func(t *testing.T) {
			env := newReplicaEnv(t, kind, redistest.Options{Replicas: 1})
			const size = 1_000_000
			env.doOnNode(env.cluster.Nodes[0], "SET", "large", strings.Repeat("v", size))
			eventually(t, "the replica to have the key", func() bool { return env.doOnNode(env.cluster.Nodes[1], "EXISTS", "large") == int64(1) })
			c := env.dialReplicaReader()
			keys := env.sampledKeys(func() {
				c.pipelineAndDiscard("GET k", "GET k", "STRLEN other", "GET k", "GET k", "GET large", "GET k", "MGET k large")
			})
			expectKeyCounts(t, keys, map[string]float64{"0/k": 6, "0/other": 1, "0/large": 2})
			expectKeySizes(t, keys, map[string]int{"0/k": 1, "0/other": 1, "0/large": size})
		})
	}
}

func (env *testEnv) numSamplingLoops() (n int) {
	env.proxy.runOnAllLoops(func(l *loop) {
		if l.keys != nil {
			n++
		}
	})
	return n
}

func TestSamplingEndsWithItsRequest(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	sample := func(ctx context.Context, d time.Duration) <-chan error {
		result := make(chan error, 1)
		go func() {
			_, err := env.proxy.SampleKeys(ctx, d)
			result <- err
		}()
		return result
	}
	ctx, cancel := context.WithCancel(env.ctx)
	first := sample(ctx, time.Hour)
	eventually(t, "all loops to sample", func() bool { return env.numSamplingLoops() == len(env.proxy.loops) })
	second := sample(env.ctx, time.Millisecond)
	cancel()
	if err := <-first; !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled request: err = %v", err)
	}
	if err := <-second; err != nil {
		t.Errorf("second request: err = %v", err)
	}
	if n := env.numSamplingLoops(); n != 0 {
		t.Errorf("%d loops still sample", n)
	}
}

func TestReportSaysWhichKeysAreMissing(t *testing.T) {
	env := newTestEnv(t, startRedis(t, "--rename-command", "COMMAND", "").Addr)
	survey := env.proxy.startSampling()
	env.dial().doExpect(ok, "SET", "k", "v")
	env.proxy.stopSampling()
	if r := survey.Report(time.Second); len(r.Hottest) != 0 || len(r.Notes) != 1 || !strings.Contains(r.Notes[0], "+command") {
		t.Errorf("report without a command table = %+v", r)
	}
}

func TestReportNamesTunnels(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withTunnelMode)
	if r, err := env.proxy.SampleKeys(env.ctx, time.Millisecond); err != nil || len(r.Notes) != 1 || !strings.Contains(r.Notes[0], "tunnel") {
		t.Errorf("report = %+v, %v", r, err)
	}
}
