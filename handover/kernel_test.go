//go:build linux

package handover

import (
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/internal/lan"
)

// countsMicroseconds reports whether the timestamps of the server's side do (TCPI_OPT_USEC_TS).
func (m *moving) countsMicroseconds() bool {
	m.Helper()
	info, err := unix.GetsockoptTCPInfo(m.server, unix.SOL_TCP, unix.TCP_INFO)
	m.must(err)
	return info.Options&64 != 0
}

// A kernel before 6.7 reports an odd clock half of the time. A later one takes that bit for the unit.
func TestMovedSocketKeepsItsTimestampUnit(t *testing.T) {
	t.Parallel()
	for name, micro := range map[string]bool{"milliseconds": false, "microseconds": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := connected(t, "10.78.0.100")
			lead := uint32(1000)
			if micro {
				lead *= 1000
				clock, err := get(m.server, unix.TCP_TIMESTAMP)
				m.must(err)
				m.must(set(m.server, unix.TCP_REPAIR, unix.TCP_REPAIR_ON))
				m.must(set(m.server, unix.TCP_TIMESTAMP, int(int32(clock|1))))
				m.must(set(m.server, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF))
				if !m.countsMicroseconds() {
					t.Skip("this kernel has no timestamps in microseconds")
				}
			}
			m.own("del")
			s, err := Freeze(m.server)
			m.must(err)
			if odd := s.Clock&1 == 1; odd != micro {
				t.Errorf("the clock is %d, from which release 8f31a87 would take the wrong unit", s.Clock)
			}
			s.Clock |= 1
			unix.Close(m.server)
			m.at = 1
			m.must(m.net.Nodes[1].Inside(func() (err error) {
				m.server, err = s.Make()
				return err
			}))
			if got := m.countsMicroseconds(); got != micro {
				t.Errorf("counts microseconds: %v", got)
			}
			clock, err := get(m.server, unix.TCP_TIMESTAMP)
			m.must(err)
			if ahead := int32(clock - s.Clock); ahead < int32(lead)-2 {
				t.Errorf("the new clock is %d %s ahead, not a second", ahead, name)
			}
			m.own("add")
			m.must(Thaw(m.server))
			m.write([]byte("y"))
			m.client.SetDeadline(time.Now().Add(20 * time.Second))
			_, err = io.ReadFull(m.client, make([]byte, 1))
			m.must(err)
		})
	}
}

// The kernel cannot freeze a Multipath TCP connection, so clients that offer it get plain TCP.
func TestMultipathClientCanMove(t *testing.T) {
	t.Parallel()
	host := lan.New(t, 1).Nodes[0]
	accept := func(listen func(address string) (net.Listener, error), multipath bool) (fd int, used bool) {
		t.Helper()
		var server net.Conn
		if err := host.Inside(func() error {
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
	inherited := func(address string) (net.Listener, error) {
		var lc net.ListenConfig
		lc.SetMultipathTCP(true)
		return lc.Listen(t.Context(), "tcp", address)
	}
	own := func(address string) (net.Listener, error) {
		return Listen(t.Context(), nil, new(net.ListenConfig), address)
	}

	fd, used := accept(inherited, true)
	if !used {
		t.Skip("this kernel has no Multipath TCP")
	}
	if Established(fd) {
		t.Error("a Multipath connection counts as movable")
	}
	plain, _ := accept(inherited, false)
	offered, _ := accept(own, true)
	for name, fd := range map[string]int{"a plain client of a Multipath listener": plain, "a client that offers Multipath": offered} {
		if !Established(fd) {
			t.Errorf("%s does not count as movable", name)
		}
		if _, err := Freeze(fd); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
