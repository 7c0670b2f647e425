//go:build linux

package vip

import (
	"net/netip"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"holdfast/config"
	"holdfast/internal/testkit/lan"
)

// Check reports problems and changes nothing, not even the addresses of a running master.
func TestCheckReportsProblemsAndChangesNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		modify      func(*config.VIP)
		caps        []uintptr
		wantLog     string
		unwantedLog string
	}{
		"ok":            {func(*config.VIP) {}, []uintptr{unix.CAP_NET_RAW, unix.CAP_NET_ADMIN}, "checked: <nil>", "missing"},
		"no interface":  {func(v *config.VIP) { v.Interface = "eth7" }, []uintptr{unix.CAP_NET_RAW, unix.CAP_NET_ADMIN}, "vip redis: interface eth7 does not exist; available interfaces: lo, eth0", "missing"},
		"no source":     {func(v *config.VIP) { v.Source = netip.MustParseAddr("10.9.9.9") }, []uintptr{unix.CAP_NET_RAW, unix.CAP_NET_ADMIN}, "vip redis: source 10.9.9.9 is not an address of interface eth0", "missing"},
		"no capability": {func(*config.VIP) {}, nil, "CAP_NET_ADMIN is missing", "vip redis"},
		"raw only":      {func(*config.VIP) {}, []uintptr{unix.CAP_NET_RAW}, "CAP_NET_ADMIN is missing", "CAP_NET_RAW is missing"},
		"admin only":    {func(*config.VIP) {}, []uintptr{unix.CAP_NET_ADMIN}, "CAP_NET_RAW is missing", "CAP_NET_ADMIN is missing"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := lan.New(t, 1)
			v := fastMulticast.vipConfig(l, 100)
			owners := l.WatchOwners(t, virtualAddr4)
			if err := l.Nodes[0].RunIP("addr add 10.78.0.100/32 dev eth0 valid_lft 600 preferred_lft 0"); err != nil {
				t.Fatal(err)
			}
			owners.Await(t, "n1")
			c.modify(&v)
			n := spawnNode(t, l.Nodes[0], nodeOptions{CheckOnly: true, procAttr: &syscall.SysProcAttr{
				Credential: &syscall.Credential{Uid: 65534, Gid: 65534}, AmbientCaps: c.caps,
			}}, v)
			n.AwaitOutput(t, "checked: ")
			n.AwaitOutput(t, c.wantLog)
			n.ExpectNoOutput(t, c.unwantedLog)
			if current := owners.Current(); len(current) != 1 {
				t.Errorf("address owners = %v, want exactly one", current)
			}
		})
	}
}
