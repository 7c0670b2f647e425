package proxy

import (
	"context"
	"testing"
	"time"
)

// waitIdle waits for so long, which a test can afford not to see the end of.
func (env *world) waitIdle(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(env.ctx, timeout)
	defer cancel()
	return env.p.WaitIdle(ctx, masterName)
}

// TestWaitIdle: what waits for an answer is under way; what only waits for somebody
// else to write is not, unless there is more behind it.
func TestWaitIdle(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	a, b := env.dial(), env.dial()
	a.want(pong, "PING")
	if err := env.waitIdle(patience); err != nil {
		t.Errorf("with nobody busy: %v", err)
	}
	if err := env.p.WaitIdle(env.ctx, "another"); err != nil {
		t.Errorf("of a master that is none: %v", err)
	}
	a.send(line("BLPOP queue 0"))
	env.blocked(node, 1)
	if err := env.waitIdle(patience); err != nil {
		t.Errorf("with a client that waits: %v", err)
	}
	a.send(line("PING"))
	eventually(t, "the PING to be behind it", func() bool { return env.waitIdle(20*time.Millisecond) != nil })
	b.want(integer(1), "RPUSH", "queue", "x")
	a.expect(array(bulk("queue"), bulk("x")), pong)
	if err := env.waitIdle(patience); err != nil {
		t.Errorf("with all answered: %v", err)
	}
}
