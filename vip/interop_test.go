//go:build linux

package vip

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/lan"
	"holdfast/internal/testkit/redistest"
)

// The node with the higher priority becomes master, gives up the address when it stops, and takes
// it back when it returns. This is tested for every protocol variant, between two holdfast nodes
// and with keepalived on either side. The interval is long, because the address also moves if a busy
// machine delays three adverts.
func TestHigherPriorityWinsInEveryVariantAndImplementation(t *testing.T) {
	t.Parallel()
	for _, vr := range []variant{fastMulticast, fastUnicast, fastMulticast6, fastUnicast6, slowMulticast, slowUnicast} {
		vr.interval = time.Second
		for _, pair := range [][2]routerImpl{{implHoldfast, implHoldfast}, {implHoldfast, implKeepalived}, {implKeepalived, implHoldfast}} {
			t.Run(fmt.Sprintf("%v/%s-over-%s", vr, pair[0], pair[1]), func(t *testing.T) {
				t.Parallel()
				skipIfShort(t)
				testInteropPair(t, vr, pair[0], pair[1])
			})
		}
	}
}

func testInteropPair(t *testing.T, vr variant, high, low routerImpl) {
	l := lan.New(t, 2)
	redistest.RequirePrograms(t, "keepalived", "tcpdump")
	owners, probe := l.WatchOwners(t, vr.address()), l.StartProbe(t, vr.address())
	capture := l.Nodes[1].Capture(t, "ip proto 112 or ip6 proto 112")
	serve := func(h *lan.Host, impl routerImpl) {
		if impl == implKeepalived {
			h.Serve(t)
		}
	}
	serve(l.Nodes[0], high)
	serve(l.Nodes[1], low)
	_, lowNode := low.start(t, l, l.Nodes[1], vr, 100)
	owners.Await(t, "n2")
	start := time.Now()
	first, _ := high.start(t, l, l.Nodes[0], vr, 150)
	owners.Await(t, "n1")
	probe.Await(t, "n1")
	preemptOutage := probe.LongestOutage(start)

	var conn *lan.IdleConn
	if high == implHoldfast {
		conn = l.DialIdle(t, vr.address())
	}
	stopped := time.Now()
	first.Stop(t)
	owners.Await(t, "n2")
	probe.Await(t, "n2")
	outage := probe.LongestOutage(stopped)
	t.Logf("outage: preempted %v, stopped %v; two owners %v", preemptOutage, outage, owners.OverlapTime(start))
	capture.AwaitOutput(t, "vrid 51, prio 0,")
	if lowNode != nil {
		lowNode.awaitStats(t, "a takeover because the master resigned", func(st Stats) bool { return strings.HasSuffix(st.Why, " resigned") })
	}
	// After the master resigns, a backup waits only for Skew_Time. A backup that waited for
	// Master_Down_Interval, or a client with an outdated neighbor entry, would exceed this limit.
	// The exact timers are tested with a fake clock.
	limit := vr.masterDownInterval(100) - vr.interval
	if max(outage, preemptOutage) >= limit {
		t.Errorf("outage = %v after the stop and %v on preemption, want less than %v", outage, preemptOutage, limit)
	}
	if conn != nil {
		if at := conn.AwaitClose(t); at.Sub(stopped) >= limit {
			t.Errorf("open connection was closed %v after the stop, want less than %v", at.Sub(stopped), limit)
		}
	}

	_, highNode := high.start(t, l, l.Nodes[0], vr, 150)
	owners.Await(t, "n1")
	probe.Await(t, "n1")
	if overlap := owners.OverlapTime(start); overlap >= vr.interval {
		t.Errorf("two nodes had the address for %v, want the old master to step down at the first advert", overlap)
	}
	for _, n := range []*testNode{highNode, lowNode} {
		if n == nil {
			continue
		}
		if s := n.stats(t); sum(s.Rejected) > 0 || s.Received == 0 || sum(s.Failures) > 0 || sum(s.Alarms) > 0 {
			t.Errorf("stats = %+v, want received adverts and no rejections, failures or alarms", s)
		}
	}
	for _, bad := range []string{"bad vrrp cksum", "bad cksum", "truncated"} {
		capture.ExpectNoOutput(t, bad)
	}
	capture.AwaitOutput(t, "vrid 51, prio 150")
}

// When keepalived reloads with a different priority, the node whose priority is now higher becomes
// master, and the clients follow.
func TestAddressFollowsKeepalivedPriorityReload(t *testing.T) {
	t.Parallel()
	for _, vr := range []variant{fastMulticast, fastMulticast6, slowUnicast} {
		t.Run(vr.String(), func(t *testing.T) {
			if vr.interval >= time.Second {
				skipIfShort(t)
			}
			env := startEnv(t, vr, implHoldfast, implKeepalived)
			for _, step := range []struct {
				priority int
				owner    string
			}{{250, "n2"}, {50, "n1"}, {250, "n2"}} {
				reloaded := time.Now()
				env.Nodes[1].ReloadKeepalived(t, env.procs[1], vr.keepalivedConfig(env.LAN, env.Nodes[1], step.priority))
				env.awaitOwner(t, step.owner)
				env.checkNewConns(t, step.owner)
				wait(time.Second) // an outage may still begin
				env.checkOverlap(t, reloaded, 200*time.Millisecond)
				if outage := env.probe.LongestOutage(reloaded); outage > time.Second {
					t.Errorf("outage = %v, want at most 1s", outage)
				}
			}
			if st := env.nodes[0].stats(t); sum(st.Rejected) > 0 || sum(st.Failures) > 0 {
				t.Errorf("stats = %+v, want no rejections or failures", st)
			}
		})
	}
}
