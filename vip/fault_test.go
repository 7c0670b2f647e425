//go:build linux

package vip

import (
	"fmt"
	"testing"
	"time"

	"holdfast/internal/lan"
	"holdfast/internal/redistest"
)

// testEnv is a LAN on which the first node is master, and the last has the lowest priority.
type testEnv struct {
	*lan.LAN
	variant variant
	owners  *lan.Owners
	probe   *lan.Probe
	procs   []*lan.Process
	nodes   []*testNode // nil for keepalived
}

// startEnv creates a scene with routers of these kinds. The test runs in parallel with others.
func startEnv(t *testing.T, w variant, impls ...routerImpl) *testEnv {
	t.Helper()
	return startEnvWithPriorities(t, w, []int{200, 150, 100}, impls...)
}

// startEnvWithPriorities is play with other priorities. The first node starts first.
func startEnvWithPriorities(t *testing.T, w variant, priorities []int, impls ...routerImpl) *testEnv {
	t.Helper()
	t.Parallel()
	env := &testEnv{LAN: lan.New(t, len(impls)), variant: w}
	env.owners, env.probe = env.Watch(t, w.address()), env.LAN.Probe(t, w.address())
	for i, m := range impls {
		if m == implKeepalived {
			redistest.Need(t, "keepalived")
			env.Nodes[i].Serve(t)
		}
		p, n := m.start(t, env.LAN, env.Nodes[i], w, priorities[i])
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

// checkOverlap checks that two nodes had the address at the same time for at most this long.
func (env *testEnv) checkOverlap(t *testing.T, since time.Time, maxOverlap time.Duration) {
	t.Helper()
	overlap, gap := env.owners.Two(since), env.owners.None(since)
	t.Logf("two owners for %v, none for %v, outage %v", overlap, gap, env.probe.Outage(since))
	if overlap > maxOverlap {
		t.Errorf("two owned for %v, at most %v was to be", overlap, maxOverlap)
	}
}

// checkNewConns checks that all new connections reach the node.
func (env *testEnv) checkNewConns(t *testing.T, node string) {
	t.Helper()
	if got := env.Fresh(t, env.variant.address(), 20); got[node] != 20 {
		t.Errorf("of 20 fresh clients these reached %v, not all %s", got, node)
	}
}

// wait waits for a fixed time, for tests in which the time itself matters.
func wait(d time.Duration) { <-time.After(d) }

func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("takes over 5 s")
	}
}

// A master that is killed or frozen keeps the address no longer than its lease. With an interval
// of a second, the lease ends before a backup takes over.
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
			if o := env.probe.Outage(start); o > env.variant.masterDownInterval(150)+time.Second {
				t.Errorf("outage %v", o)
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
			// It waits as a backup before it takes the address again.
			env.nodes[0].awaitStats(t, "it has slept", func(st Stats) bool { return st.Lease.Slept == 1 })
			if st := env.nodes[0].stats(t); sum(st.Failures) > 0 {
				t.Errorf("the pause counts as a refusal of the system: %v", st.Failures)
			}
			env.awaitOwner(t, "n1")
			env.checkOverlap(t, thawed, 200*time.Millisecond)
			if o := env.probe.Outage(thawed); o > time.Second {
				t.Errorf("outage %v after thawing", o)
			}
			env.checkNewConns(t, "n1")
		})
	}
}

// With an interval of a tenth of a second, both nodes have the address for a while. The limit is
// the shortest lifetime, plus the second within which the kernel removes the address, less the
// time that the backup waits.
func TestDeadMasterOverlapWithShortInterval(t *testing.T) {
	env := startEnv(t, fastMulticast, implHoldfast, implHoldfast)
	start := time.Now()
	env.procs[0].Kill()
	env.awaitOwner(t, "n2")
	env.checkOverlap(t, start, 2*time.Second-3*env.variant.interval)
	env.checkNewConns(t, "n2")
}

