package proxy

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// awaitSilence waits until count clients have had no reply for long enough to suspect their commands.
func (env *testEnv) awaitSilence(count int) {
	env.t.Helper()
	eventually(env.t, "the commands to be overdue", func() bool {
		overdue := 0
		env.proxy.forEachSession(func(l *loop, s *session) {
			if s.upstream != nil && s.pending.CurrentFullySent() && l.now.Sub(s.lastSend.at) > 300*time.Millisecond {
				overdue++
			}
		})
		return overdue == count
	})
}

// A frozen node stands for one that runs the command: holdfast cannot tell them apart.
func TestSlowReadIsNotSentToNextMaster(t *testing.T) {
	for _, slow := range []string{"KEYS *", "SCAN 0 COUNT 50000", "SCAN 0 MATCH " + strings.Repeat("*a", 200), "EVAL_RO return 0",
		"SINTER" + strings.Repeat(" a", 11), "MULTI,KEYS *,EXEC"} {
		t.Run(slow[:min(len(slow), 20)], func(t *testing.T) {
			one, two := startRedis(t), startRedis(t)
			env := newTestEnv(t, one.Addr)
			c, commands := env.dial(), strings.Split(slow, ",")
			c.doExpect(ok, "CLIENT", "NO-EVICT", "on") // one upstream carries all commands
			must(t, one.Freeze())
			c.send(encodeCommand("GET k") + encodePipeline(commands...) + encodePipeline("HGETALL h", "SINTER a b"))
			env.awaitSilence(1)
			env.switchMaster(two.Addr)
			c.expect("$-1\r\n")
			for range commands {
				c.expectPrefix("-UNCERTAIN ")
			}
			c.expect(array(), array())
		})
	}
}

func TestReadOfHugeKeyBlocksTwoNodesAtMost(t *testing.T) {
	var nodes []*redistest.ScriptedNode
	for range 3 {
		n := redistest.NewScriptedNode(t)
		n.Handle("COMMAND", redistest.Raw(array(
			array(bulk("hgetall"), integer(2), array("+readonly\r\n"), integer(1), integer(1), integer(1), array()),
			array(bulk("get"), integer(2), array("+readonly\r\n", "+fast\r\n"), integer(1), integer(1), integer(1), array()))))
		n.Handle("HGETALL", redistest.Hang)
		nodes = append(nodes, n)
	}
	env := newTestEnv(t, nodes[0].Addr())
	env.scriptedNodes = nodes
	c := env.dial()
	c.send(encodePipeline("HGETALL h", "GET k"))
	for i := range 2 {
		env.awaitCommand(nodes[i], "HGETALL")
		env.awaitSilence(1)
		env.switchMaster(nodes[i+1].Addr())
	}
	c.expectPrefix("-UNCERTAIN the master stopped answering")
	c.expect("$-1\r\n")
}

func TestSlowReadWaitsForItsReplica(t *testing.T) {
	for name, maxWait := range map[string]time.Duration{"answered": testTimeout, "expired": 0} {
		t.Run(name, func(t *testing.T) {
			cluster := redistest.New(t, redistest.Options{Replicas: 2})
			env := newReplicaRoleEnv(t, cluster, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(maxWait) })
			busy := env.waitForServingReplica(cluster, func(*redistest.Node) bool { return true })
			c := env.dial()
			c.doExpect(integer(0), "DBSIZE")
			must(t, busy.Freeze())
			c.sendCommand("KEYS", "*")
			env.awaitSilence(1)
			selector := env.group.ReplicaSelector(env.cfg.Listeners[0])
			selector.Doubt(selector.View(), "no reply")
			other := env.waitForServingReplica(cluster, func(n *redistest.Node) bool { return n != busy })
			env.waitForViewApplied()
			if maxWait == 0 {
				c.expectPrefix("-UNCERTAIN the replica stopped answering")
			} else {
				must(t, busy.Thaw())
				c.expect(array())
			}
			c.doExpect(integer(0), "DBSIZE")
			if stats, err := other.Info(env.ctx, "commandstats"); err != nil || stats["cmdstat_keys"] != "" {
				t.Errorf("KEYS on the other replica: %q, %v", stats["cmdstat_keys"], err)
			}
		})
	}
}
