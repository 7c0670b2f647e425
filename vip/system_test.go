//go:build linux

package vip

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"holdfast/config"
	"holdfast/internal/testkit/lan"
)

// newTestLink returns a link on the interface of a node.
func newTestLink(t *testing.T, h *lan.Host, addresses ...netip.Addr) *link {
	t.Helper()
	var l *link
	err := h.InNamespace(func() (err error) {
		l, err = newLink(lan.Interface, addresses)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.close)
	if problem := l.check(); problem != "" {
		t.Fatal(problem)
	}
	return l
}

// An address whose lease is not refreshed is removed by the kernel.
func TestLeaseExpiresWithoutRefresh(t *testing.T) {
	t.Parallel()
	for _, addr := range []netip.Addr{virtualAddr4, virtualAddr6} {
		t.Run(addr.String(), func(t *testing.T) {
			t.Parallel()
			network := lan.New(t, 1)
			owners := network.WatchOwners(t, addr)
			l := newLease(newTestLink(t, network.Nodes[0], addr), 100*time.Millisecond)
			if err := l.refresh(); err == nil {
				t.Error("refresh before acquire succeeded, want an error")
			}
			if err := l.acquire(); err != nil {
				t.Fatal(err)
			}
			owners.Await(t, "n1")
			for range 3 {
				if err := l.refresh(); err != nil {
					t.Fatal(err)
				}
			}
			owners.Await(t)
			var stall stallError
			if err := l.refresh(); !errors.As(err, &stall) || stall.gap < l.lifetime {
				t.Errorf("refresh of an expired lease = %v, want a stallError", err)
			}
			if found, _ := l.link.findAddr(addr); found {
				t.Error("refresh added the expired address again")
			}
			if s := l.stats(); s.Slept != 1 || s.LatenessMax < 0.9 || !s.Held {
				t.Errorf("stats = %+v, want an active lease with one stall", s)
			}
			if removed, err := l.release(); err != nil || len(removed) > 0 {
				t.Errorf("release = %v, %v; want nothing removed and no error", removed, err)
			}
		})
	}
}

// If a master dies right after an advert, its lease expires before a backup takes over, as far as
// whole seconds allow.
func TestLeaseLifetimeEndsBeforeTakeover(t *testing.T) {
	for interval, want := range map[time.Duration]time.Duration{
		100 * time.Millisecond:  time.Second,
		time.Second:             2 * time.Second,
		1500 * time.Millisecond: 3 * time.Second,
		2 * time.Second:         5 * time.Second,
		10 * time.Second:        29 * time.Second,
	} {
		if got := newLease(nil, interval).lifetime; got != want {
			t.Errorf("interval %v: lifetime %v, want %v", interval, got, want)
		} else if interval >= time.Second && got+time.Second > 3*interval {
			t.Errorf("interval %v: lifetime %v is too long", interval, got)
		}
	}
}

// Only changes by other processes are reported.
func TestLinkReportsOnlyExternalChanges(t *testing.T) {
	t.Parallel()
	n := lan.New(t, 1).Nodes[0]
	l := newTestLink(t, n, virtualAddr4)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(l.addAddrs(time.Minute))
	if l.recordAdded(virtualAddr4) {
		t.Error("the link's own addition was reported as external")
	}
	nodeAddrs, err := l.nodeAddrs(familyOf(virtualAddr4))
	must(err)
	if !reflect.DeepEqual(nodeAddrs, []netip.Addr{n.Addr}) {
		t.Errorf("nodeAddrs = %v, want only the node's address", nodeAddrs)
	}
	removed, err := l.removeAddrs()
	must(err)
	if len(removed) != 1 || l.recordRemoved(virtualAddr4) || l.recordAdded(virtualAddr4) {
		t.Errorf("removed %v; want one address, and no external change reported", removed)
	}
	if l.recordRemoved(virtualAddr4) {
		t.Error("removal of an absent address was reported")
	}
	must(n.RunIP("addr add 10.78.0.100/32 dev eth0 valid_lft 60 preferred_lft 0"))
	if !l.recordAdded(virtualAddr4) || l.recordAdded(virtualAddr4) {
		t.Error("want an external addition to be reported exactly once")
	}
	must(n.RunIP("addr del 10.78.0.100/32 dev eth0"))
	if !l.recordRemoved(virtualAddr4) || l.recordRemoved(virtualAddr4) {
		t.Error("want an external removal to be reported exactly once")
	}
	must(n.RunIP("addr add 10.78.0.100/32 dev eth0 valid_lft 60 preferred_lft 0"))
	if lost, added := l.resync(); len(lost) != 0 || len(added) != 1 {
		t.Errorf("resync = removed %v, added %v; want one added", lost, added)
	}
	must(n.RunIP("addr del 10.78.0.100/32 dev eth0"))
	if lost, added := l.resync(); len(lost) != 1 || len(added) != 0 {
		t.Errorf("resync = removed %v, added %v; want one removed", lost, added)
	}
	for _, foreign := range []string{"10.78.0.100/24", "10.78.0.100/32"} {
		must(n.RunIP("addr add " + foreign + " dev eth0"))
		removed, err := l.removeAddrs()
		must(err)
		if problem := l.check(); len(removed) != 0 || !strings.Contains(problem, "10.78.0.100 is already on eth0 as "+foreign) {
			t.Errorf("removed %v, problem %q; want the foreign address reported and left alone", removed, problem)
		}
		must(n.RunIP("addr del " + foreign + " dev eth0"))
	}
	must(n.RunIP("link del eth0"))
	if problem := l.check(); problem != "interface eth0 does not exist" {
		t.Errorf("check = %q, want a missing interface", problem)
	}
}

func TestChooseSourceFollowsConfigAndFamily(t *testing.T) {
	a := netip.MustParseAddr
	nodeAddrs4 := []netip.Addr{a("10.78.0.11"), a("10.78.0.12")}
	nodeAddrs6 := []netip.Addr{a("fd00:78::11"), a("fe80::11")}
	for name, c := range map[string]struct {
		vip       config.VIP
		nodeAddrs []netip.Addr
		want      string // the address, or part of the error
	}{
		"first":                {config.VIP{Addresses: []netip.Addr{virtualAddr4}}, nodeAddrs4, "10.78.0.11"},
		"configured":           {config.VIP{Addresses: []netip.Addr{virtualAddr4}, Source: nodeAddrs4[1]}, nodeAddrs4, "10.78.0.12"},
		"configured, missing":  {config.VIP{Addresses: []netip.Addr{virtualAddr4}, Source: a("10.9.9.9")}, nodeAddrs4, "source 10.9.9.9 is not"},
		"listed in peers":      {config.VIP{Addresses: []netip.Addr{virtualAddr4}, Peers: []netip.Addr{nodeAddrs4[1], a("10.78.0.13")}}, nodeAddrs4, "10.78.0.12"},
		"none":                 {config.VIP{Addresses: []netip.Addr{virtualAddr4}}, nil, "has no IPv4 address"},
		"multicast6":           {config.VIP{Addresses: []netip.Addr{virtualAddr6}}, nodeAddrs6, "fe80::11"},
		"multicast6, none":     {config.VIP{Addresses: []netip.Addr{virtualAddr6}}, nodeAddrs6[:1], "has no IPv6 link-local address"},
		"unicast6":             {config.VIP{Addresses: []netip.Addr{virtualAddr6}, Peers: []netip.Addr{a("fd00:78::12")}}, nodeAddrs6, "fd00:78::11"},
		"unicast6, link-local": {config.VIP{Addresses: []netip.Addr{virtualAddr6}, Peers: []netip.Addr{a("fe80::12")}}, nodeAddrs6, "fe80::11"},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := chooseSource(c.vip, c.nodeAddrs)
			if err != nil {
				if !strings.Contains(err.Error(), c.want) {
					t.Errorf("error = %v, want %s", err, c.want)
				}
			} else if got.String() != c.want {
				t.Errorf("source = %v, want %s", got, c.want)
			}
		})
	}
}

