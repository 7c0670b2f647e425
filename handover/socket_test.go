//go:build linux

package handover

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/internal/lan"
)

// testConn is a connection from the client of a network to an address of which one node is the
// owner, and what each end has sent.
type testConn struct {
	*testing.T
	net      *lan.LAN
	addr     netip.Addr
	owner    int // the owner
	client   *net.TCPConn
	serverFD int // descriptor
}

// newTestConn has the first node own the address, and the client connect to it.
func newTestConn(t *testing.T, addr string, sysctls ...string) *testConn {
	tc := &testConn{T: t, net: lan.New(t, 2), addr: netip.MustParseAddr(addr)}
	for _, h := range append(tc.net.Nodes, tc.net.Client) {
		for _, o := range sysctls {
			tc.must(h.Inside(func() error { return os.WriteFile("/proc/sys/net/ipv4/"+o[:len(o)-2], []byte(o[len(o)-1:]), 0o644) }))
		}
	}
	tc.changeAddr("add")
	l, err := tc.net.Nodes[0].Listen("tcp", netip.AddrPortFrom(tc.addr, 6379).String())
	tc.must(err)
	defer l.Close()
	c, err := tc.net.Client.DialContext(t.Context(), "tcp", l.Addr().String())
	tc.must(err)
	t.Cleanup(func() { c.Close() })
	tc.client = c.(*net.TCPConn)
	s, err := l.Accept()
	tc.must(err)
	defer s.Close()
	f, err := s.(*net.TCPConn).File()
	tc.must(err)
	defer f.Close()
	tc.serverFD, err = unix.Dup(int(f.Fd()))
	tc.must(err)
	tc.must(unix.SetNonblock(tc.serverFD, true))
	t.Cleanup(func() { unix.Close(tc.serverFD) })
	return tc
}

func (tc *testConn) must(err error) {
	tc.Helper()
	if err != nil {
		tc.Fatal(err)
	}
}

// changeAddr puts the address on the owner's interface, and tells the client; or takes it off.
func (tc *testConn) changeAddr(op string) {
	tc.Helper()
	command := fmt.Sprintf("addr %s %v/%d dev eth0", op, tc.addr, tc.addr.BitLen())
	if tc.addr.Is6() && op == "add" {
		command += " nodad"
	}
	tc.must(tc.net.Nodes[tc.owner].IP(command))
	if op == "add" {
		tc.must(tc.net.Client.IP(fmt.Sprintf("neigh flush %v dev eth0", tc.addr)))
	}
}

// migrate is what two nodes do; back: the other one fails, and the owner goes on. What was not sent is
// still to be written.
func (tc *testConn) migrate(rollBack bool) (unsent []byte) {
	tc.Helper()
	tc.changeAddr("del")
	s, err := Freeze(tc.serverFD)
	tc.must(err)
	if rollBack {
		tc.changeAddr("add")
		tc.must(Thaw(tc.serverFD))
		return nil
	}
	unix.Close(tc.serverFD)
	tc.owner = 1 - tc.owner
	tc.must(tc.net.Nodes[tc.owner].Inside(func() (err error) {
		tc.serverFD, err = s.Make()
		return err
	}))
	tc.changeAddr("add")
	tc.must(Thaw(tc.serverFD))
	return s.Unsent
}

// poll waits until the server's side can go on.
func (tc *testConn) poll(events int16) {
	tc.Helper()
	err := error(unix.EINTR)
	for n := 0; err == unix.EINTR; {
		if n, err = unix.Poll([]unix.PollFd{{Fd: int32(tc.serverFD), Events: events}}, 20_000); n == 0 && err == nil {
			tc.Fatal("nothing in 20 s")
		}
	}
	tc.must(err)
}

// write writes all from the server's side, to a client that reads.
func (tc *testConn) write(b []byte) {
	tc.Helper()
	for len(b) > 0 {
		switch n, err := unix.Write(tc.serverFD, b); {
		case err == nil:
			b = b[n:]
		case err != syscall.EAGAIN:
			tc.Fatal(err)
		default:
			tc.poll(unix.POLLOUT)
		}
	}
}

// read reads so much at the server's side.
func (tc *testConn) read(size int) []byte {
	tc.Helper()
	all, b := make([]byte, 0, size), make([]byte, 64<<10)
	for len(all) < size {
		switch n, err := unix.Read(tc.serverFD, b); {
		case err == nil && n > 0:
			all = append(all, b[:n]...)
		case err != syscall.EAGAIN:
			tc.Fatalf("after %d of %d bytes: %d, %v", len(all), size, n, err)
		default:
			tc.poll(unix.POLLIN)
		}
	}
	return all
}

// retryWhileAddrInUse repeats what needs an address that a closed socket had: a program that another test
// starts has a copy of the socket from its fork to its exec.
func (tc *testConn) retryWhileAddrInUse(f func() error) {
	tc.Helper()
	err := f()
	for end := time.Now().Add(10 * time.Second); (errors.Is(err, unix.EADDRNOTAVAIL) || errors.Is(err, unix.EADDRINUSE)) && time.Now().Before(end); {
		err = f()
	}
	tc.must(err)
}

func randomBytes(size int) []byte {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(rand.Uint32())
	}
	return b
}

