//go:build linux

package vip

import (
	"syscall"
	"testing"

	"holdfast/internal/lan"
)

// A process that replaces a master is master from the same moment: other nodes notice nothing,
// and the address stays on the interface. A process whose successor did not take over continues,
// too.
func TestReloadKeepsMasterState(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	l := lan.New(t, 2)
	w := mediumMulticast
	owners := l.Watch(t, virtualAddr4)
	n := startNode(t, l.Nodes[0], nodeOptions{}, w.vipConfig(l, 200))
	owners.Await(t, "n1")
	other := startNode(t, l.Nodes[1], nodeOptions{}, w.vipConfig(l, 100))
	other.awaitStats(t, "it hears the owner", func(st Stats) bool { return st.Received > 2 })
	for _, command := range []string{"pause", "succeed", "succeed", "pause"} {
		n.sendCommand(t, command)
		before := n.stats(t).Sent
		n.awaitStats(t, "it goes on as the owner", func(st Stats) bool { return st.State == Master && st.Sent > before+3 })
	}
	if st := other.stats(t); st.Transitions[Master] != 0 {
		t.Errorf("the other node has owned the address: %+v", st)
	}
	owners.Await(t, "n1")
	n.Signal(syscall.SIGTERM)
	owners.Await(t, "n2")
}
