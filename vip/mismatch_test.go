//go:build linux

package vip

import (
	"fmt"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/config"
	"holdfast/internal/testkit/lan"
	"holdfast/internal/testkit/redistest"
)

// A mismatch between two configurations leads to two masters, so holdfast must report what differs.
func TestConfigMismatchIsReported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		variant variant
		change  func(*config.VIP, *lan.KeepalivedConfig)
		reason  rejectReason // "" if only the other router rejects adverts
	}{
		"version":  {fastMulticast, func(_ *config.VIP, k *lan.KeepalivedConfig) { k.Version, k.AdvertInterval = 2, time.Second }, badVersion},
		"interval": {slowMulticast, func(v *config.VIP, _ *lan.KeepalivedConfig) { v.AdvertInterval = config.Duration(2 * time.Second) }, badInterval},
		"addresses": {slowMulticast, func(_ *config.VIP, k *lan.KeepalivedConfig) {
			k.Addresses = append(k.Addresses, netip.MustParseAddr("10.78.0.101"))
		}, badAddresses},
		"destination": {fastUnicast, func(v *config.VIP, _ *lan.KeepalivedConfig) { v.Peers = nil }, badDestination},
		"source": {fastUnicast, func(v *config.VIP, _ *lan.KeepalivedConfig) {
			v.Peers = []netip.Addr{netip.MustParseAddr("10.78.0.99")}
		}, badSource},
		"checksum": {fastMulticast, func(v *config.VIP, _ *lan.KeepalivedConfig) { v.Checksum = config.ChecksumPlain }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if c.variant.interval >= time.Second {
				skipIfShort(t)
			}
			l := lan.New(t, 2)
			redistest.RequirePrograms(t, "keepalived")
			v, k := c.variant.vipConfig(l, 200), c.variant.keepalivedConfig(l, l.Nodes[1], 100)
			c.change(&v, &k)
			n := startNode(t, l.Nodes[0], nodeOptions{}, v)
			owners := l.WatchOwners(t, virtualAddr4)
			owners.Await(t, "n1")
			l.Nodes[1].StartKeepalived(t, k)
			owners.Await(t, "n1", "n2")
			if c.reason == "" {
				n.awaitStats(t, "two_owners alarm", func(s Stats) bool { return s.Alarms[alarmTwoOwners] > 0 })
				n.AwaitOutput(t, "or rejects them")
				return
			}
			n.awaitStats(t, "a rejected advert", func(s Stats) bool { return s.Rejected[string(c.reason)] > 0 })
			n.AwaitOutput(t, fmt.Sprintf(`"reason":"%s"`, c.reason))
		})
	}
}

// Any host on the link can send invalid adverts. They are counted, and the routers' own adverts
// still get through.
func TestAdvertFloodDoesNotMoveAddress(t *testing.T) {
	env := startEnv(t, mediumMulticast, implHoldfast, implHoldfast)
	start := time.Now()
	const packets = 20000
	if err := env.Client.InNamespace(func() error { return sendFlood(packets) }); err != nil {
		t.Fatal(err)
	}
	for _, n := range env.nodes {
		n.awaitStats(t, "rejected adverts", func(st Stats) bool { return st.Rejected[string(badChecksum)] > 0 })
	}
	if m := env.owners.Moves(start); m > 0 {
		t.Errorf("address moved %d times, want 0", m)
	}
}

// sendFlood multicasts adverts for this instance with a wrong checksum.
func sendFlood(packets int) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, ipProtoVRRP)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if err := unix.BindToDevice(fd, lan.Interface); err != nil {
		return err
	}
	if err := unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_TTL, vrrpTTL); err != nil {
		return err
	}
	data := advert{version: 3, routerID: 51, priority: 250, interval: 100 * time.Millisecond, addresses: []netip.Addr{virtualAddr4}}.
		encode(config.ChecksumPseudo, netip.MustParseAddr("10.78.0.200"), multicastGroup4)
	data[6] ^= 0xff
	for range packets {
		if err := unix.Sendto(fd, data, 0, &unix.SockaddrInet4{Addr: multicastGroup4.As4()}); err != nil {
			return err
		}
	}
	return nil
}

