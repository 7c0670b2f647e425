package localaddr

import (
	"net/netip"
	"testing"
)

func TestAssignedAndLocal(t *testing.T) {
	for addr, want := range map[string][2]bool{
		"127.0.0.1":        {true, true},
		"::ffff:127.0.0.1": {true, true},
		"127.9.9.9":        {false, true},
		"203.0.113.77":     {false, false},
		"invalid":          {false, false},
	} {
		ip, _ := netip.ParseAddr(addr)
		if got := [2]bool{Read().Assigned(ip), IsLocal(ip)}; got != want {
			t.Errorf("%s: assigned and local = %v, want %v", addr, got, want)
		}
	}
}
