package sentinel

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel/internal/machine"
)

const nodeC = "10.0.0.3:6379"

// The current replica stays selected unless another one is clearly better.
func TestBestReplicaKeepsCurrentUnlessClearlyWorse(t *testing.T) {
	var nearby config.AddressPattern
	if err := nearby.UnmarshalText([]byte(nodeC)); err != nil {
		t.Fatal(err)
	}
	r := func(addr string, change ...func(*Replica)) Replica {
		r := Replica{Address: addr, Flags: "slave", LinkUp: true, Priority: machine.DefaultPriority}
		for _, c := range change {
			c(&r)
		}
		return r
	}
	unlinked, down, lagging := func(r *Replica) { r.LinkUp = false }, func(r *Replica) { r.Flags = "s_down,slave" }, func(r *Replica) { r.Behind = 11 }
	reconnecting := func(r *Replica) { r.Flags = "slave,disconnected" } // the Sentinels are reconnecting to it
	priorityZero := func(r *Replica) { r.Priority = 0 }
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		name         string
		current      string
		sinceLinked  time.Duration // time since the current replica's link was last up
		masterServed bool          // a master is served
		doubted      bool
		all          []Replica
		want         string
	}{
		{"first in the list", "", 0, true, false, []Replica{r(nodeB), r(nodeA)}, nodeB},
		{"preferred replica", "", 0, true, false, []Replica{r(nodeB), r(nodeC)}, nodeC},
		{"preference does not displace the current replica", nodeB, 0, true, false, []Replica{r(nodeB), r(nodeC)}, nodeB},
		{"preferred replica is unlinked", "", 0, true, false, []Replica{r(nodeB), r(nodeC, unlinked)}, nodeB},
		{"current replica briefly unlinked", nodeB, time.Second, true, false, []Replica{r(nodeB, unlinked), r(nodeA)}, nodeB},
		{"current replica unlinked for long", nodeB, time.Minute, true, false, []Replica{r(nodeB, unlinked), r(nodeA)}, nodeA},
		{"current replica unlinked and doubted", nodeB, time.Second, true, true, []Replica{r(nodeB, unlinked), r(nodeA)}, nodeA},
		{"unlinked, but the only replica that is up", nodeB, time.Minute, true, false, []Replica{r(nodeB, unlinked), r(nodeA, down)}, nodeB},
		{"no master is served", nodeB, time.Minute, false, false, []Replica{r(nodeA, unlinked), r(nodeB, unlinked)}, nodeB},
		{"all replicas unlinked", nodeB, time.Minute, true, false, []Replica{r(nodeA, unlinked), r(nodeB, unlinked)}, nodeB},
		{"too far behind", nodeB, 0, true, false, []Replica{r(nodeB, lagging), r(nodeA)}, nodeA},
		{"priority 0", nodeB, 0, true, false, []Replica{r(nodeB, priorityZero), r(nodeA)}, nodeA},
		{"right after a failover", nodeB, 0, true, true, []Replica{r(nodeB, unlinked, reconnecting)}, nodeB},
		{"only replica is down", nodeB, 0, true, false, []Replica{r(nodeB, down)}, ""},
		{"no replicas", nodeB, 0, true, false, nil, ""},
	} {
		s := newReplicaSelector(&Tracker{name: "mymaster"}, config.Listener{MaxLag: config.Lag{Time: config.Duration(10 * time.Second)}, Prefer: []config.AddressPattern{nearby}, SkipPriority0: true}, zerolog.Nop())
		s.publish(View{State: Serving, Master: c.current}, "", nil)
		s.linkedAt = now.Add(-c.sinceLinked)
		got := ""
		if best := s.bestReplica(c.all, c.masterServed, c.doubted, now); best != nil {
			got = best.Address
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// The next replica is probed even if the probe of a hung replica takes as long as avoidDuration.
func TestSelectorSkipsHungReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		responsive := false
		probe := func(_ context.Context, addr string) machine.Probe {
			if addr == nodeC && responsive {
				return machine.Probe{Status: machine.StatusReplica, StartedAt: time.Now()}
			}
			time.Sleep(avoidDuration)
			return machine.Probe{Status: machine.StatusTimeout}
		}
		s := newReplicaSelector(newTracker("mymaster", machine.Options{}, probe, nil, nil, zerolog.Nop()), config.Listener{}, zerolog.Nop())
		master := &View{State: Serving, Master: nodeA}
		machine.SetReplicas(master, []Replica{{Address: nodeB, LinkUp: true}, {Address: nodeC, LinkUp: true}})
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		if s.selectReplica(ctx, master, ""); ctx.Err() != nil || s.View().Serving() {
			t.Errorf("no replica replies: context error %v, View %+v; want no error and not serving", ctx.Err(), s.View())
		}
		time.Sleep(avoidDuration)
		responsive = true
		if s.selectReplica(ctx, master, ""); s.View().Master != nodeC {
			t.Errorf("one replica replies: View = %+v, want nodeC", s.View())
		}
	})
}

