//go:build linux

package vip

import (
	"fmt"
	"testing"
	"time"

	"holdfast/internal/testkit/lan"
	"holdfast/internal/testkit/redistest"
)

// testEnv is a LAN of routers in which the first node starts as master.
type testEnv struct {
	*lan.LAN
	variant variant
	owners  *lan.Owners
	probe   *lan.Probe
	procs   []*lan.Process
	nodes   []*testNode // nil for keepalived
}

// startEnv starts one router per implementation, with descending priorities. It marks the test as
// parallel.
func startEnv(t *testing.T, vr variant, impls ...routerImpl) *testEnv {
	t.Helper()
	return startEnvWithPriorities(t, vr, []int{200, 150, 100}, impls...)
}

// startEnvWithPriorities is startEnv with the given priorities. The first node starts first.
func startEnvWithPriorities(t *testing.T, vr variant, priorities []int, impls ...routerImpl) *testEnv {
	t.Helper()
	t.Parallel()
	env := &testEnv{LAN: lan.New(t, len(impls)), variant: vr}
	env.owners, env.probe = env.WatchOwners(t, vr.address()), env.LAN.StartProbe(t, vr.address())
	for i, impl := range impls {
		if impl == implKeepalived {
			redistest.RequirePrograms(t, "keepalived")
			env.Nodes[i].Serve(t)
		}
		p, n := impl.start(t, env.LAN, env.Nodes[i], vr, priorities[i])
		env.procs, env.nodes = append(env.procs, p), append(env.nodes, n)
		env.owners.Await(t, "n1")
	}
	env.awaitOwner(t, "n1")
	return env
}

// awaitOwner waits until only this node has the address, and clients reach it.
func (env *testEnv) awaitOwner(t *testing.T, node string) {
	t.Helper()
	env.owners.Await(t, node)
	env.probe.Await(t, node)
}

// checkOverlap checks that two nodes had the address together for at most maxOverlap.
func (env *testEnv) checkOverlap(t *testing.T, since time.Time, maxOverlap time.Duration) {
	t.Helper()
	overlap, gap := env.owners.OverlapTime(since), env.owners.UnownedTime(since)
	t.Logf("two owners for %v, none for %v, outage %v", overlap, gap, env.probe.LongestOutage(since))
	if overlap > maxOverlap {
		t.Errorf("two nodes had the address for %v, want at most %v", overlap, maxOverlap)
	}
}

// checkNewConns checks that all new connections reach the node.
func (env *testEnv) checkNewConns(t *testing.T, node string) {
	t.Helper()
	if got := env.ProbeUncached(t, env.variant.address(), 20); got[node] != 20 {
		t.Errorf("20 new connections reached %v, want all on %s", got, node)
	}
}

// wait sleeps, for tests in which the elapsed time itself matters.
func wait(d time.Duration) { <-time.After(d) }

func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("takes over 5 s")
	}
}

// A killed or frozen master keeps the address no longer than its lease. With a one-second interval,
// the lease expires before a backup takes over.
func TestDeadMasterLosesAddress(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, backup := range []routerImpl{implHoldfast, implKeepalived} {
		t.Run("killed/"+string(backup), func(t *testing.T) {
			env := startEnv(t, slowMulticast, implHoldfast, backup)
			start := time.Now()
			env.procs[0].Kill()
			env.awaitOwner(t, "n2")
			env.checkOverlap(t, start, 0)
			env.checkNewConns(t, "n2")
			if outage := env.probe.LongestOutage(start); outage > env.variant.masterDownInterval(150)+time.Second {
				t.Errorf("outage = %v, want at most Master_Down_Interval + 1s", outage)
			}
		})
		t.Run("frozen/"+string(backup), func(t *testing.T) {
			env := startEnv(t, slowMulticast, implHoldfast, backup)
			start := time.Now()
			env.procs[0].Freeze()
			env.awaitOwner(t, "n2")
			env.checkOverlap(t, start, 0)
			env.checkNewConns(t, "n2")
			thawed := time.Now()
			env.procs[0].Thaw()
			// The node waits as a backup before it takes the address again.
			env.nodes[0].awaitStats(t, "the stall to be counted", func(st Stats) bool { return st.Lease.Slept == 1 })
			if st := env.nodes[0].stats(t); sum(st.Failures) > 0 {
				t.Errorf("failures = %v, want none for a stall", st.Failures)
			}
			env.awaitOwner(t, "n1")
			env.checkOverlap(t, thawed, 200*time.Millisecond)
			if outage := env.probe.LongestOutage(thawed); outage > time.Second {
				t.Errorf("outage after thawing = %v, want at most 1s", outage)
			}
			env.checkNewConns(t, "n1")
		})
	}
}

