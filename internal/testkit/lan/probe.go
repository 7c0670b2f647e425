//go:build linux

package lan

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	probeInterval = 10 * time.Millisecond
	probeTimeout  = 500 * time.Millisecond // covers connecting and the reply
)

// Probe is a client that sends a request to an address every 10 ms, each on a new connection.
type Probe struct {
	target netip.AddrPort

	mu      sync.Mutex
	replies []probeReply
	changed chan struct{} // closed and replaced at each reply
}

// probeReply records a successful request.
type probeReply struct {
	sentAt, receivedAt time.Time
	from               string
}

// StartProbe probes addr from the client host until the test ends.
func (l *LAN) StartProbe(tb testing.TB, addr netip.Addr) *Probe {
	tb.Helper()
	p := &Probe{target: netip.AddrPortFrom(addr, Port), changed: make(chan struct{})}
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan struct{})
	go p.run(ctx, l.Client, done)
	tb.Cleanup(func() {
		stop()
		<-done
		if tb.Failed() {
			tb.Logf("probe of %v:%s", addr, p.history())
		}
	})
	return p
}

// run sends requests until ctx is done. It enters the client's namespace only to create each
// socket.
func (p *Probe) run(ctx context.Context, client *Host, done chan<- struct{}) {
	defer close(done)
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			sentAt := time.Now()
			var conn *os.File
			err := client.InNamespace(func() (err error) {
				conn, err = dialNonblocking(p.target)
				return err
			})
			if err == nil {
				wg.Go(func() { p.recordReply(conn, sentAt) })
			}
		}
	}
}

// dialNonblocking starts to connect and returns immediately. A blocking connect would occupy a
// thread inside the client's namespace.
func dialNonblocking(to netip.AddrPort) (*os.File, error) {
	family, sa := unix.AF_INET, unix.Sockaddr(&unix.SockaddrInet4{Port: int(to.Port())})
	if to.Addr().Is4() {
		sa.(*unix.SockaddrInet4).Addr = to.Addr().As4()
	} else {
		family, sa = unix.AF_INET6, &unix.SockaddrInet6{Port: int(to.Port()), Addr: to.Addr().As16()}
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	// Keep thousands of connections from filling the TIME_WAIT table.
	_ = unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
	if err := unix.Connect(fd, sa); err != nil && !errors.Is(err, unix.EINPROGRESS) {
		unix.Close(fd)
		return nil, err
	}
	return os.NewFile(uintptr(fd), to.String()), nil
}

// recordReply sends one request on conn and records the reply, if one arrives in time.
func (p *Probe) recordReply(conn *os.File, sentAt time.Time) {
	defer conn.Close()
	from, err := roundTrip(conn)
	if err != nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.replies = append(p.replies, probeReply{sentAt: sentAt, receivedAt: time.Now(), from: from})
	close(p.changed)
	p.changed = make(chan struct{})
}

// roundTrip waits for conn to connect, sends one request and returns the name of the server that
// replied.
func roundTrip(conn *os.File) (from string, err error) {
	if err := conn.SetDeadline(time.Now().Add(probeTimeout)); err != nil {
		return "", err
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return "", err
	}
	// The callback runs once immediately, and again whenever the socket becomes writable.
	err = raw.Write(func(fd uintptr) bool {
		_, err := unix.Getpeername(int(fd))
		sockErr, _ := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_ERROR)
		return err == nil || sockErr != 0
	})
	if err != nil {
		return "", err
	}
	if _, err := conn.WriteString("PING\n"); err != nil {
		return "", err
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	return strings.TrimSpace(line), err
}

// Await waits up to 30 s for node to reply to a request that was sent after the call.
func (p *Probe) Await(tb testing.TB, node string) {
	tb.Helper()
	since := time.Now()
	deadline := time.After(30 * time.Second)
	for {
		p.mu.Lock()
		changed := p.changed
		ok := slices.ContainsFunc(p.replies, func(r probeReply) bool { return r.from == node && r.sentAt.After(since) })
		p.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-changed:
		case <-deadline:
			tb.Fatalf("no reply from %s within 30 s", node)
		}
	}
}

// LongestOutage returns the longest interval without a reply since the given time.
func (p *Probe) LongestOutage(since time.Time) (longest time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := since
	for _, r := range p.replies {
		if r.receivedAt.After(last) {
			longest, last = max(longest, r.receivedAt.Sub(last)), r.receivedAt
		}
	}
	return max(longest, time.Since(last))
}

// history formats which node replied during which periods, for the log of a failed test.
func (p *Probe) history() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var b strings.Builder
	for i, r := range p.replies {
		if i == 0 || r.from != p.replies[i-1].from || r.receivedAt.Sub(p.replies[i-1].receivedAt) > 10*probeInterval {
			if i > 0 {
				fmt.Fprintf(&b, " to %s", p.replies[i-1].receivedAt.Format("15:04:05.000"))
			}
			fmt.Fprintf(&b, "\n  %s answered from %s", r.from, r.receivedAt.Format("15:04:05.000"))
		}
	}
	if n := len(p.replies); n > 0 {
		fmt.Fprintf(&b, " to %s", p.replies[n-1].receivedAt.Format("15:04:05.000"))
	}
	return b.String()
}

// ProbeUncached sends n requests, removing addr from the client's neighbour cache before each. It
// returns the number of replies from each node; the key "" counts unanswered requests.
func (l *LAN) ProbeUncached(tb testing.TB, addr netip.Addr, n int) map[string]int {
	tb.Helper()
	replies := make(map[string]int)
	for range n {
		// There may be no entry to remove.
		_ = l.Client.run(exec.Command("ip", "neigh", "flush", "to", addr.String(), "dev", Interface))
		var conn *os.File
		err := l.Client.InNamespace(func() (err error) {
			conn, err = dialNonblocking(netip.AddrPortFrom(addr, Port))
			return err
		})
		from := ""
		if err == nil {
			from, _ = roundTrip(conn)
			conn.Close()
		}
		replies[from]++
	}
	return replies
}

// IdleConn is a client connection that stays idle after one request and records when it is closed.
type IdleConn struct {
	closed   chan struct{}
	closedAt time.Time // valid once closed is closed
}

// DialIdle opens an IdleConn from the client host to addr.
func (l *LAN) DialIdle(tb testing.TB, addr netip.Addr) *IdleConn {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	conn, err := l.Client.DialContext(ctx, "tcp", netip.AddrPortFrom(addr, Port).String())
	must(tb, err)
	_, err = conn.Write([]byte("PING\n"))
	must(tb, err)
	reader := bufio.NewReader(conn)
	_, err = reader.ReadString('\n')
	must(tb, err)
	idle := &IdleConn{closed: make(chan struct{})}
	go idle.watchClose(reader)
	tb.Cleanup(func() { conn.Close(); <-idle.closed })
	return idle
}

// watchClose blocks until the connection is closed, and records the time.
func (c *IdleConn) watchClose(reader *bufio.Reader) {
	defer close(c.closed)
	_, _ = reader.ReadString('\n')
	c.closedAt = time.Now()
}

// AwaitClose waits up to 10 s for the server to close the connection, and returns when that
// happened.
func (c *IdleConn) AwaitClose(tb testing.TB) time.Time {
	tb.Helper()
	select {
	case <-c.closed:
	case <-time.After(10 * time.Second):
		tb.Fatal("the idle connection was not closed within 10 s")
	}
	return c.closedAt
}
