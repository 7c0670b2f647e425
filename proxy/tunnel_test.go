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
	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

func tunnelled(cfg *config.Config) {
	cfg.Listeners[0].Mode, cfg.Listeners[0].TLS = config.Tunnel, config.ServerTLS{}
}

func TestTunnelForwardsRESP(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr, tunnelled)
	c := env.dial()
	c.want(pong, "PING")
	c.want(ok, "SET", "k", "v")
	c.send("GET k\r\n*x\r\n")
	c.expect(bulk("v"), "-ERR Protocol error: invalid multibulk length\r\n")
	c.expectEnd()
}

// TestTunnelForwardsArbitraryBytes: bytes that are no RESP, both ways at once, more than
// any buffer holds.
func TestTunnelForwardsArbitraryBytes(t *testing.T) {
	node := redistest.NewScriptedNode(t)
	size := 8 << 20
	blob := make([]byte, size)
	rand.Read(blob)
	node.Handle("TAKE", func(c *redistest.Conn, args []string) { c.WriteRaw([]byte(args[1])) })
	env := newWorld(t, node.Addr(), tunnelled)
	c := env.dial()
	var wg sync.WaitGroup
	wg.Go(func() { c.nc.Write(command.Encode("TAKE", string(blob))) })
	got := make([]byte, size)
	c.nc.SetReadDeadline(time.Now().Add(patience))
	if _, err := io.ReadFull(c.nc, got); err != nil {
		t.Fatal(err)
	}
	wg.Wait()
	if !bytes.Equal(got, blob) {
		t.Error("the bytes are not the same")
	}
	if in, out := env.held(); in > 2<<20 || out > 2<<20 {
		t.Errorf("a tunnel keeps %d and %d bytes", in, out)
	}
}

func TestTunnelPropagatesClose(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr, tunnelled)
	c := env.dial()
	c.send(lines("SET k v", "GET k"))
	c.shutWrite()
	c.expect(ok, bulk("v"))
	c.expectEnd()
	d := env.dial()
	d.want(pong, "PING")
	env.do(node, "CLIENT", "KILL", "TYPE", "normal")
	d.expectEnd()
	e := env.dial()
	e.send(line("BLPOP queue 0"))
	env.blocked(node, 1)
	e.close()
	env.blocked(node, 0)
	eventually(t, "all to have ended", func() bool { return env.p.Stats().Clients == 0 })
}

// TestTunnelClosesOnFailover: bytes cannot be carried over.
func TestTunnelClosesOnFailover(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr, tunnelled)
	c := env.dial()
	c.want(pong, "PING")
	env.move(two.Addr)
	c.expectEnd()
	d := env.dial()
	d.want(ok, "SET", "k", "v")
	if got := env.do(one, "DBSIZE"); got != int64(0) {
		t.Errorf("the old master has %v keys", got)
	}
}

// TestTunnelSurvivesAbortedFailover: the same master goes on, and so do its
// tunnels; nothing was written in between.
func TestTunnelSurvivesAbortedFailover(t *testing.T) {
	env, a, _ := twoNodes(t, tunnelled, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(patience) })
	unblock := make(chan struct{})
	a.Handle("SLOW", func(c *redistest.Conn, args []string) {
		select {
		case <-unblock:
		case <-c.Done():
		}
		c.WriteString("OK")
	})
	c := env.dial()
	c.want(pong, "PING")
	c.send(line("SLOW"))
	env.await(a, "SLOW")
	// More than the sockets take while the node reads nothing.
	big := strings.Repeat("v", 24<<20)
	var wg sync.WaitGroup
	wg.Go(func() { c.nc.Write(command.Encode("SET", "k", big)) })
	eventually(t, "the socket to be full", func() bool { return env.anyUpstreamWriteBlocked() })
	env.fence()
	close(unblock)
	c.expect(ok)
	eventually(t, "the socket to have room", func() bool { return !env.anyUpstreamWriteBlocked() })
	env.abort()
	wg.Wait()
	c.expect(ok)
	if got := a.Data()["k"]; got != big {
		t.Errorf("%d bytes arrived, not %d", len(got), len(big))
	}
}

// anyUpstreamWriteBlocked tells whether some upstream's socket took not all there was.
func (env *world) anyUpstreamWriteBlocked() (full bool) {
	env.onLoop(env.p.loops[0], func(l *loop) {
		for _, slot := range l.slots {
			full = full || slot.upstream != nil && slot.upstream.writeBlocked
		}
	})
	return full
}

// TestTunnelWaitsForAMaster: a client that comes while there is none is
// connected when there is, or let go after hold.max_wait.
func TestTunnelWaitsForAMaster(t *testing.T) {
	env, _, b := twoNodes(t, tunnelled, func(cfg *config.Config) {
		cfg.Failover.FenceTimeout = config.Duration(patience)
		cfg.Hold.MaxWait = config.Duration(patience)
	})
	env.fence()
	c := env.dialPlaintext()
	c.send(line("PING"))
	eventually(t, "a client", func() bool { return env.p.Stats().Clients == 1 })
	env.move(b.Addr())
	if secured { // what it has sent is no handshake
		c.expectEnd()
		return
	}
	c.expect(pong)
}

// dialPlaintext connects and speaks no TLS: nobody is there yet who would answer it.
func (env *world) dialPlaintext() *client {
	c := rawTo(env.t, env.addr)
	env.clients = append(env.clients, c)
	return c
}

func TestTunnelClosesAfterMaxWait(t *testing.T) {
	env, _, _ := twoNodes(t, tunnelled, func(cfg *config.Config) {
		cfg.Failover.FenceTimeout = config.Duration(patience)
		cfg.Hold.MaxWait = config.Duration(50 * time.Millisecond)
	})
	env.fence()
	c := env.dialPlaintext()
	c.send(line("PING"))
	c.expectEnd()
	if st := env.counters(); st.Closed["tunnel"] != 1 {
		t.Errorf("%+v", st)
	}
}
