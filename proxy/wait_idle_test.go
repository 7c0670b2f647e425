package proxy

import (
	"context"
	"testing"
	"time"
)

// waitIdle calls Proxy.WaitIdle with a timeout.
func (env *testEnv) waitIdle(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(env.ctx, timeout)
	defer cancel()
	return env.proxy.WaitIdle(ctx, masterName)
}

// TestWaitIdle checks that a command that awaits its reply counts as in flight. A blocking command
// does not, unless more commands are pipelined after it.
func TestWaitIdle(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	a, b := env.dial(), env.dial()
	a.doExpect(pong, "PING")
	if err := env.waitIdle(testTimeout); err != nil {
		t.Errorf("WaitIdle with idle clients: %v", err)
	}
	if err := env.proxy.WaitIdle(env.ctx, "another"); err != nil {
		t.Errorf("WaitIdle for an unknown master: %v", err)
	}
	a.send(encodeCommand("BLPOP queue 0"))
	env.waitForBlockedClients(node, 1)
	if err := env.waitIdle(testTimeout); err != nil {
		t.Errorf("WaitIdle with a blocked client: %v", err)
	}
	a.send(encodeCommand("PING"))
	env.pauseWrites(node)
	b.sendCommand("RPUSH", "queue", "x")
	eventually(t, "the paused write to count as in flight", func() bool { return env.waitIdle(20*time.Millisecond) != nil })
	env.doOnNode(node, "CLIENT", "UNPAUSE")
	b.expect(integer(1))
	a.expect(array(bulk("queue"), bulk("x")), pong)
	if err := env.waitIdle(testTimeout); err != nil {
		t.Errorf("WaitIdle after all replies: %v", err)
	}
}