// TestConnectionMigrates, there and back, with bytes in all queues, and not one is lost, doubled or another.
func TestConnectionMigrates(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		addr    string
		sysctls []string
	}{
		"IPv4":             {"10.78.0.100", nil},
		"IPv6":             {"fd00:78::100", nil},
		"forwarding":       {"10.78.0.100", []string{"ip_forward=1"}},
		"without stamps":   {"10.78.0.100", []string{"tcp_timestamps=0"}},
		"without scales":   {"10.78.0.100", []string{"tcp_window_scaling=0"}},
		"without any SACK": {"10.78.0.100", []string{"tcp_sack=0"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tc := newTestConn(t, c.addr, c.sysctls...)
			tc.client.SetDeadline(time.Now().Add(30 * time.Second))
			for _, rollBack := range []bool{false, true, false, false} {
				// The client does not read, so that the server's bytes wait in its queue, sent and unsent;
				// the server does not read either.
				toClient, toServer := randomBytes(3<<20), randomBytes(100<<10)
				written := 0
				for written < len(toClient) {
					n, err := unix.Write(tc.serverFD, toClient[written:])
					if err != nil {
						break
					}
					written += n
				}
				_, err := tc.client.Write(toServer)
				tc.must(err)
				unsent := tc.migrate(rollBack)
				got, read := make([]byte, written), make(chan error)
				go func() {
					_, err := io.ReadFull(tc.client, got)
					read <- err
				}()
				tc.write(unsent)
				tc.must(<-read)
				if !bytes.Equal(got, toClient[:written]) {
					t.Fatalf("the client got other %d bytes", written)
				}
				if !bytes.Equal(tc.read(len(toServer)), toServer) {
					t.Fatal("the server got other bytes")
				}
				go tc.client.Write(toServer)
				if !bytes.Equal(tc.read(len(toServer)), toServer) {
					t.Fatal("the server got other bytes after the move")
				}
			}
			unix.Close(tc.serverFD)
			tc.serverFD = -1
			if n, err := tc.client.Read(make([]byte, 1)); err != io.EOF {
				t.Errorf("the client sees no end: %d, %v", n, err)
			}
		})
	}
}

// TestLateACKCausesNoRetransmit: over IPv6, the old kernel still sends one after the address has left it. Its
// timestamp is later than those of the new kernel, whose segments the client must not discard for that.
func TestLateACKCausesNoRetransmit(t *testing.T) {
	t.Parallel()
	tc := newTestConn(t, "fd00:78::100")
	tc.must(setTCPOption(tc.serverFD, unix.TCP_QUICKACK, 0))
	_, err := tc.client.Write([]byte("x"))
	tc.must(err)
	tc.read(1)
	s, err := Freeze(tc.serverFD)
	tc.must(err)
	tc.changeAddr("del")
	time.Sleep(100 * time.Millisecond) // acknowledgements are delayed by 40 ms
	unix.Close(tc.serverFD)
	tc.owner = 1
	tc.must(tc.net.Nodes[1].Inside(func() (err error) {
		tc.serverFD, err = s.Make()
		return err
	}))
	tc.changeAddr("add")
	tc.must(Thaw(tc.serverFD))
	tc.write([]byte("y"))
	_, err = io.ReadFull(tc.client, make([]byte, 1))
	tc.must(err)
	info, err := unix.GetsockoptTCPInfo(tc.serverFD, unix.SOL_TCP, unix.TCP_INFO)
	tc.must(err)
	if info.Total_retrans > 0 {
		t.Errorf("the answer was sent %d times", info.Total_retrans+1)
	}
}

// TestClosingFrozenConnectionSendsNothing: its peer is another's by then.
func TestClosingFrozenConnectionSendsNothing(t *testing.T) {
	t.Parallel()
	tc := newTestConn(t, "10.78.0.100")
	s, err := Freeze(tc.serverFD)
	tc.must(err)
	unix.Close(tc.serverFD)
	tc.retryWhileAddrInUse(func() error {
		return tc.net.Nodes[0].Inside(func() (err error) {
			tc.serverFD, err = s.Make()
			return err
		})
	})
	tc.must(Thaw(tc.serverFD))
	if _, err := tc.client.Write([]byte("x")); err != nil || string(tc.read(1)) != "x" {
		t.Error(err)
	}
	// The port is free for a listener again, though it has a connection.
	tc.retryWhileAddrInUse(func() error {
		l, err := tc.net.Nodes[0].Listen("tcp", "10.78.0.100:6379")
		if err == nil {
			l.Close()
		}
		return err
	})
}

func TestFreezeRejectsHalfClosedConnection(t *testing.T) {
	t.Parallel()
	tc := newTestConn(t, "10.78.0.100")
	if !Established(tc.serverFD) {
		t.Error("it stands")
	}
	tc.client.CloseWrite()
	tc.poll(unix.POLLRDHUP)
	if _, err := Freeze(tc.serverFD); err == nil {
		t.Error("a connection that its peer ends was taken for one that stands")
	}
	tc.client.SetDeadline(time.Now().Add(10 * time.Second))
	tc.write([]byte("x"))
	if n, err := tc.client.Read(make([]byte, 9)); n != 1 {
		t.Errorf("it does not go on as before: %v", err)
	}
}

func TestRestoreRejectsInvalidAddresses(t *testing.T) {
	a := netip.MustParseAddrPort
	for _, s := range []Socket{{}, {Local: a("10.0.0.1:1")}, {Local: a("10.0.0.1:1"), Peer: a("[::1]:1")}, {Local: a("[::ffff:10.0.0.1]:1"), Peer: a("[::1]:1")}} {
		if fd, err := s.Make(); err == nil {
			unix.Close(fd)
			t.Errorf("a socket was made of %+v", s)
		}
	}
}
