//go:build linux

package handover

import (
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/internal/testkit/lan"
)

// usesMicroseconds reports whether the server's TCP timestamps are in microseconds
// (TCPI_OPT_USEC_TS).
func (tc *testConn) usesMicroseconds() bool {
	tc.Helper()
	info, err := unix.GetsockoptTCPInfo(tc.serverFD, unix.SOL_TCP, unix.TCP_INFO)
	tc.must(err)
	return info.Options&64 != 0
}

// A kernel before 6.7 reports an odd clock half of the time. A later kernel reads that bit as the
// unit.
func TestMigratedSocketKeepsTimestampUnit(t *testing.T) {
	t.Parallel()
	for name, micro := range map[string]bool{"milliseconds": false, "microseconds": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tc := newTestConn(t, "10.78.0.100")
			lead := uint32(1000)
			if micro {
				lead *= 1000
				clock, err := getTCPOption(tc.serverFD, unix.TCP_TIMESTAMP)
				tc.must(err)
				tc.must(setTCPOption(tc.serverFD, unix.TCP_REPAIR, unix.TCP_REPAIR_ON))
				tc.must(setTCPOption(tc.serverFD, unix.TCP_TIMESTAMP, int(int32(clock|1))))
				tc.must(setTCPOption(tc.serverFD, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF))
				if !tc.usesMicroseconds() {
					t.Skip("this kernel has no timestamps in microseconds")
				}
			}
			tc.changeAddr("del")
			s, err := Freeze(tc.serverFD)
			tc.must(err)
			if odd := s.Clock&1 == 1; odd != micro {
				t.Errorf("Clock = %d: release 8f31a87 would read the wrong unit from its lowest bit", s.Clock)
			}
			s.Clock |= 1
			unix.Close(tc.serverFD)
			tc.owner = 1
			tc.must(tc.net.Nodes[1].InNamespace(func() (err error) {
				tc.serverFD, err = s.Restore()
				return err
			}))
			if got := tc.usesMicroseconds(); got != micro {
				t.Errorf("usesMicroseconds = %v after the migration, want it unchanged", got)
			}
			clock, err := getTCPOption(tc.serverFD, unix.TCP_TIMESTAMP)
			tc.must(err)
			if ahead := int32(clock - s.Clock); ahead < int32(lead)-2 {
				t.Errorf("restored clock is %d %s ahead, want one second", ahead, name)
			}
			tc.changeAddr("add")
			tc.must(Thaw(tc.serverFD))
			tc.write([]byte("y"))
			tc.client.SetDeadline(time.Now().Add(20 * time.Second))
			_, err = io.ReadFull(tc.client, make([]byte, 1))
			tc.must(err)
		})
	}
}

// The kernel cannot freeze a Multipath TCP connection, so clients that offer it get plain TCP.
func TestMultipathClientCanMigrate(t *testing.T) {
	t.Parallel()
	host := lan.New(t, 1).Nodes[0]
	accept := func(listen func(address string) (net.Listener, error), multipath bool) (fd int, used bool) {
		t.Helper()
		var server net.Conn
		if err := host.InNamespace(func() error {
			ln, err := listen(net.JoinHostPort(host.Addr.String(), "0"))
			if err != nil {
				return err
			}
			defer ln.Close()
			var d net.Dialer
			d.SetMultipathTCP(multipath)
			client, err := d.DialContext(t.Context(), "tcp", ln.Addr().String())
			if err != nil {
				return err
			}
			t.Cleanup(func() { client.Close() })
			server, err = ln.Accept()
			return err
		}); err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		used, _ = server.(*net.TCPConn).MultipathTCP()
		f, err := server.(*net.TCPConn).File()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return int(f.Fd()), used
	}
	// Such a socket can be inherited from release 8f31a87, or from a supervisor.
	listenMultipath := func(address string) (net.Listener, error) {
		var lc net.ListenConfig
		lc.SetMultipathTCP(true)
		return lc.Listen(t.Context(), "tcp", address)
	}
	listenPlain := func(address string) (net.Listener, error) {
		return Listen(t.Context(), nil, new(net.ListenConfig), address)
	}

	fd, used := accept(listenMultipath, true)
	if !used {
		t.Skip("this kernel has no Multipath TCP")
	}
	if Established(fd) {
		t.Error("Established = true for a Multipath connection, want false")
	}
	plain, _ := accept(listenMultipath, false)
	offered, _ := accept(listenPlain, true)
	for name, fd := range map[string]int{"a plain client of a Multipath listener": plain, "a client that offers Multipath": offered} {
		if !Established(fd) {
			t.Errorf("%s: Established = false, want true", name)
		}
		if _, err := Freeze(fd); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
