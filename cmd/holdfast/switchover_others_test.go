package main

import (
	"cmp"
	"crypto/sha1"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/suite"
)

// runSteps sends commands as one pipeline, and compares the replies. Each step is a command, " -> "
// and the start of its reply.
func runSteps(c *respclient.Conn, steps ...string) error {
	for _, step := range steps {
		command, _, _ := strings.Cut(step, " -> ")
		c.Queue(strings.Split(command, " ")...)
	}
	if err := c.Flush(); err != nil {
		return err
	}
	for _, step := range steps {
		command, want, _ := strings.Cut(step, " -> ")
		if got, err := c.Frame(); err != nil || !strings.HasPrefix(got, want) {
			return fmt.Errorf("%.40s: got %q, %v; want %q", command, got, err, want)
		}
	}
	return nil
}

const incrScript = "return(redis.call('incr',KEYS[1]))"

// countingClients have a function for round n of each kind of client. Its replies show whether each
// earlier round has run exactly once.
var countingClients = map[string]func(c *respclient.Conn, key string, n int) error{
	"write": func(c *respclient.Conn, key string, n int) error { return runSteps(c, incrStep(key, n)) },
	"pipeline": func(c *respclient.Conn, key string, n int) error {
		var steps []string
		for i := 100*n - 99; i <= 100*n; i++ {
			steps = append(steps, incrStep(key, i), "GET "+key+" -> "+respclient.Bulk(fmt.Sprint(i)), "PUBLISH nobody x -> :0")
		}
		return runSteps(c, steps...)
	},
	"large": func(c *respclient.Conn, key string, n int) error {
		return runSteps(c, "SET large "+strings.Repeat("x", 60<<10)+" -> +OK", incrStep(key, n))
	},
	"script": func(c *respclient.Conn, key string, n int) error {
		return runSteps(c, "EVAL "+incrScript+" 1 "+key+" -> "+respclient.Integer(2*n-1),
			fmt.Sprintf("EVALSHA %x 1 %s -> %s", sha1.Sum([]byte(incrScript)), key, respclient.Integer(2*n)))
	},
	"function": func(c *respclient.Conn, key string, n int) error {
		return runSteps(c, "FCALL incr 1 "+key+" -> "+respclient.Integer(n))
	},
	"transaction": func(c *respclient.Conn, key string, n int) error { return runSteps(c, transactionSteps(key, n)...) },
	"stepwise": func(c *respclient.Conn, key string, n int) (err error) {
		for _, step := range transactionSteps(key, n) {
			err = cmp.Or(err, runSteps(c, step))
		}
		return err
	},
	"watch": func(c *respclient.Conn, key string, _ int) error {
		return cmp.Or(runSteps(c, "WATCH "+key+" -> +OK"), runSteps(c, "MULTI -> +OK", "INCR "+key+" -> +QUEUED", "EXEC -> *"))
	},
	"pop": func(c *respclient.Conn, key string, n int) error {
		return runSteps(c, "BLPOP "+key+" 0.01 -> *-1", fmt.Sprint("RPUSH ", key, " ", n, " -> :1\r\n"),
			"BLPOP "+key+" 0 -> "+respclient.Array(respclient.Bulk(key), respclient.Bulk(fmt.Sprint(n))))
	},
}

func incrStep(key string, n int) string { return "INCR " + key + " -> " + respclient.Integer(n) }

func transactionSteps(key string, n int) []string {
	return []string{"MULTI -> +OK", "INCR " + key + " -> +QUEUED", "EXEC -> " + respclient.Array(respclient.Integer(n))}
}