// With a 100 ms interval, both nodes have the address for a while. The overlap is at most the
// minimum lifetime, plus the second that the kernel may take to remove the address, minus the time
// that the backup waits.
func TestDeadMasterOverlapIsBoundedWithShortInterval(t *testing.T) {
	env := startEnv(t, fastMulticast, implHoldfast, implHoldfast)
	start := time.Now()
	env.procs[0].Kill()
	env.awaitOwner(t, "n2")
	env.checkOverlap(t, start, 2*time.Second-3*env.variant.interval)
	env.checkNewConns(t, "n2")
}

// A stall shorter than the lease changes nothing. After a longer one, the master must win the
// election again.
func TestStalledMasterKeepsOrRegainsAddress(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	t.Run("short", func(t *testing.T) {
		env := startEnv(t, slowMulticast, implHoldfast, implHoldfast)
		start := time.Now()
		env.procs[0].Freeze()
		wait(800 * time.Millisecond)
		env.procs[0].Thaw()
		wait(3 * time.Second) // the address must not move during this time
		if n, gap := env.owners.Moves(start), env.owners.UnownedTime(start); n > 0 || gap > 0 {
			t.Errorf("address moved %d times and had no owner for %v, want neither", n, gap)
		}
		if st := env.nodes[0].stats(t); st.State != Master || st.Lease.Slept > 0 || st.Lease.LatenessMax == 0 && st.Sent < 3 {
			t.Errorf("stats = %+v, want a master that kept its lease", st)
		}
	})
	t.Run("long", func(t *testing.T) {
		env := startEnv(t, slowMulticast, implHoldfast, implHoldfast)
		start := time.Now()
		env.procs[0].Freeze()
		wait(1500 * time.Millisecond)
		env.procs[0].Thaw()
		env.probe.Await(t, "n1")
		env.checkOverlap(t, start, 0)
		env.checkNewConns(t, "n1")
	})
	t.Run("fast", func(t *testing.T) { // stall, recovery and announcement all within seconds
		env := startEnv(t, fastMulticast, implHoldfast, implHoldfast)
		start := time.Now()
		env.procs[0].Freeze()
		env.owners.Await(t, "n2")
		env.procs[0].Thaw()
		thawed := time.Now()
		env.awaitOwner(t, "n1")
		env.checkOverlap(t, start, 2*time.Second)
		if outage := env.probe.LongestOutage(thawed); outage > time.Second {
			t.Errorf("outage after thawing = %v, want at most 1s", outage)
		}
	})
}

