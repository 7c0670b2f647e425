//go:build linux

package vip

import (
	"syscall"
	"testing"

	"holdfast/internal/testkit/lan"
)

// A new process that replaces a master is master immediately: other nodes notice nothing, and the
// address stays on the interface. An old process that is resumed after a failed reload stays master
// too.
func TestReloadKeepsMasterState(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	l := lan.New(t, 2)
	vr := mediumMulticast
	owners := l.WatchOwners(t, virtualAddr4)
	n := startNode(t, l.Nodes[0], nodeOptions{}, vr.vipConfig(l, 200))
	owners.Await(t, "n1")
	other := startNode(t, l.Nodes[1], nodeOptions{}, vr.vipConfig(l, 100))
	other.awaitStats(t, "adverts from the master", func(st Stats) bool { return st.Received > 2 })
	for _, command := range []string{"pause", "reload", "reload", "pause"} {
		n.sendCommand(t, command)
		before := n.stats(t).Sent
		n.awaitStats(t, "the node to keep advertising as master", func(st Stats) bool { return st.State == Master && st.Sent > before+3 })
	}
	if st := other.stats(t); st.Transitions[Master] != 0 {
		t.Errorf("backup took over; stats = %+v", st)
	}
	owners.Await(t, "n1")
	n.Signal(syscall.SIGTERM)
	owners.Await(t, "n2")
}
