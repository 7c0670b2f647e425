package proxy

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"holdfast/config"
	"holdfast/proxy/internal/sys"
)

// CloseClientsAt closes the clients of the given address, including subscribers, and no others.
func TestClientsOfRemovedAddressAreClosed(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Address = "0.0.0.0:0" })
	_, port, _ := net.SplitHostPort(env.addr)
	dialHost := func(host string) *client {
		c := dialTo(t, net.JoinHostPort(host, port))
		env.clients = append(env.clients, c)
		return c
	}
	kept, removed, subscribed := dialHost("127.0.0.1"), dialHost("127.0.0.2"), dialHost("127.0.0.2")
	kept.doExpect(pong, "PING")
	removed.doExpect(pong, "PING")
	subscribed.sendCommand("SUBSCRIBE", "ch")
	subscribed.expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	env.proxy.CloseClientsAt([]netip.Addr{netip.MustParseAddr("127.0.0.2")})
	removed.expectClosed()
	subscribed.expectClosed()
	kept.doExpect(pong, "PING")
	if got := env.counters().Closed["address"]; got != 2 {
		t.Errorf("Closed[address] = %d, want 2", got)
	}
}

// Writes that have not reached the node when the address is removed must not arrive later, after
// their clients have continued through another holdfast.
func TestAddressRemovalDiscardsStuckWrites(t *testing.T) {
	skipUnlessShared(t) // an exclusive upstream's socket would accept all that one client sends here
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	var writers []*client
	for range 64 {
		c := env.dial()
		c.doExpect(pong, "PING")
		writers = append(writers, c)
	}
	env.ignoreSilence()
	if err := node.Freeze(); err != nil {
		t.Fatal(err)
	}
	for _, c := range writers {
		c.sendCommand("SET", "k", strings.Repeat("x", 60<<10))
	}
	// stuckBytes returns the number of bytes that wait to be sent to the node.
	stuckBytes := func() (bytes int) {
		for _, l := range env.proxy.loops {
			env.runOnLoop(l, func(l *loop) {
				for fd := range l.slots {
					if u := l.slots[fd].upstream; u != nil && u.isStuck(l.now) {
						bytes += sys.UnackedBytes(fd)
					}
				}
			})
		}
		return bytes
	}
	eventually(t, "the node to stop accepting data", func() bool {
		allStuck := true // otherwise another upstream could become stuck after CloseClientsAt
		env.forEachSharedUpstream(func(u *upstream) {
			allStuck = allStuck && (sys.UnackedBytes(u.fd) == 0 || u.isStuck(readClock().Add(-stallThreshold)))
		})
		return allStuck && stuckBytes() > 0
	})
	env.proxy.CloseClientsAt([]netip.Addr{netip.MustParseAddr("127.0.0.1")})
	if n := stuckBytes(); n > 0 {
		t.Errorf("%d bytes are still waiting to be sent, want 0", n)
	}
	if err := node.Thaw(); err != nil {
		t.Fatal(err)
	}
}

// After sys.ResetOnClose, data that the peer has not yet received is never delivered.
func TestResetOnCloseDiscardsUnsentData(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	out, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	in, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	file, err := out.(*net.TCPConn).File()
	out.Close()
	if err != nil {
		t.Fatal(err)
	}
	fd, sent := int(file.Fd()), 0
	if err := syscall.SetNonblock(fd, true); err != nil {
		t.Fatal(err)
	}
	for chunk := make([]byte, 1<<20); ; {
		n, err := syscall.Write(fd, chunk)
		if err != nil {
			break
		}
		sent += n
	}
	sys.ResetOnClose(fd)
	file.Close()
	if got, err := io.Copy(io.Discard, in); !errors.Is(err, syscall.ECONNRESET) || got >= int64(sent) {
		t.Errorf("received %d of %d bytes and error %v, want fewer bytes and ECONNRESET", got, sent, err)
	}
}

// Replies that holdfast generates keep their position among those of the node.
func TestSyntheticRepliesKeepPipelineOrder(t *testing.T) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(mode), func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = mode })
			c := env.dial()
			for range 20 {
				c.send(encodePipeline("INCR n", "REPLCONF x y", "INCR n", "SYNC", "PSYNC a b", "INCR n", "DEL n"))
				c.expect(integer(1))
				c.expectPrefix("-ERR ")
				c.expect(integer(2))
				c.expectPrefix("-ERR ")
				c.expectPrefix("-ERR ")
				c.expect(integer(3), integer(1))
			}
		})
	}
}
