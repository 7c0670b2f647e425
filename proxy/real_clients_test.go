package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"holdfast/config"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/command"
)

// defaultClientTLS returns the TLS configuration for test clients, or nil if the suite runs without
// TLS.
func defaultClientTLS() *tls.Config {
	if tlsEverywhere {
		return clientTLS()
	}
	return nil
}

// TestGoRedis uses the proxy as applications do: through a pool, in both
// protocols, across a failover.
func TestGoRedis(t *testing.T) {
	for _, proto := range []int{2, 3} {
		t.Run(fmt.Sprint("RESP", proto), func(t *testing.T) {
			one, two := startRedis(t), startRedis(t)
			env := newTestEnv(t, one.Addr)
			r := redis.NewClient(&redis.Options{Addr: env.addr, TLSConfig: defaultClientTLS(), Protocol: proto, DB: 2, ClientName: "app", MaxRetries: -1})
			t.Cleanup(func() { r.Close() })
			runGoRedisWorkload(env, r)
			sub := r.Subscribe(env.ctx, "ch")
			t.Cleanup(func() { sub.Close() })
			if _, err := sub.Receive(env.ctx); err != nil {
				t.Fatal(err)
			}
			env.switchMaster(two.Addr)
			runGoRedisWorkload(env, r)
			eventually(t, "the subscription to be restored", func() bool { return r.Publish(env.ctx, "ch", "hello").Val() == 1 })
			if m, err := sub.ReceiveMessage(env.ctx); err != nil || m.Payload != "hello" {
				t.Errorf("received %v, %v", m, err)
			}
			if got := env.doOnNode(two, "DBSIZE"); got != int64(0) {
				t.Errorf("database 0 has %v keys, want 0", got)
			}
		})
	}
}

func runGoRedisWorkload(env *testEnv, r *redis.Client) {
	t, ctx := env.t, env.ctx
	t.Helper()
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			key := fmt.Sprint("key-", i)
			for n := range 20 {
				if err := r.Set(ctx, key, n, 0).Err(); err != nil {
					t.Errorf("SET: %v", err)
				}
				if got, err := r.Get(ctx, key).Int(); err != nil || got != n {
					t.Errorf("GET: %v, %v", got, err)
				}
			}
		})
	}
	wg.Wait()
	cmds, err := r.TxPipelined(ctx, func(p redis.Pipeliner) error {
		p.Set(ctx, "counter", 0, 0)
		p.Incr(ctx, "counter")
		p.ZAdd(ctx, "zset", redis.Z{Score: 1.5, Member: "m"})
		return nil
	})
	if err != nil || len(cmds) != 3 || cmds[1].(*redis.IntCmd).Val() != 1 {
		t.Errorf("TxPipelined: %v, %v", cmds, err)
	}
	err = r.Watch(ctx, func(tx *redis.Tx) error {
		n, err := tx.Get(ctx, "counter").Int()
		if err != nil {
			return err
		}
		_, err = tx.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Set(ctx, "counter", n+1, 0).Err() })
		return err
	}, "counter")
	if err != nil || r.Get(ctx, "counter").Val() != "2" {
		t.Errorf("Watch: %v, counter %q", err, r.Get(ctx, "counter").Val())
	}
	if err := r.Do(ctx, "BLPOP", "nothing", "0.01").Err(); err != redis.Nil {
		t.Errorf("BLPOP: %v", err)
	}
	script := redis.NewScript("return redis.call('INCRBY', KEYS[1], ARGV[1])")
	if got, err := script.Run(ctx, r, []string{"counter"}, 5).Int(); err != nil || got != 7 {
		t.Errorf("script: %v, %v", got, err)
	}
	if got, err := r.ClientGetName(ctx).Result(); err != nil || got != "app" {
		t.Errorf("CLIENT GETNAME: %q, %v", got, err)
	}
	if got, err := r.ZRangeWithScores(ctx, "zset", 0, -1).Result(); err != nil || len(got) != 1 || got[0].Score != 1.5 {
		t.Errorf("ZRANGE: %v, %v", got, err)
	}
}

// TestGoRedisReportsLostWatchAsTxFailed checks that a WATCH lost in a failover looks like a failed
// optimistic transaction, which applications already retry.
func TestGoRedisReportsLostWatchAsTxFailed(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	r := redis.NewClient(&redis.Options{Addr: env.addr, TLSConfig: defaultClientTLS(), MaxRetries: -1})
	t.Cleanup(func() { r.Close() })
	err := r.Watch(env.ctx, func(tx *redis.Tx) error {
		env.switchMaster(two.Addr)
		_, err := tx.TxPipelined(env.ctx, func(p redis.Pipeliner) error { return p.Set(env.ctx, "k", 1, 0).Err() })
		return err
	}, "k")
	if !errors.Is(err, redis.TxFailedErr) {
		t.Errorf("Watch error = %v, want redis.TxFailedErr", err)
	}
}

// runRedisTool runs a Redis command-line tool and returns its output.
func runRedisTool(t *testing.T, stdin, name string, args ...string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skip(err)
	}
	if tlsEverywhere {
		args = append([]string{"--tls", "--cacert", testCA().File("ca.pem")}, args...)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*testTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
	return string(out)
}

func (env *testEnv) port() string {
	_, port, _ := strings.Cut(env.addr, ":")
	return port
}

func TestRedisCLI(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerPassword)
	for _, version := range []string{"-2", "-3"} {
		got := runRedisTool(t, "SET k v\nGET k\nLRANGE nothing 0 -1\nHGETALL nothing\nMULTI\nINCR n\nEXEC\nDEL n\n", "redis-cli", version, "-p", env.port(), "-a", "secret", "--no-auth-warning")
		if !strings.Contains(got, "OK\nv\n\n\nOK\nQUEUED\n1\n1\n") {
			t.Errorf("redis-cli %s: %q", version, got)
		}
	}
	var massInsert strings.Builder
	for i := range 20000 {
		massInsert.Write(command.Encode("SET", fmt.Sprint("key:", i), fmt.Sprint(i)))
	}
	if got := runRedisTool(t, massInsert.String(), "redis-cli", "-p", env.port(), "-a", "secret", "--no-auth-warning", "--pipe"); !strings.Contains(got, "errors: 0, replies: 20000") {
		t.Errorf("redis-cli --pipe: %q", got)
	}
	if got := runRedisTool(t, "", "redis-cli", "-p", env.port(), "-a", "secret", "--no-auth-warning", "--scan", "--pattern", "key:1999*"); strings.Count(got, "\n") != 11 {
		t.Errorf("redis-cli --scan: %q", got)
	}
}

func TestRedisBenchmark(t *testing.T) {
	suite.Slow(t)
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
	n := "20000"
	if testing.Short() {
		n = "2000"
	}
	got := runRedisTool(t, "", "redis-benchmark", "-p", env.port(), "-n", n, "-c", "50", "-P", "16", "-q", "-t", "set,get,incr,lpush,lrange_100,mset,zadd")
	if rates := regexp.MustCompile(`requests per second`).FindAllString(got, -1); len(rates) != 8 || strings.Contains(got, "rror") {
		t.Errorf("redis-benchmark: %q", got)
	}
	if st := env.counters(); st.Accepted != st.Answered {
		t.Errorf("counters = %+v, want Accepted == Answered", st)
	}
}