// A master gives up the address as soon as the link goes down, and takes it back when the link
// returns.
func TestLinkDownReleasesAddress(t *testing.T) {
	t.Parallel()
	for _, f := range []struct {
		name                  string
		disconnect, reconnect func(*lan.Host, testing.TB)
	}{
		{"port", (*lan.Host).Unplug, (*lan.Host).Plug},
		{"interface", (*lan.Host).LinkDown, (*lan.Host).LinkUp},
	} {
		for _, backup := range []routerImpl{implHoldfast, implKeepalived} {
			t.Run(f.name+"/"+string(backup), func(t *testing.T) {
				env := startEnv(t, fastMulticast, implHoldfast, backup)
				start := time.Now()
				f.disconnect(env.Nodes[0], t)
				env.awaitOwner(t, "n2")
				env.checkOverlap(t, start, 0)
				env.nodes[0].awaitStats(t, "Fault state", func(st Stats) bool { return st.State == Fault && st.Source == "" })
				restoredAt := time.Now()
				f.reconnect(env.Nodes[0], t)
				env.awaitOwner(t, "n1")
				env.checkOverlap(t, restoredAt, 200*time.Millisecond)
				if outage := env.probe.LongestOutage(restoredAt); outage > time.Second {
					t.Errorf("outage after the link came back = %v, want at most 1s", outage)
				}
			})
		}
	}
}

// When a silent partition heals, one of the two masters steps down, and the clients follow within a
// second, in every round.
func TestOneMasterStepsDownWhenPartitionHeals(t *testing.T) {
	t.Parallel()
	for _, vr := range []variant{fastMulticast, fastUnicast, fastMulticast6, slowMulticast} {
		for _, impls := range [][]routerImpl{{implHoldfast, implHoldfast}, {implHoldfast, implKeepalived}, {implKeepalived, implHoldfast}, {implHoldfast, implHoldfast, implHoldfast}} {
			t.Run(fmt.Sprintf("%v/%v", vr, impls), func(t *testing.T) {
				rounds := 3
				if vr.interval >= time.Second {
					skipIfShort(t)
					rounds = 2
				}
				env := startEnv(t, vr, impls...)
				for round := range rounds {
					env.Nodes[0].Partition(t)
					env.owners.Await(t, "n1", "n2")
					env.probe.Await(t, "n2")
					// Heal at a different point of the advert interval in each round.
					wait(time.Duration(round) * vr.interval / 3)
					healed := time.Now()
					env.Nodes[0].Heal(t)
					env.owners.Await(t, "n1")
					resolved := time.Since(healed)
					env.probe.Await(t, "n1")
					wait(time.Second) // an outage may still begin
					outage := env.probe.LongestOutage(healed)
					t.Logf("one owner after %v, outage %v", resolved, outage)
					if outage > time.Second {
						t.Errorf("outage after the partition healed = %v, want at most 1s", outage)
					}
				}
			})
		}
	}
}

// Nodes that cannot reach each other are both master, as VRRP specifies. When they reconnect, one
// steps down, and the clients follow.
func TestSplitBrainResolves(t *testing.T) {
	env := startEnv(t, fastMulticast, implHoldfast, implHoldfast)
	env.IsolateNodes(t)
	env.owners.Await(t, "n1", "n2")
	env.ReconnectNodes(t)
	joined := time.Now()
	env.awaitOwner(t, "n1")
	wait(time.Second) // an outage may still begin
	if outage := env.probe.LongestOutage(joined); outage > time.Second {
		t.Errorf("outage = %v, want at most 1s", outage)
	}
}

// Of three nodes, the one with the next lower priority takes over, and the last remains a
// backup.
func TestThreeNodesTakeOverByPriority(t *testing.T) {
	t.Parallel()
	for _, impls := range [][]routerImpl{{implHoldfast, implHoldfast, implHoldfast}, {implHoldfast, implKeepalived, implHoldfast}} {
		t.Run(fmt.Sprint(impls), func(t *testing.T) {
			env := startEnv(t, fastUnicast, impls...)
			env.procs[0].Kill()
			env.awaitOwner(t, "n2")
			env.checkNewConns(t, "n2")
			stopped := time.Now()
			env.procs[1].Stop(t)
			env.awaitOwner(t, "n3")
			env.checkOverlap(t, stopped, 0)
			implHoldfast.start(t, env.LAN, env.Nodes[0], env.variant, 200)
			env.awaitOwner(t, "n1")
			if st := env.nodes[2].stats(t); st.State != Backup || st.Peer == nil || st.Peer.Priority != 200 {
				t.Errorf("stats of n3 = %+v, want a backup whose peer has priority 200", st)
			}
		})
	}
}

