package peer

import (
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
)

// otherPeers excludes this node under any of its addresses, but includes another node on the same
// machine.
func TestOtherPeersExcludesSelf(t *testing.T) {
	peers := []string{"127.0.0.1:9122", "127.0.0.2:9122", "127.0.0.1:9123"}
	for address, want := range map[string][]string{
		"127.0.0.2:9122": {peers[0], peers[2]},
		"0.0.0.0:9122":   peers[1:], // the loopback interface has only 127.0.0.1
		":9123":          peers[:2],
	} {
		m := Migrator{cfg: config.Handover{Address: address, Peers: peers}}
		if got := m.otherPeers(); !slices.Equal(got, want) {
			t.Errorf("%s: otherPeers() = %q, want %q", address, got, want)
		}
	}
}

// At the limit, a new connection evicts the oldest unauthenticated one. Authenticated connections
// are not evicted.
func TestOldestUnauthenticatedConnIsEvicted(t *testing.T) {
	var s unauthenticatedConns
	connect := func() (local, remote net.Conn) {
		local, remote = net.Pipe()
		t.Cleanup(func() { local.Close() })
		s.add(local)
		return local, remote
	}
	authenticated, _ := connect()
	s.remove(authenticated)
	_, first := connect()
	for range maxUnauthenticatedConns {
		connect()
	}
	if _, err := first.Read(make([]byte, 1)); err != io.EOF {
		t.Error(err)
	}
	if len(s.conns) != maxUnauthenticatedConns || slices.Contains(s.conns, authenticated) {
		t.Errorf("%d connections are tracked, want the maximum, without the authenticated one", len(s.conns))
	}
}

func TestNothingToYieldError(t *testing.T) {
	vips := []config.VIP{{Name: "a"}, {Name: "b"}}
	for name, want := range map[string]string{
		"":  "this node owns no virtual address",
		"b": "this node does not own the addresses of vip b",
		"c": `unknown vip "c" (configured: a, b)`,
	} {
		if err := nothingToYieldError(vips, name); !strings.Contains(err.Error(), want) {
			t.Errorf("name %q: error = %q, want %q", name, err, want)
		}
	}
}

func TestClientCountIsPluralized(t *testing.T) {
	for n, want := range []string{"0 clients", "1 client", "2 clients"} {
		if got := FormatClients(n); got != want {
			t.Errorf("FormatClients(%d) = %q, want %q", n, got, want)
		}
	}
}
