//go:build linux

package vip

import (
	"net/netip"
	"testing"

	"holdfast/internal/testkit/lan"
)

// In version 3 an address can be added one node at a time, in either order.
func TestAddressMismatchRaisesAlarmWithoutTakeover(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ipv6    bool
		extraOn int // index of the node with the extra address
		wantLog string
	}{
		"extra address on master":       {false, 0, "only there: [10.78.0.101], only here: []"},
		"extra address on backup":       {false, 1, "only there: [], only here: [10.78.0.101]"},
		"extra address on master, IPv6": {true, 0, "only there: [fd00:78::101], only here: []"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, vr, extra := lan.New(t, 2), mediumMulticast, netip.MustParseAddr("10.78.0.101")
			if vr.ipv6 = c.ipv6; c.ipv6 {
				extra = netip.MustParseAddr("fd00:78::101")
			}
			owners := l.WatchOwners(t, vr.address())
			var nodes []*testNode
			for i, h := range l.Nodes {
				v := vr.vipConfig(l, 200-100*i)
				if i == c.extraOn {
					v.Addresses = append(v.Addresses, extra)
				}
				nodes = append(nodes, startNode(t, h, nodeOptions{}, v))
				owners.Await(t, "n1")
			}
			s := nodes[1].awaitStats(t, "enough adverts to outlast Master_Down_Interval", func(s Stats) bool { return s.Received > 5 })
			if s.Transitions[Master] > 0 || sum(s.Rejected) > 0 || s.Alarms["address_list"] == 0 {
				t.Fatalf("backup stats = %+v, want an address_list alarm, no rejections and no takeover", s)
			}
			nodes[1].AwaitOutput(t, c.wantLog)
			nodes[0].Stop(t)
			owners.Await(t, "n2")
		})
	}
}
