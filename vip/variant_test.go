//go:build linux

package vip

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/lan"
)

var (
	virtualAddr4   = netip.MustParseAddr("10.78.0.100")
	virtualAddr6   = netip.MustParseAddr("fd00:78::100")
	linkLocalAddr6 = netip.MustParseAddr("fe80::100")
)

// variant is one combination of VRRP version, advert interval, transport and address family.
type variant struct {
	version  int
	interval time.Duration
	unicast  bool
	ipv6     bool
}

// The slow variants match the guides; the fast ones save time. With a 100 ms interval a busy
// machine may miss three adverts, so tests in which the address must not move use mediumMulticast.
var (
	mediumMulticast = variant{version: 3, interval: 500 * time.Millisecond}
	slowMulticast   = variant{version: 2, interval: time.Second}
	slowUnicast     = variant{version: 2, interval: time.Second, unicast: true}
	fastMulticast   = variant{version: 3, interval: 100 * time.Millisecond}
	fastUnicast     = variant{version: 3, interval: 100 * time.Millisecond, unicast: true}
	fastMulticast6  = variant{version: 3, interval: 100 * time.Millisecond, ipv6: true}
	fastUnicast6    = variant{version: 3, interval: 100 * time.Millisecond, ipv6: true, unicast: true}
)

func (vr variant) String() string {
	family, cast := "IPv4", "multicast"
	if vr.ipv6 {
		family = "IPv6"
	}
	if vr.unicast {
		cast = "unicast"
	}
	return fmt.Sprintf("v%d-%s-%s-%v", vr.version, family, cast, vr.interval)
}

// address returns the address to which clients connect.
func (vr variant) address() netip.Addr {
	if vr.ipv6 {
		return virtualAddr6
	}
	return virtualAddr4
}

func (vr variant) addresses() []netip.Addr {
	if vr.ipv6 && !vr.unicast {
		return []netip.Addr{linkLocalAddr6, virtualAddr6} // the first must be link-local
	}
	return []netip.Addr{vr.address()}
}

// masterDownInterval returns how long a backup with this priority waits for the master.
func (vr variant) masterDownInterval(priority int) time.Duration {
	unit := vr.interval
	if vr.version == 2 {
		unit = time.Second
	}
	return 3*vr.interval + time.Duration(256-priority)*unit/256
}

// peers returns the unicast addresses of all nodes, including this one.
func (vr variant) peers(l *lan.LAN) (all []netip.Addr) {
	for _, h := range l.Nodes {
		if vr.unicast && vr.ipv6 {
			all = append(all, h.Addr6)
		} else if vr.unicast {
			all = append(all, h.Addr)
		}
	}
	return all
}

// vipConfig returns holdfast's configuration for the variant.
func (vr variant) vipConfig(l *lan.LAN, priority int) config.VIP {
	v := config.VIP{
		Name: "redis", Interface: lan.Interface, Addresses: vr.addresses(), RouterID: 51, Priority: priority,
		AdvertInterval: config.Duration(vr.interval), Version: vr.version, Peers: vr.peers(l), Preempt: true, Checksum: config.ChecksumPseudo,
	}
	if vr.version == 2 {
		v.Password = "secret"
	}
	return v
}

// keepalivedConfig returns the equivalent keepalived configuration.
func (vr variant) keepalivedConfig(l *lan.LAN, h *lan.Host, priority int) lan.KeepalivedConfig {
	k := lan.KeepalivedConfig{RouterID: 51, Priority: priority, AdvertInterval: vr.interval, Version: vr.version, Addresses: vr.addresses()}
	if vr.version == 2 {
		k.Password = "secret"
	}
	if vr.unicast {
		k.Source = h.Addr
		if vr.ipv6 {
			k.Source = h.Addr6
		}
		for _, p := range vr.peers(l) {
			if p != k.Source {
				k.Peers = append(k.Peers, p)
			}
		}
	}
	return k
}

// routerImpl is a VRRP implementation.
type routerImpl string

const (
	implHoldfast   routerImpl = "holdfast"
	implKeepalived routerImpl = "keepalived"
)

// start runs a router of this implementation. n is nil for keepalived.
func (impl routerImpl) start(t *testing.T, l *lan.LAN, h *lan.Host, vr variant, priority int) (p *lan.Process, n *testNode) {
	t.Helper()
	if impl == implKeepalived {
		return h.StartKeepalived(t, vr.keepalivedConfig(l, h, priority)), nil
	}
	n = startNode(t, h, nodeOptions{}, vr.vipConfig(l, priority))
	return n.Process, n
}
