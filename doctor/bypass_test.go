package doctor

import (
	"net/netip"
	"strings"
	"testing"
)

func TestBindWithoutVirtualAddresses(t *testing.T) {
	parse := func(list string) (addrs []netip.Addr) {
		for a := range strings.FieldsSeq(list) {
			addrs = append(addrs, netip.MustParseAddr(a))
		}
		return addrs
	}
	machine := parse("127.0.0.1 10.0.0.12 192.168.1.2 ::1 fd00::12 fe80::12")
	for _, tc := range []struct{ node, bind, virtual, want string }{
		{"10.0.0.12", "0.0.0.0", "10.0.0.100", "10.0.0.12 127.0.0.1 -192.168.1.2"},
		{"10.0.0.12", "* -::*", "10.0.0.100", "10.0.0.12 127.0.0.1 -192.168.1.2 -::*"},
		{"10.0.0.12", "* -::*", "fd00::100 10.0.0.100", "10.0.0.12 127.0.0.1 -192.168.1.2 -::1 -fd00::12"},
		{"10.0.0.12", "127.0.0.1 -10.0.0.100 10.0.0.12", "10.0.0.100", "10.0.0.12 127.0.0.1"},
		{"10.0.0.12", "* ::*", "fd00::100", "* -::1 -fd00::12"},
		{"10.0.0.100", "0.0.0.0", "10.0.0.100", ""}, // the Sentinels know the node by the virtual address
	} {
		s := nodeSockets{addr: netip.AddrPortFrom(netip.MustParseAddr(tc.node), 6379), bind: strings.Fields(tc.bind)}
		if got := strings.Join(s.bindWithout(parse(tc.virtual), machine), " "); got != tc.want {
			t.Errorf("bind %s without %s = %q, want %q", tc.bind, tc.virtual, got, tc.want)
		}
	}
}