// Gratuitous ARP matches what arping(8) sends with -U and -A.
func TestGratuitousARPMatchesArping(t *testing.T) {
	mac := net.HardwareAddr{2, 0, 0, 0, 0, 1}
	for op, want := range map[uint16]string{
		arpRequest: "0001080006040001" + "020000000001" + "0a4e0064" + "000000000000" + "0a4e0064",
		arpReply:   "0001080006040002" + "020000000001" + "0a4e0064" + "020000000001" + "0a4e0064",
	} {
		if got := hex.EncodeToString(encodeARP(op, mac, virtualAddr4, virtualAddr4)); got != want {
			t.Errorf("operation %d: %s, want %s", op, got, want)
		}
	}
}

// tcpdump decodes the announcements as expected.
func TestAnnouncementsAreDecodedByTcpdump(t *testing.T) {
	t.Parallel()
	l := lan.New(t, 1)
	capture := l.Client.Capture(t, "arp or icmp6")
	for _, v := range []config.VIP{fastMulticast.vipConfig(l, 100), fastMulticast6.vipConfig(l, 100)} {
		link := newTestLink(t, l.Nodes[0], v.Addresses...)
		err := l.Nodes[0].InNamespace(link.announce)
		if err != nil {
			t.Fatal(err)
		}
	}
	capture.AwaitOutput(t, "Request who-has 10.78.0.100 tell 10.78.0.100")
	capture.AwaitOutput(t, "Reply 10.78.0.100 is-at")
	capture.AwaitOutput(t, "[icmp6 sum ok] ICMP6, neighbor advertisement, length 32, tgt is fd00:78::100, Flags [override]")
	capture.AwaitOutput(t, "neighbor advertisement, length 32, tgt is fe80::100, Flags [override]")
}

// Announcing works on a new interface that reuses an earlier name with a different index.
func TestAnnounceWorksOnRecreatedInterface(t *testing.T) {
	t.Parallel()
	l := lan.New(t, 1)
	host, addresses := l.Nodes[0], fastMulticast6.vipConfig(l, 100).Addresses
	announce := func() {
		t.Helper()
		if err := host.InNamespace(newTestLink(t, host, addresses...).announce); err != nil {
			t.Fatal(err)
		}
	}
	announce()
	err := host.RunIP("link set eth0 down", "link set eth0 name before",
		"link add eth0 type veth peer name other", "link set eth0 addrgenmode none",
		"link set other up", "link set eth0 up", "addr add fe80::5/64 dev eth0 nodad")
	if err != nil {
		t.Fatal(err)
	}
	announce()
}