// Two instances run on two nodes. Each node is master of one and backup of the other.
func TestTwoInstancesElectMastersIndependently(t *testing.T) {
	t.Parallel()
	l := lan.New(t, 2)
	second := netip.MustParseAddr("10.78.0.101")
	firstOwners, secondOwners := l.WatchOwners(t, virtualAddr4), l.WatchOwners(t, second)
	var nodes []*testNode
	for i, h := range l.Nodes {
		a, b := fastMulticast.vipConfig(l, 200-100*i), fastMulticast.vipConfig(l, 100+100*i)
		b.Name, b.RouterID, b.Addresses = "other", 52, []netip.Addr{second}
		nodes = append(nodes, startNode(t, h, nodeOptions{}, a, b))
	}
	firstOwners.Await(t, "n1")
	secondOwners.Await(t, "n2")
	nodes[0].Stop(t)
	firstOwners.Await(t, "n2")
	secondOwners.Await(t, "n2")
	if s := nodes[1].stats(t); sum(s.Rejected) > 0 {
		t.Errorf("rejected = %v, want no rejections between instances", s.Rejected)
	}
}

// A missing capability is reported at startup, along with how to grant it. Only two capabilities
// are needed.
func TestMissingCapabilitiesAreReported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		caps        []uintptr
		wantLogs    []string
		unwantedLog string
	}{
		"none":  {nil, []string{"CAP_NET_RAW is missing", "CAP_NET_ADMIN is missing", "AmbientCapabilities="}, "sending and receiving adverts"},
		"raw":   {[]uintptr{unix.CAP_NET_RAW}, []string{"CAP_NET_ADMIN is missing", "setcap"}, "CAP_NET_RAW is missing"},
		"admin": {[]uintptr{unix.CAP_NET_ADMIN}, []string{"CAP_NET_RAW is missing", "--cap-add"}, "CAP_NET_ADMIN is missing"},
		"both":  {[]uintptr{unix.CAP_NET_RAW, unix.CAP_NET_ADMIN}, []string{"sending and receiving adverts"}, "missing"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := lan.New(t, 1)
			owners := l.WatchOwners(t, virtualAddr4)
			n := spawnNode(t, l.Nodes[0], nodeOptions{procAttr: &syscall.SysProcAttr{
				Credential: &syscall.Credential{Uid: 65534, Gid: 65534}, AmbientCaps: c.caps,
			}}, fastMulticast.vipConfig(l, 100))
			for _, text := range c.wantLogs {
				n.AwaitOutput(t, text)
			}
			n.ExpectNoOutput(t, c.unwantedLog)
			if len(c.caps) == 2 {
				owners.Await(t, "n1")
				n.Stop(t)
				owners.Await(t)
			}
		})
	}
}

// An interface that does not exist yet may appear later: a bond, a VLAN, a renamed network card.
func TestMissingInterfaceIsUsedOnceItAppears(t *testing.T) {
	t.Parallel()
	l := lan.New(t, 1)
	v := fastMulticast.vipConfig(l, 100)
	v.Interface = "eth7"
	n := spawnNode(t, l.Nodes[0], nodeOptions{}, v)
	n.awaitStats(t, "Fault state", func(s Stats) bool { return s.State == Fault && s.Why == "interface eth7 does not exist" })
	if err := l.Nodes[0].RunIP("link set eth0 down", "link set eth0 name eth7", "link set eth7 up"); err != nil {
		t.Fatal(err)
	}
	n.awaitStats(t, "Master state", func(s Stats) bool { return s.State == Master })
}

// The notify commands receive each state and the reason for it.
func TestNotifyCommandsReceiveStateAndReason(t *testing.T) {
	t.Parallel()
	l := lan.New(t, 1)
	v := fastMulticast.vipConfig(l, 100)
	v.NotifyBackup = config.Command{"sh", "-c", "echo notified: $HOLDFAST_VIP_STATE; exit 3"}
	v.NotifyMaster = config.Command{"sh", "-c", "echo notified: $HOLDFAST_VIP_STATE $HOLDFAST_VIP_NAME $HOLDFAST_VIP_PRIORITY $HOLDFAST_VIP_INTERFACE $HOLDFAST_VIP_ROUTER_ID $HOLDFAST_VIP_ADDRESSES"}
	v.NotifyFault = config.Command{"sh", "-c", "echo notified: $HOLDFAST_VIP_STATE $HOLDFAST_VIP_WHY"}
	v.NotifyStop = config.Command{"sh", "-c", "echo notified: $HOLDFAST_VIP_STATE"}
	n := startNode(t, l.Nodes[0], nodeOptions{}, v)
	n.AwaitOutput(t, `"said":"notified: BACKUP"`)
	n.AwaitOutput(t, "exit status 3")
	n.AwaitOutput(t, `"said":"notified: MASTER redis 100 eth0 51 10.78.0.100"`)
	n.sendCommand(t, "unfit on the way out")
	n.AwaitOutput(t, `"said":"notified: FAULT on the way out"`)
	n.Stop(t)
	n.AwaitOutput(t, `"said":"notified: STOP"`)
}