// A master that cannot serve releases the address immediately, whether or not the others preempt.
// If no node can serve, none has the address.
func TestUnfitMasterReleasesAddress(t *testing.T) {
	t.Parallel()
	for _, preempt := range []bool{true, false} {
		t.Run(fmt.Sprintf("preempt-%v", preempt), func(t *testing.T) {
			t.Parallel()
			l := lan.New(t, 2)
			owners, probe := l.WatchOwners(t, virtualAddr4), l.StartProbe(t, virtualAddr4)
			var nodes []*testNode
			for i, h := range l.Nodes {
				v := slowMulticast.vipConfig(l, 200-100*i)
				v.Preempt = preempt
				nodes = append(nodes, startNode(t, h, nodeOptions{}, v))
			}
			env := &testEnv{LAN: l, variant: slowMulticast, owners: owners, probe: probe, nodes: nodes}
			env.awaitOwner(t, "n1")
			conn := l.DialIdle(t, virtualAddr4)
			start := time.Now()
			nodes[0].sendCommand(t, "unfit the master is not verified")
			env.awaitOwner(t, "n2")
			env.checkOverlap(t, start, 0)
			if outage := probe.LongestOutage(start); outage > time.Second {
				t.Errorf("outage = %v, want at most 1s", outage)
			}
			conn.AwaitClose(t)
			nodes[0].awaitStats(t, "Fault state with the reason", func(st Stats) bool { return st.State == Fault && st.Why == "the master is not verified" })
			nodes[1].sendCommand(t, "unfit neither here")
			owners.Await(t)
			nodes[0].sendCommand(t, "fit")
			env.awaitOwner(t, "n1")
		})
	}
}

// The node that runs the Redis master is preferred: immediately if there is no VRRP master yet, and
// otherwise only after localMasterDelay.
func TestNodeWithLocalRedisMasterIsPreferred(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	l := lan.New(t, 2)
	owners := l.WatchOwners(t, virtualAddr4)
	var nodes []*testNode
	for i, h := range l.Nodes {
		v := fastMulticast.vipConfig(l, 110-10*i)
		v.PreferLocalMaster = 50
		n := startNode(t, h, nodeOptions{Unfit: true}, v)
		nodes = append(nodes, n)
	}
	nodes[1].sendCommand(t, "fit master")
	nodes[0].sendCommand(t, "fit")
	owners.Await(t, "n2")
	moved := time.Now()
	nodes[1].sendCommand(t, "fit")
	nodes[0].sendCommand(t, "fit master")
	owners.Await(t, "n1")
	if took := time.Since(moved); took < localMasterDelay {
		t.Errorf("address moved after %v, want at least %v", took, localMasterDelay)
	}
	if st := nodes[0].stats(t); st.Priority != (Priority{Configured: 110, Effective: 160}) {
		t.Errorf("priority = %+v, want 110 configured and 160 effective", st.Priority)
	}
}

// With preempt off, a returning node of higher priority leaves the address with the current master.
func TestMasterKeepsAddressWithPreemptOff(t *testing.T) {
	t.Parallel()
	l := lan.New(t, 2)
	owners := l.WatchOwners(t, virtualAddr4)
	low, high := mediumMulticast.vipConfig(l, 100), mediumMulticast.vipConfig(l, 200)
	high.Preempt = false
	startNode(t, l.Nodes[1], nodeOptions{}, low)
	owners.Await(t, "n2")
	start := time.Now()
	n := startNode(t, l.Nodes[0], nodeOptions{}, high)
	n.awaitStats(t, "seven adverts from the master", func(st Stats) bool { return st.Received > 6 })
	if m := owners.Moves(start); m > 0 {
		t.Errorf("address moved %d times, want 0", m)
	}
}
