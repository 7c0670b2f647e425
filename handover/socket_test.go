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

	"holdfast/internal/testkit/lan"
)

// testConn is a TCP connection from a LAN's client to a virtual address that moves between two
// nodes.
type testConn struct {
	*testing.T
	net      *lan.LAN
	addr     netip.Addr
	owner    int // index of the node that has the address
	client   *net.TCPConn
	serverFD int
}

// newTestConn adds the address to the first node and connects the client to it. Each sysctl has the
// form "name=digit" and is set under net.ipv4 on all hosts.
func newTestConn(t *testing.T, addr string, sysctls ...string) *testConn {
	tc := &testConn{T: t, net: lan.New(t, 2), addr: netip.MustParseAddr(addr)}
	for _, h := range append(tc.net.Nodes, tc.net.Client) {
		for _, sysctl := range sysctls {
			tc.must(h.InNamespace(func() error {
				return os.WriteFile("/proc/sys/net/ipv4/"+sysctl[:len(sysctl)-2], []byte(sysctl[len(sysctl)-1:]), 0o644)
			}))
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

// changeAddr adds ("add") or removes ("del") the address on the owner's interface. Adding also
// flushes the client's neighbour cache.
func (tc *testConn) changeAddr(op string) {
	tc.Helper()
	command := fmt.Sprintf("addr %s %v/%d dev eth0", op, tc.addr, tc.addr.BitLen())
	if tc.addr.Is6() && op == "add" {
		command += " nodad"
	}
	tc.must(tc.net.Nodes[tc.owner].RunIP(command))
	if op == "add" {
		tc.must(tc.net.Client.RunIP(fmt.Sprintf("neigh flush %v dev eth0", tc.addr)))
	}
}

// migrate moves the connection to the other node, and returns the unsent bytes that the caller must
// write. With rollBack, the migration is abandoned and the owner keeps the connection.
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
	tc.must(tc.net.Nodes[tc.owner].InNamespace(func() (err error) {
		tc.serverFD, err = s.Restore()
		return err
	}))
	tc.changeAddr("add")
	tc.must(Thaw(tc.serverFD))
	return s.Unsent
}

// poll waits until the server's socket is ready for events.
func (tc *testConn) poll(events int16) {
	tc.Helper()
	err := error(unix.EINTR)
	for n := 0; err == unix.EINTR; {
		if n, err = unix.Poll([]unix.PollFd{{Fd: int32(tc.serverFD), Events: events}}, 20_000); n == 0 && err == nil {
			tc.Fatal("socket not ready within 20s")
		}
	}
	tc.must(err)
}

// write writes all of b to the server's socket. The client must be reading.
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

// read reads size bytes from the server's socket.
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

// retryWhileAddrInUse retries f while a closed socket still occupies its address. A child process
// of another test keeps a copy of the socket between fork and exec.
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

// A connection migrates back and forth with data in all queues, and no byte is lost, duplicated or
// changed.
func TestConnectionMigratesWithQueuedData(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		addr    string
		sysctls []string
	}{
		"IPv4":                   {"10.78.0.100", nil},
		"IPv6":                   {"fd00:78::100", nil},
		"forwarding":             {"10.78.0.100", []string{"ip_forward=1"}},
		"without timestamps":     {"10.78.0.100", []string{"tcp_timestamps=0"}},
		"without window scaling": {"10.78.0.100", []string{"tcp_window_scaling=0"}},
		"without SACK":           {"10.78.0.100", []string{"tcp_sack=0"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tc := newTestConn(t, c.addr, c.sysctls...)
			tc.client.SetDeadline(time.Now().Add(30 * time.Second))
			for _, rollBack := range []bool{false, true, false, false} {
				// Neither side reads, so the server's queues fill with sent, unsent and received
				// data.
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
					t.Fatalf("the %d bytes that the client read differ from those written", written)
				}
				if !bytes.Equal(tc.read(len(toServer)), toServer) {
					t.Fatal("data queued before the migration arrived corrupted at the server")
				}
				go tc.client.Write(toServer)
				if !bytes.Equal(tc.read(len(toServer)), toServer) {
					t.Fatal("data sent after the migration arrived corrupted at the server")
				}
			}
			unix.Close(tc.serverFD)
			tc.serverFD = -1
			if n, err := tc.client.Read(make([]byte, 1)); err != io.EOF {
				t.Errorf("client Read = %d, %v; want io.EOF", n, err)
			}
		})
	}
}

// Over IPv6, the old kernel still sends a delayed ACK after the address has moved. Its timestamp is
// later than the saved clock, and must not make the client discard the new kernel's segments.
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
	tc.must(tc.net.Nodes[1].InNamespace(func() (err error) {
		tc.serverFD, err = s.Restore()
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
		t.Errorf("reply was sent %d times, want 1", info.Total_retrans+1)
	}
}

// Closing a frozen connection must not notify the peer, which by then talks to another node.
func TestClosingFrozenConnectionSendsNothing(t *testing.T) {
	t.Parallel()
	tc := newTestConn(t, "10.78.0.100")
	s, err := Freeze(tc.serverFD)
	tc.must(err)
	unix.Close(tc.serverFD)
	tc.retryWhileAddrInUse(func() error {
		return tc.net.Nodes[0].InNamespace(func() (err error) {
			tc.serverFD, err = s.Restore()
			return err
		})
	})
	tc.must(Thaw(tc.serverFD))
	if _, err := tc.client.Write([]byte("x")); err != nil || string(tc.read(1)) != "x" {
		t.Error(err)
	}
	// A listener can bind the port although the restored connection uses it.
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
		t.Error("Established = false, want true")
	}
	tc.client.CloseWrite()
	tc.poll(unix.POLLRDHUP)
	if _, err := Freeze(tc.serverFD); err == nil {
		t.Error("Freeze of a half-closed connection succeeded, want an error")
	}
	tc.client.SetDeadline(time.Now().Add(10 * time.Second))
	tc.write([]byte("x"))
	if n, err := tc.client.Read(make([]byte, 9)); n != 1 {
		t.Errorf("connection is unusable after the failed Freeze: %v", err)
	}
}

func TestRestoreRejectsInvalidAddresses(t *testing.T) {
	a := netip.MustParseAddrPort
	for _, s := range []Socket{{}, {Local: a("10.0.0.1:1")}, {Local: a("10.0.0.1:1"), Peer: a("[::1]:1")}, {Local: a("[::ffff:10.0.0.1]:1"), Peer: a("[::1]:1")}} {
		if fd, err := s.Restore(); err == nil {
			unix.Close(fd)
			t.Errorf("Restore of %+v succeeded, want an error", s)
		}
	}
}
