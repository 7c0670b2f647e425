package proxy

import (
	"context"
	"fmt"
	"strings"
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
// does not.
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

func TestWaitIdleIgnoresCommandsBehindBlockedOne(t *testing.T) {
	env, old, next := newPausableEnv(t)
	blocking := []string{"BLPOP a 0", "XREAD BLOCK 0 STREAMS b $"}
	clients := env.dialMany(len(blocking))
	for i, c := range clients {
		c.send(encodePipeline("CLIENT SETNAME worker", blocking[i], "PING", fmt.Sprint("RPUSH q", i, " x")))
		c.expect(ok)
	}
	env.waitForBlockedClients(old, len(clients))
	for i, c := range clients {
		c.send(encodePipeline(fmt.Sprint("BLMOVE q", i, " done LEFT LEFT 0"), fmt.Sprint("LLEN q", i)))
	}
	env.fenceMaster()
	if err := env.waitIdle(testTimeout); err != nil {
		t.Fatal(err)
	}
	env.switchMaster(next.Addr)
	env.waitForBlockedClients(next, len(clients))
	env.doOnNode(next, "RPUSH", "a", "x")
	env.doOnNode(next, "XADD", "b", "*", "f", "x")
	for _, c := range clients {
		c.expectPrefix("*")
		c.expect(pong, integer(1), bulk("x"), integer(0))
	}
}

func TestWaitIdleNamesClients(t *testing.T) {
	env, old, _ := newPausableEnv(t)
	clients := env.dialMany(maxNamedClients + 1)
	for _, c := range clients {
		c.doExpect(ok, "CLIENT", "SETNAME", "worker")
	}
	env.pauseWrites(old)
	for _, c := range clients {
		c.sendCommand("SET", "k", "secret")
	}
	env.awaitSent(len(clients))
	var text string
	eventually(t, "WaitIdle to count the clients", func() bool {
		text = fmt.Sprint(env.waitIdle(20 * time.Millisecond))
		return strings.Contains(text, fmt.Sprint("replies: ", len(clients)))
	})
	named := 0
	for _, c := range env.proxy.Clients() {
		named += strings.Count(text, fmt.Sprintf(`id %d at %s, name "worker", command SET`, c.ID, c.Address))
	}
	if named != maxNamedClients || strings.Contains(text, "secret") {
		t.Errorf("got %q, want %d clients and no argument", text, maxNamedClients)
	}
}
