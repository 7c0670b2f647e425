//go:build linux

package vip

import (
	"net/netip"
	"testing"

	"holdfast/internal/lan"
)

// In version 3 an address can be added node by node, starting with either.
func TestAddressMismatchRaisesAlarmWithoutTakeover(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ipv6    bool
		extraOn int // the node with one more address
		wantLog string
	}{
		"the owner has more":       {false, 0, "only there: [10.78.0.101], only here: []"},
		"the backup has more":      {false, 1, "only there: [], only here: [10.78.0.101]"},
		"the owner has more, IPv6": {true, 0, "only there: [fd00:78::101], only here: []"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, w, extra := lan.New(t, 2), mediumMulticast, netip.MustParseAddr("10.78.0.101")
			if w.ipv6 = c.ipv6; c.ipv6 {
				extra = netip.MustParseAddr("fd00:78::101")
			}
			owners := l.Watch(t, w.address())
			var nodes []*testNode
			for i, h := range l.Nodes {
				v := w.vipConfig(l, 200-100*i)
				if i == c.extraOn {
					v.Addresses = append(v.Addresses, extra)
				}
				nodes = append(nodes, startNode(t, h, nodeOptions{}, v))
				owners.Await(t, "n1")
			}
			s := nodes[1].awaitStats(t, "more adverts than a backup waits for", func(s Stats) bool { return s.Received > 5 })
			if s.Transitions[Master] > 0 || sum(s.Rejected) > 0 || s.Alarms["address_list"] == 0 {
				t.Fatalf("the backup: %+v", s)
			}
			nodes[1].Await(t, c.wantLog)
			nodes[0].Stop(t)
			owners.Await(t, "n2")
		})
	}
}