func dialRESP(t *testing.T, addr string) *respclient.Conn {
	c, err := respclient.Dial(addr, testTimeout)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// startCountingClients returns when each client has finished a round. stop lets each begin one more.
func startCountingClients(t *testing.T, name, addr string) (stop func()) {
	var started, running sync.WaitGroup
	var stopping atomic.Bool
	for kind, round := range countingClients {
		for i := range 3 {
			c, key := dialRESP(t, addr), fmt.Sprint(name, ":", kind, ":", i)
			started.Add(1)
			running.Go(func() {
				err := round(c, key, 1)
				started.Done()
				for n, last := 2, false; err == nil && !last; n++ {
					time.Sleep(20 * time.Millisecond) // limits the load, so that the replicas keep up
					last = stopping.Load()
					err = round(c, key, n)
				}
				if err != nil {
					t.Errorf("%s: %v", key, err)
				}
			})
		}
	}
	started.Wait()
	return func() { stopping.Store(true); running.Wait() }
}

// startWaitingClients starts a subscriber, and a blocked client with commands behind it. check wakes them.
func (env *switchoverEnv) startWaitingClients(key, addr string) (check func()) {
	t, popped := env.t, make(chan error, 1)
	subscriber, blocked := dialRESP(t, addr), dialRESP(t, addr)
	if err := runSteps(subscriber, "SUBSCRIBE "+key+" -> *3"); err != nil {
		t.Fatal(err)
	}
	go func() {
		popped <- runSteps(blocked, "CLIENT SETNAME "+key+" -> +OK", "BLPOP "+key+" 0 -> *2", "PING -> +PONG", "RPUSH "+key+" y -> :1\r\n", "BLPOP "+key+" 0 -> *2", "LLEN "+key+" -> :0")
	}()
	env.await(func() error {
		if list, err := env.oldMaster.Do(t.Context(), "CLIENT", "LIST"); !regexp.MustCompile(" name=" + key + " .* flags=b ").MatchString(fmt.Sprint(list)) {
			return fmt.Errorf("%s is not blocked: %v, %v", key, list, err)
		}
		return nil
	})
	return func() {
		if err := cmp.Or(runSteps(subscriber, "PING -> *2"), runSteps(dialRESP(t, addr), "PUBLISH "+key+" x -> :1", "RPUSH "+key+" x -> :1"), <-popped); err != nil {
			t.Errorf("%s: %v", key, err)
		}
	}
}

// Without CLIENT LIST, the other holdfast could not take back a paused write.
func TestSwitchoverGivesClientsOfOtherHoldfastNoError(t *testing.T) {
	suite.Slow(t)
	for _, lag := range []time.Duration{0, 300 * time.Millisecond} {
		t.Run(fmt.Sprint("lag=", lag), func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: time.Minute, Lags: slices.Repeat([]time.Duration{lag}, 3),
				Args: strings.Fields("--user lean on >x ~* &* +@all -client|list"),
			})
			start := func(dedicated string) *process {
				p := &process{log: newLogBuffer(), address: freeAddr(t), health: freeAddr(t)}
				p.file = writeTempFile(t, fmt.Sprintf(`sentinel: {addresses: ["%s"], address_map: %s}
listeners: [{address: "%s", master: mymaster}, {address: "%s", master: mymaster, mode: dedicated}]
health: {address: "%s"}
limits: {max_clients: 100}
redis: {username: lean, password: x}
`, strings.Join(c.SentinelAddrs(), `", "`), c.AddressMap(), p.address, dedicated, p.health))
				p.start(t, nil)
				p.awaitReadyz(t, 200, "ready")
				for range c.Sentinels {
					p.log.await(t, "Sentinel connected")
				}
				return p
			}
			env, dedicated := &switchoverEnv{c, start(freeAddr(t)), t, c.Nodes[0]}, freeAddr(t)
			mustDo(t, env.oldMaster, "FUNCTION", "LOAD", "#!lua name=test\nredis.register_function('incr', function(KEYS) "+incrScript+" end)")
			defer env.startWaitingClients("own", env.address)()
			for name, addr := range map[string]string{"shared": start(dedicated).address, "dedicated": dedicated} {
				defer env.startWaitingClients(name, addr)()
				defer startCountingClients(t, name, addr)()
			}
			if code, _ := env.switchover(); code != exitOK {
				t.Errorf("exit code %d, want 0", code)
			}
		})
	}
}

func TestSwitchoverWarnsOfMissingSentinelRights(t *testing.T) {
	suite.Slow(t)
	env := startSwitchoverEnv(t, "")
	if _, output := env.switchover("--dry-run"); strings.Contains(output, "+sentinel|") {
		t.Error("a warning although holdfast has the rights")
	}
	for _, sentinel := range env.Sentinels {
		mustDo(t, sentinel, "ACL", "SETUSER", "default", "-sentinel|set", "-sentinel|reset")
	}
	for _, args := range [][]string{{"--dry-run"}, nil} {
		if code, output := env.switchover(args...); code != exitOK || !strings.Contains(output, "+sentinel|set") || !strings.Contains(output, "+sentinel|reset") {
			t.Errorf("%v: exit code %d, want 0 and two warnings", args, code)
		}
	}
}