// The socket's queue fills up if a peer does not answer ARP, or the interface has stopped
// sending. send must then fail instead of blocking, because the router's next action may be to
// remove the addresses.
func TestSendNeverBlocks(t *testing.T) {
	t.Parallel()
	for _, vr := range []variant{fastUnicast, fastUnicast6} {
		t.Run(vr.String(), func(t *testing.T) {
			t.Parallel()
			l := lan.New(t, 1)
			v := vr.vipConfig(l, 100)
			v.Peers = append(v.Peers, v.Addresses...) // no host has them
			link := newTestLink(t, l.Nodes[0], v.Addresses...)
			nodeAddrs, err := link.nodeAddrs(familyOf(v.Addresses[0]))
			if err != nil {
				t.Fatal(err)
			}
			var s *socket
			err = l.Nodes[0].InNamespace(func() (err error) {
				s, err = openSocket(v, link.index, nodeAddrs)
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			defer s.close()
			if err := s.conn.(*net.IPConn).SetWriteBuffer(1); err != nil { // the kernel raises this to its minimum
				t.Fatal(err)
			}
			a := advert{version: 3, routerID: 51, priority: 100, interval: vr.interval, addresses: v.Addresses}
			for range 100 {
				if err = s.send(a); err != nil {
					break
				}
			}
			if !errors.Is(err, unix.ENOBUFS) {
				t.Errorf("send to an unreachable peer with a full queue = %v, want ENOBUFS", err)
			}
		})
	}
}

// The kernel passes adverts with this instance's router_id, and drops those of other instances.
func TestSocketFiltersOtherRouterIDs(t *testing.T) {
	t.Parallel()
	for _, vr := range []variant{fastMulticast, fastUnicast, fastMulticast6, fastUnicast6} {
		t.Run(vr.String(), func(t *testing.T) {
			t.Parallel()
			l := lan.New(t, 2)
			var sockets []*socket
			for _, h := range l.Nodes {
				v := vr.vipConfig(l, 100)
				link := newTestLink(t, h, v.Addresses...)
				nodeAddrs, err := link.nodeAddrs(familyOf(v.Addresses[0]))
				if err == nil {
					err = h.InNamespace(func() error {
						s, err := openSocket(v, link.index, nodeAddrs)
						sockets = append(sockets, s)
						return err
					})
				}
				if err != nil {
					t.Fatal(err)
				}
				defer sockets[len(sockets)-1].close()
			}
			for _, id := range []int{52, 51} {
				if err := sockets[0].send(advert{version: vr.version, routerID: id, priority: 100, interval: vr.interval, addresses: vr.addresses()}); err != nil {
					t.Fatal(err)
				}
			}
			select {
			case d := <-sockets[1].received:
				if a, r := decode(d); r != nil || a.routerID != 51 {
					t.Errorf("decode = %+v, %+v; want router_id 51", a, r)
				}
			case <-time.After(10 * time.Second):
				t.Error("no advert within 10s")
			}
		})
	}
}

// A fault and the loss of the addresses to a stall are warnings. Other state changes are not.
func TestOnlyFaultAndStallLogWarnings(t *testing.T) {
	s := newScenario(t)
	log := &bytes.Buffer{}
	m := newMachine(s.vip, letterAddr("B"), s.now)
	r := &router{log: zerolog.New(log), machine: m, notifier: newNotifier(s.vip, zerolog.Nop())}
	check := func(actions []action, state State, level string) {
		t.Helper()
		log.Reset()
		for _, a := range actions {
			if a.kind == actionEnterState {
				r.reportState(a)
			}
		}
		if want := fmt.Sprintf(`"level":%q,"state":%q`, level, state); !strings.Contains(log.String(), want) {
			t.Errorf("log = %s, want %s", log, want)
		}
	}
	check(m.onFitness(s.now, Fitness{Standing: Able, Proved: s.now}), Backup, "info")
	check(m.tick(m.nextDeadline()), Master, "info")
	check(m.onStall(m.now.Add(3*time.Second), 3*time.Second), Backup, "warn")
	check(m.onLinkState(m.now, "interface eth0 is down"), Fault, "warn")
}

// An alarm is logged once a minute even if its text changes, because another router controls part
// of that text.
func TestAlarmLogIsRateLimited(t *testing.T) {
	log := &bytes.Buffer{}
	r := &router{log: zerolog.New(log)}
	for priority := range 200 {
		for _, name := range []string{alarmTwoOwners, alarmDuplicate255} {
			if err := r.runAction(action{kind: actionAlarm, alarm: name, reason: fmt.Sprint("another master has priority ", priority)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	if lines := strings.Count(log.String(), "\n"); lines != 2 {
		t.Errorf("two alarms logged %d lines, want 2", lines)
	}
}
