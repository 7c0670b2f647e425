package main

import (
	"io"
	"net"
	"slices"
	"testing"

	"holdfast/config"
)

// TestOtherPeersExcludesSelf: this one is not among them, by whichever of its addresses, and another on the same
// machine is.
func TestOtherPeersExcludesSelf(t *testing.T) {
	peers := []string{"127.0.0.1:9122", "127.0.0.2:9122", "127.0.0.1:9123"}
	for address, want := range map[string][]string{
		"127.0.0.2:9122": {peers[0], peers[2]},
		"0.0.0.0:9122":   peers[1:], // the machine's loopback interface has 127.0.0.1 only
		":9123":          peers[:2],
	} {
		n := migrator{cfg: config.Handover{Address: address, Peers: peers}}
		if got := n.otherPeers(); !slices.Equal(got, want) {
			t.Errorf("%s: %q, and not %q", address, got, want)
		}
	}
}

// TestOldestUnauthenticatedConnIsEvicted to a newcomer, the oldest first, and who is known does not.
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
		t.Errorf("there are %d", len(s.conns))
	}
}