// A pause shorter than the lease changes nothing. After a longer one, the master does not simply
// continue.
func TestMasterStall(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	t.Run("short", func(t *testing.T) {
		env := startEnv(t, slowMulticast, implHoldfast, implHoldfast)
		start := time.Now()
		env.procs[0].Freeze()
		wait(800 * time.Millisecond)
		env.procs[0].Thaw()
		wait(3 * time.Second) // nothing may happen in this time
		if n, gap := env.owners.Moves(start), env.owners.None(start); n > 0 || gap > 0 {
			t.Errorf("the address moved %d times and was away for %v", n, gap)
		}
		if st := env.nodes[0].stats(t); st.State != Master || st.Lease.Slept > 0 || st.Lease.LatenessMax == 0 && st.Sent < 3 {
			t.Errorf("statistics: %+v", st)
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
	t.Run("fast", func(t *testing.T) { // the pause, the return and the announcement within seconds
		env := startEnv(t, fastMulticast, implHoldfast, implHoldfast)
		start := time.Now()
		env.procs[0].Freeze()
		env.owners.Await(t, "n2")
		env.procs[0].Thaw()
		thawed := time.Now()
		env.awaitOwner(t, "n1")
		env.checkOverlap(t, start, 2*time.Second)
		if o := env.probe.Outage(thawed); o > time.Second {
			t.Errorf("outage %v after thawing", o)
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
		{"interface", (*lan.Host).Down, (*lan.Host).Up},
	} {
		for _, backup := range []routerImpl{implHoldfast, implKeepalived} {
			t.Run(f.name+"/"+string(backup), func(t *testing.T) {
				env := startEnv(t, fastMulticast, implHoldfast, backup)
				start := time.Now()
				f.disconnect(env.Nodes[0], t)
				env.awaitOwner(t, "n2")
				env.checkOverlap(t, start, 0)
				env.nodes[0].awaitStats(t, "fault", func(st Stats) bool { return st.State == Fault && st.Source == "" })
				restoredAt := time.Now()
				f.reconnect(env.Nodes[0], t)
				env.awaitOwner(t, "n1")
				env.checkOverlap(t, restoredAt, 200*time.Millisecond)
				if o := env.probe.Outage(restoredAt); o > time.Second {
					t.Errorf("outage %v when the link came back", o)
				}
			})
		}
	}
}

// After a partition of which no node is notified, one of two masters yields, and the clients
// follow within a second, every time.
func TestPartitionHeals(t *testing.T) {
	t.Parallel()
	for _, w := range []variant{fastMulticast, fastUnicast, fastMulticast6, slowMulticast} {
		for _, impls := range [][]routerImpl{{implHoldfast, implHoldfast}, {implHoldfast, implKeepalived}, {implKeepalived, implHoldfast}, {implHoldfast, implHoldfast, implHoldfast}} {
			t.Run(fmt.Sprintf("%v/%v", w, impls), func(t *testing.T) {
				rounds := 3
				if w.interval >= time.Second {
					skipIfShort(t)
					rounds = 2
				}
				env := startEnv(t, w, impls...)
				for round := range rounds {
					env.Nodes[0].Partition(t)
					env.owners.Await(t, "n1", "n2")
					env.probe.Await(t, "n2")
					// The two masters' advertisements must meet at a different moment in each
					// round.
					wait(time.Duration(round) * w.interval / 3)
					healed := time.Now()
					env.Nodes[0].Heal(t)
					env.owners.Await(t, "n1")
					resolved := time.Since(healed)
					env.probe.Await(t, "n1")
					wait(time.Second) // an outage may still begin
					o := env.probe.Outage(healed)
					t.Logf("one owner after %v, outage %v", resolved, o)
					if o > time.Second {
						t.Errorf("clients were away for %v after the partition", o)
					}
				}
			})
		}
	}
}

// Nodes that do not hear each other are both master, as VRRP specifies. When they hear each
// other again, one yields, and the clients follow.
func TestSplitBrainResolves(t *testing.T) {
	env := startEnv(t, fastMulticast, implHoldfast, implHoldfast)
	env.Split(t)
	env.owners.Await(t, "n1", "n2")
	env.Join(t)
	joined := time.Now()
	env.awaitOwner(t, "n1")
	wait(time.Second) // an outage may still begin
	if o := env.probe.Outage(joined); o > time.Second {
		t.Errorf("outage %v", o)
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
			if env := env.nodes[2].stats(t); env.State != Backup || env.Peer == nil || env.Peer.Priority != 200 {
				t.Errorf("the third: %+v", env)
			}
		})
	}
}

// A master that cannot serve releases the address at once, whether or not the others preempt. If
// no node can serve, none has the address.
func TestUnfitMasterReleasesAddress(t *testing.T) {
	t.Parallel()
	for _, preempt := range []bool{true, false} {
		t.Run(fmt.Sprintf("preempt-%v", preempt), func(t *testing.T) {
			t.Parallel()
			l := lan.New(t, 2)
			owners, probe := l.Watch(t, virtualAddr4), l.Probe(t, virtualAddr4)
			var nodes []*testNode
			for i, h := range l.Nodes {
				v := slowMulticast.vipConfig(l, 200-100*i)
				v.Preempt = preempt
				nodes = append(nodes, startNode(t, h, nodeOptions{}, v))
			}
			env := &testEnv{LAN: l, variant: slowMulticast, owners: owners, probe: probe, nodes: nodes}
			env.awaitOwner(t, "n1")
			conn := l.Hold(t, virtualAddr4)
			start := time.Now()
			nodes[0].sendCommand(t, "unfit the master is not verified")
			env.awaitOwner(t, "n2")
			env.checkOverlap(t, start, 0)
			if o := probe.Outage(start); o > time.Second {
				t.Errorf("outage %v", o)
			}
			conn.Ended(t)
			nodes[0].awaitStats(t, "the reason", func(st Stats) bool { return st.State == Fault && st.Why == "the master is not verified" })
			nodes[1].sendCommand(t, "unfit neither here")
			owners.Await(t)
			nodes[0].sendCommand(t, "fit")
			env.awaitOwner(t, "n1")
		})
	}
}

// The node of the Redis master is preferred: at once if there is no master yet, otherwise only
// after the Redis master has stayed there for a while.
func TestPreferLocalMaster(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	l := lan.New(t, 2)
	owners := l.Watch(t, virtualAddr4)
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
		t.Errorf("the address followed after %v, and %v is to pass first", took, localMasterDelay)
	}
	if env := nodes[0].stats(t); env.Priority != (Priority{Configured: 110, Effective: 160}) {
		t.Errorf("priority %+v", env.Priority)
	}
}

// With preempt off, a node of higher priority that returns leaves the address to the living
// master.
func TestNoPreempt(t *testing.T) {
	t.Parallel()
	l := lan.New(t, 2)
	owners := l.Watch(t, virtualAddr4)
	low, high := mediumMulticast.vipConfig(l, 100), mediumMulticast.vipConfig(l, 200)
	high.Preempt = false
	startNode(t, l.Nodes[1], nodeOptions{}, low)
	owners.Await(t, "n2")
	start := time.Now()
	n := startNode(t, l.Nodes[0], nodeOptions{}, high)
	n.awaitStats(t, "it heard the owner often", func(env Stats) bool { return env.Received > 6 })
	if m := owners.Moves(start); m > 0 {
		t.Errorf("the address moved %d times", m)
	}
}
