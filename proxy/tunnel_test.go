package proxy

import (
	"bytes"
	"crypto/rand"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
)

func withTunnelMode(cfg *config.Config) {
	cfg.Listeners[0].Mode, cfg.Listeners[0].TLS = config.Tunnel, config.ServerTLS{}
}

func TestTunnelForwardsRESP(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, withTunnelMode)
	c := env.dial()
	c.doExpect(pong, "PING")
	c.doExpect(ok, "SET", "k", "v")
	c.send("GET k\r\n*x\r\n")
	c.expect(bulk("v"), "-ERR Protocol error: invalid multibulk length\r\n")
	c.expectClosed()
}

// TestTunnelForwardsArbitraryBytes sends non-RESP data in both directions at once, more than any
// buffer can take.
func TestTunnelForwardsArbitraryBytes(t *testing.T) {
	node := redistest.NewScriptedNode(t)
	size := 8 << 20
	blob := make([]byte, size)
	rand.Read(blob)
	node.Handle("TAKE", func(c *redistest.Conn, args []string) { c.WriteRaw([]byte(args[1])) })
	env := newTestEnv(t, node.Addr(), withTunnelMode)
	c := env.dial()
	var wg sync.WaitGroup
	wg.Go(func() { c.nc.Write(command.Encode("TAKE", string(blob))) })
	got := make([]byte, size)
	c.nc.SetReadDeadline(time.Now().Add(testTimeout))
	if _, err := io.ReadFull(c.nc, got); err != nil {
		t.Fatal(err)
	}
	wg.Wait()
	if !bytes.Equal(got, blob) {
		t.Error("the received bytes differ from those sent")
	}
	if in, out := env.largestBuffers(); in > 2<<20 || out > 2<<20 {
		t.Errorf("the tunnel buffers %d bytes of input and %d of output, want at most 2 MiB each", in, out)
	}
}

func TestTunnelPropagatesClose(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, withTunnelMode)
	c := env.dial()
	c.send(encodePipeline("SET k v", "GET k"))
	c.closeWrite()
	c.expect(ok, bulk("v"))
	c.expectClosed()
	d := env.dial()
	d.doExpect(pong, "PING")
	env.doOnNode(node, "CLIENT", "KILL", "TYPE", "normal")
	d.expectClosed()
	e := env.dial()
	e.send(encodeCommand("BLPOP queue 0"))
	env.waitForBlockedClients(node, 1)
	e.close()
	env.waitForBlockedClients(node, 0)
	eventually(t, "all clients to be closed", func() bool { return env.proxy.Stats().Clients == 0 })
}

// TestTunnelClosesOnFailover checks that a tunnel is closed, because a raw byte stream cannot move
// to another master.
func TestTunnelClosesOnFailover(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, withTunnelMode)
	c := env.dial()
	c.doExpect(pong, "PING")
	env.switchMaster(two.Addr)
	c.expectClosed()
	d := env.dial()
	d.doExpect(ok, "SET", "k", "v")
	if got := env.doOnNode(one, "DBSIZE"); got != int64(0) {
		t.Errorf("the old master has %v keys, want 0", got)
	}
}

// TestTunnelSurvivesAbortedFailover checks that a tunnel is held during the fence and resumes when
// the same master serves again.
func TestTunnelSurvivesAbortedFailover(t *testing.T) {
	env, a, _ := newTwoNodeEnv(t, withTunnelMode, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(testTimeout) })
	unblock := make(chan struct{})
	a.Handle("SLOW", func(c *redistest.Conn, args []string) {
		select {
		case <-unblock:
		case <-c.Done():
		}
		c.WriteString("OK")
	})
	c := env.dial()
	c.doExpect(pong, "PING")
	c.send(encodeCommand("SLOW"))
	env.awaitCommand(a, "SLOW")
	// More than the socket buffers can take while the node is not reading.
	big := strings.Repeat("v", 24<<20)
	var wg sync.WaitGroup
	wg.Go(func() { c.nc.Write(command.Encode("SET", "k", big)) })
	eventually(t, "the socket to be full", func() bool { return env.anyUpstreamWriteBlocked() })
	env.fenceMaster()
	close(unblock)
	c.expect(ok)
	eventually(t, "the socket to have room", func() bool { return !env.anyUpstreamWriteBlocked() })
	env.abortFailover()
	wg.Wait()
	c.expect(ok)
	if got := a.Data()["k"]; got != big {
		t.Errorf("%d bytes arrived, want %d", len(got), len(big))
	}
}

// anyUpstreamWriteBlocked reports whether the socket of any upstream is full.
func (env *testEnv) anyUpstreamWriteBlocked() (full bool) {
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		for _, slot := range l.slots {
			full = full || slot.upstream != nil && slot.upstream.writeBlocked
		}
	})
	return full
}

// TestTunnelWaitsForAMaster checks that a client that connects while there is no master is
// connected once there is one.
func TestTunnelWaitsForAMaster(t *testing.T) {
	env, _, b := newTwoNodeEnv(t, withTunnelMode, func(cfg *config.Config) {
		cfg.Failover.FenceTimeout = config.Duration(testTimeout)
		cfg.Hold.MaxWait = config.Duration(testTimeout)
	})
	env.fenceMaster()
	c := env.dialPlaintext()
	c.send(encodeCommand("PING"))
	eventually(t, "the client to be accepted", func() bool { return env.proxy.Stats().Clients == 1 })
	env.switchMaster(b.Addr())
	if tlsEverywhere { // the node expects a TLS handshake, not a plain PING
		c.expectClosed()
		return
	}
	c.expect(pong)
}

// dialPlaintext connects without TLS, because no node is available yet to answer a handshake.
func (env *testEnv) dialPlaintext() *client {
	c := dialPlaintext(env.t, env.addr)
	env.clients = append(env.clients, c)
	return c
}
