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
)

// TestClientsOfAnAddressThatGoesAreEnded, also those that only listen, and no others.
func TestClientsOfAnAddressThatGoesAreEnded(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Address = "0.0.0.0:0" })
	_, port, _ := net.SplitHostPort(w.addr)
	at := func(host string) *client {
		c := dialTo(t, net.JoinHostPort(host, port))
		w.clients = append(w.clients, c)
		return c
	}
	stays, goes, listens := at("127.0.0.1"), at("127.0.0.2"), at("127.0.0.2")
	stays.want(pong, "PING")
	goes.want(pong, "PING")
	listens.cmd("SUBSCRIBE", "ch")
	listens.expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	w.p.CloseClientsAt([]netip.Addr{netip.MustParseAddr("127.0.0.2")})
	goes.expectEnd()
	listens.expectEnd()
	stays.want(pong, "PING")
	if got := w.counters().Closed["address"]; got != 2 {
		t.Errorf("%d were ended for their address, not 2", got)
	}
}

// TestWritesDoNotComeAfterTheirClientsHaveLeft: what has not got through to the node
// when the address goes is not sent later, when the clients go on by way of another.
func TestWritesDoNotComeAfterTheirClientsHaveLeft(t *testing.T) {
	onlyShared(t) // a connection of each client's own takes all that it sends here
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	var writers []*client
	for range 64 {
		c := w.dial()
		c.want(pong, "PING")
		writers = append(writers, c)
	}
	if err := node.Freeze(); err != nil {
		t.Fatal(err)
	}
	for _, c := range writers {
		c.cmd("SET", "k", strings.Repeat("x", 60<<10))
	}
	// stuck is how much waits to be sent to the node.
	stuck := func() (bytes int) {
		for _, l := range w.p.loops {
			w.onLoop(l, func(l *loop) {
				for fd := range l.slots {
					if u := l.slots[fd].upstream; u != nil && u.isStuck(l.now) {
						bytes += unackedBytes(fd)
					}
				}
			})
		}
		return bytes
	}
	eventually(t, "the node takes no more", func() bool { return stuck() > 0 })
	w.p.CloseClientsAt([]netip.Addr{netip.MustParseAddr("127.0.0.1")})
	if n := stuck(); n > 0 {
		t.Errorf("%d bytes are still to be sent", n)
	}
	if err := node.Thaw(); err != nil {
		t.Fatal(err)
	}
}

// TestForsaken: what the other side of a connection has not taken never comes.
func TestForsaken(t *testing.T) {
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
	resetOnClose(fd)
	file.Close()
	if got, err := io.Copy(io.Discard, in); !errors.Is(err, syscall.ECONNRESET) || got >= int64(sent) {
		t.Errorf("%d of %d bytes, %v", got, sent, err)
	}
}

// TestAnswersOfHoldfastComeInTheirTurn, between those of the node.
func TestAnswersOfHoldfastComeInTheirTurn(t *testing.T) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(mode), func(t *testing.T) {
			w := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = mode })
			c := w.dial()
			for range 20 {
				c.send(lines("INCR n", "REPLCONF x y", "INCR n", "SYNC", "PSYNC a b", "INCR n", "DEL n"))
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
