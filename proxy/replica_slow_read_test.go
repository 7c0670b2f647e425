package proxy

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// newFrozenReplicaEnv returns a proxy and clients whose next reads go to its only replica, which is
// frozen. From outside, that looks like a slow command.
func newFrozenReplicaEnv(t *testing.T, maxWait time.Duration, n int) (env replicaEnv, clients []*client) {
	env = newReplicaEnv(t, "eventual", redistest.Options{Replicas: 1}, func(cfg *config.Config) {
		cfg.Limits.Loops, cfg.Hold.MaxWait, cfg.Sentinel.Timeout = 1, config.Duration(maxWait), config.Duration(time.Second)
	})
	for range n {
		clients = append(clients, env.dialReplicaReader())
	}
	must(t, env.cluster.Nodes[1].Freeze())
	t.Cleanup(func() { _ = env.cluster.Nodes[1].Thaw() })
	return env, clients
}

func (env replicaEnv) expectMasterHasNotRun(name string) {
	env.t.Helper()
	info, err := env.cluster.Nodes[0].Info(env.ctx, "commandstats")
	if err != nil {
		env.t.Fatal(err)
	}
	if stats := info["cmdstat_"+name]; stats != "" {
		env.t.Errorf("the master has run %s: %s", name, stats)
	}
}

// TestSlowReadBehindOthersStaysOnReplica sends KEYS behind other reads. Redis writes no reply before it has run
// all commands that arrived together, so any of them may be the slow one.
func TestSlowReadBehindOthersStaysOnReplica(t *testing.T) {
	env, clients := newFrozenReplicaEnv(t, testTimeout, 3)
	env.runOnLoop(env.proxy.loops[0], func(*loop) {
		for i, cmd := range []string{"GET k", "KEYS *", "GETRANGE k 0 -1"} {
			clients[i].send(encodeCommand(cmd))
		}
	})
	clients[0].expect(bulk("v"))
	clients[2].expect(bulk("v"))
	clients[1].expectNoReply(200 * time.Millisecond)
	must(t, env.cluster.Nodes[1].Thaw())
	clients[1].expect(array(bulk("k")))
	env.expectMasterHasNotRun("keys")
}

func TestSlowReadDoesNotLeaveSilentReplica(t *testing.T) {
	for name, maxWait := range map[string]time.Duration{"timeout": 2 * time.Second, "killed": testTimeout} {
		t.Run(name, func(t *testing.T) {
			env, clients := newFrozenReplicaEnv(t, maxWait, 1)
			a := clients[0]
			a.send(encodePipeline("KEYS *", "KEYS k"))
			if name == "killed" {
				a.expectNoReply(2 * time.Second)
				env.cluster.Nodes[1].Kill()
			}
			for range 2 {
				if reply := a.read(); !strings.HasPrefix(reply, "-UNCERTAIN the replica") {
					t.Errorf("KEYS = %q, want -UNCERTAIN", reply)
				}
			}
			a.doExpect(bulk("v"), "GET", "k")
			env.expectMasterHasNotRun("keys")
		})
	}
}

func TestOrdinaryReadLeavesSilentReplica(t *testing.T) {
	_, clients := newFrozenReplicaEnv(t, 2*time.Second, 1)
	clients[0].doExpect(bulk("v"), "GETRANGE", "k", "0", "-1")
}

func TestScriptKilledOnReplicaIsNotRepeated(t *testing.T) {
	env := newReplicaEnv(t, "eventual", redistest.Options{Replicas: 1, Args: []string{"--lua-time-limit", "100"}},
		func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(testTimeout) })
	a, script := env.dial(), "while ARGV[1] do end return 1"
	env.awaitReplicaReads(3, func() { a.doExpect(integer(1), "EVAL_RO", script, "0") })
	a.sendCommand("EVAL_RO", script, "0", "forever")
	eventually(t, "the script to be killed", func() bool {
		_, err := env.cluster.Nodes[1].Do(t.Context(), "SCRIPT", "KILL")
		return err == nil
	})
	if reply := a.read(); !strings.HasPrefix(reply, "-UNCERTAIN the replica") {
		t.Errorf("reply = %q, want -UNCERTAIN", reply)
	}
	a.doExpect(ok, "SET", "k", "v")
}

func TestScriptsWithoutLoopsLeaveSilentReplica(t *testing.T) {
	env := newReplicaEnv(t, "eventual", redistest.Options{Replicas: 1}, func(cfg *config.Config) {
		cfg.Limits.Loops, cfg.Hold.MaxWait, cfg.Sentinel.Timeout = 1, config.Duration(2*time.Second), config.Duration(time.Second)
	})
	const script = "return redis.call('EXISTS', 'k')"
	a := env.dial()
	a.loadScript(script)
	a.doExpect(bulk("a"), "FUNCTION", "LOAD", "#!lua name=a\nredis.register_function{function_name='read', flags={'no-writes'}, callback=function() "+script+" end}")
	a.doExpect(bulk("b"), "FUNCTION", "LOAD", "#!lua name=b\nredis.register_function('write', function() for i=1,1 do return redis.call('INCR', 'n') end end)")
	a.doExpect(integer(1), "WAIT", "1", "0")
	calls := [][]string{{"EVAL_RO", script, "0"}, {"EVALSHA_RO", shaOf(script), "0"}, {"FCALL_RO", "read", "0"}, {"FCALL", "read", "0"}, {"FCALL", "write", "0"}}
	var clients []*client
	for range calls {
		clients = append(clients, env.dialReplicaReader())
	}
	for _, call := range calls[:4] {
		env.awaitReplicaReads(3, func() { a.doExpect(integer(1), call...) })
	}
	must(t, env.cluster.Nodes[1].Freeze())
	defer func() { _ = env.cluster.Nodes[1].Thaw() }()
	for i, c := range clients {
		c.sendCommand(calls[i]...)
	}
	for _, c := range clients {
		c.expect(integer(1))
	}
}