// A replica that was manually made master accepts writes that will be lost, so it is dropped. One
// that has only lost its link stays selected.
func TestSelectorDropsDetachedReplica(t *testing.T) {
	for role, want := range map[machine.Status]string{machine.StatusMaster: nodeC, machine.StatusReplica: nodeB, machine.StatusTimeout: nodeB} {
		status := machine.StatusReplica
		probe := func(_ context.Context, addr string) machine.Probe {
			if addr == nodeB {
				return machine.Probe{Status: status}
			}
			return machine.Probe{Status: machine.StatusReplica}
		}
		s := newReplicaSelector(newTracker("mymaster", machine.Options{}, probe, nil, nil, zerolog.Nop()), config.Listener{}, zerolog.Nop())
		master := &View{State: Serving, Master: nodeA}
		for _, linked := range []bool{true, true, false} {
			machine.SetReplicas(master, []Replica{{Address: nodeB, LinkUp: linked}, {Address: nodeC, LinkUp: true}})
			s.selectReplica(t.Context(), master, "")
			status = role
		}
		if got := s.View().Master; got != want {
			t.Errorf("status %v: selected %s, want %s", role, got, want)
		}
	}
}

// A successful probe of the next replica must not verify the previous one. The proxy would conclude
// that the previous replica closed a connection on purpose.
func TestVerifiedSinceAppliesOnlyToProbedReplica(t *testing.T) {
	suite.Slow(t)
	var s *ReplicaSelector
	probe := func(_ context.Context, addr string) machine.Probe {
		if addr == s.View().Master {
			return machine.Probe{Status: machine.StatusConnFailed}
		}
		return machine.Probe{Status: machine.StatusReplica, StartedAt: time.Now()}
	}
	tracker := newTracker("mymaster", machine.Options{}, probe, nil, nil, zerolog.Nop())
	s = newReplicaSelector(tracker, config.Listener{}, zerolog.Nop())
	master := &View{State: Serving, Master: nodeA}
	machine.SetReplicas(master, []Replica{{Address: nodeB, LinkUp: true}, {Address: nodeC, LinkUp: true}})
	s.selectReplica(t.Context(), master, "")

	var done atomic.Bool
	falsePositives := make(chan int)
	go func() {
		n := 0
		for !done.Load() {
			for v, since := s.View(), time.Now(); s.View() == v && !done.Load(); {
				if s.VerifiedSince(v, since) {
					n++
				}
			}
		}
		falsePositives <- n
	}()
	for range 50_000 {
		clear(s.avoidUntil)
		s.selectReplica(t.Context(), master, "it has closed a connection")
	}
	done.Store(true)
	if n := <-falsePositives; n > 0 {
		t.Errorf("VerifiedSince returned true %d times for a replica that failed its probe", n)
	}
}

// Sentinel closes a replica's connections when it gives it another master. That must not verify the
// old View, also if no client noticed the previous change and the replica returns to its first master.
func TestSelectorNoticesEachChangeOfMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		follows := nodeA
		probe := func(context.Context, string) machine.Probe {
			return machine.Probe{Status: machine.StatusReplica, StartedAt: time.Now(), Info: nodeinfo.Info{Master: follows}}
		}
		s := newReplicaSelector(newTracker("mymaster", machine.Options{}, probe, nil, nil, zerolog.Nop()), config.Listener{}, zerolog.Nop())
		failOver := func(to, doubtReason string) {
			time.Sleep(replicaProbeInterval)
			follows = to
			master := &View{State: Serving, Master: to}
			machine.SetReplicas(master, []Replica{{Address: nodeB, LinkUp: true}})
			s.selectReplica(t.Context(), master, doubtReason)
		}
		failOver(nodeA, "")
		failOver(nodeC, "")
		before, closedAt := s.View(), time.Now()
		failOver(nodeA, "connection closed by the server")
		if !s.View().Serving() || s.VerifiedSince(before, closedAt) {
			t.Errorf("View = %+v, want a serving one that supersedes %+v", s.View(), before)
		}
	})
}
