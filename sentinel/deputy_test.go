package sentinel

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
)

const nodeC = "10.0.0.3:6379"

// TestBestReplica: the one that serves goes on to, unless another is much better.
func TestBestReplica(t *testing.T) {
	var nearby config.Place
	if err := nearby.UnmarshalText([]byte(nodeC)); err != nil {
		t.Fatal(err)
	}
	r := func(addr string, change ...func(*Replica)) Replica {
		r := Replica{Address: addr, Flags: "slave", LinkUp: true, Priority: defaultPriority}
		for _, c := range change {
			c(&r)
		}
		return r
	}
	unlinked, down, lagging := func(r *Replica) { r.LinkUp = false }, func(r *Replica) { r.Flags = "s_down,slave" }, func(r *Replica) { r.Behind = 11 }
	reconnecting := func(r *Replica) { r.Flags = "slave,disconnected" } // the Sentinels connect to it anew
	priorityZero := func(r *Replica) { r.Priority = 0 }
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		name    string
		current string
		linked  time.Duration // so long ago it last had its master
		master  bool          // one serves
		doubted bool
		all     []Replica
		want    string
	}{
		{"the first", "", 0, true, false, []Replica{r(nodeB), r(nodeA)}, nodeB},
		{"one nearby", "", 0, true, false, []Replica{r(nodeB), r(nodeC)}, nodeC},
		{"none moves for that", nodeB, 0, true, false, []Replica{r(nodeB), r(nodeC)}, nodeB},
		{"nearby, without its master", "", 0, true, false, []Replica{r(nodeB), r(nodeC, unlinked)}, nodeB},
		{"all are without for a moment", nodeB, time.Second, true, false, []Replica{r(nodeB, unlinked), r(nodeA)}, nodeB},
		{"for longer", nodeB, time.Minute, true, false, []Replica{r(nodeB, unlinked), r(nodeA)}, nodeA},
		{"and it refuses clients", nodeB, time.Second, true, true, []Replica{r(nodeB, unlinked), r(nodeA)}, nodeA},
		{"there is no other", nodeB, time.Minute, true, false, []Replica{r(nodeB, unlinked), r(nodeA, down)}, nodeB},
		{"there is no master", nodeB, time.Minute, false, false, []Replica{r(nodeA, unlinked), r(nodeB, unlinked)}, nodeB},
		{"nobody has one", nodeB, time.Minute, true, false, []Replica{r(nodeA, unlinked), r(nodeB, unlinked)}, nodeB},
		{"too far behind", nodeB, 0, true, false, []Replica{r(nodeB, lagging), r(nodeA)}, nodeA},
		{"never promoted", nodeB, 0, true, false, []Replica{r(nodeB, priorityZero), r(nodeA)}, nodeA},
		{"right after a failover", nodeB, 0, true, true, []Replica{r(nodeB, unlinked, reconnecting)}, nodeB},
		{"gone", nodeB, 0, true, false, []Replica{r(nodeB, down)}, ""},
		{"gone for good", nodeB, 0, true, false, nil, ""},
	} {
		s := newReplicaSelector(&Tracker{name: "mymaster"}, config.Listener{MaxLag: config.Lag{Time: config.Duration(10 * time.Second)}, Prefer: []config.Place{nearby}, SkipPriority0: true}, zerolog.Nop())
		s.publish(View{State: Serving, Master: c.current}, nil)
		s.linkedAt = now.Add(-c.linked)
		got := ""
		if best := s.bestReplica(c.all, c.master, c.doubted, now); best != nil {
			got = best.Address
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// TestSelectorSkipsHungReplicas: one that hangs takes as long to ask as it is avoided, and the next is asked anyway.
func TestSelectorSkipsHungReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := false
		probe := func(_ context.Context, addr string) probeResult {
			if addr == nodeC && answers {
				return probeResult{status: statusReplica, startedAt: time.Now()}
			}
			time.Sleep(avoidDuration)
			return probeResult{status: statusTimeout}
		}
		s := newReplicaSelector(newTracker("mymaster", options{}, probe, nil, nil, zerolog.Nop()), config.Listener{}, zerolog.Nop())
		master := &View{State: Serving, Master: nodeA, stats: new(atomic.Pointer[MasterStats])}
		master.stats.Store(&MasterStats{Replicas: []Replica{{Address: nodeB, LinkUp: true}, {Address: nodeC, LinkUp: true}}})
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		if s.selectReplica(ctx, master, ""); ctx.Err() != nil || s.View().Serving() {
			t.Errorf("with none that answers: %v, %+v", ctx.Err(), s.View())
		}
		time.Sleep(avoidDuration)
		answers = true
		if s.selectReplica(ctx, master, ""); s.View().Master != nodeC {
			t.Errorf("with one that answers: %+v", s.View())
		}
	})
}

// TestSelectorDropsDetachedReplica: one that was made a master by hand accepts writes, which will be lost. One that
// has only lost its link goes on serving.
func TestSelectorDropsDetachedReplica(t *testing.T) {
	for role, want := range map[probeStatus]string{statusMaster: nodeC, statusReplica: nodeB, statusTimeout: nodeB} {
		status := statusReplica
		probe := func(_ context.Context, addr string) probeResult {
			if addr == nodeB {
				return probeResult{status: status}
			}
			return probeResult{status: statusReplica}
		}
		s := newReplicaSelector(newTracker("mymaster", options{}, probe, nil, nil, zerolog.Nop()), config.Listener{}, zerolog.Nop())
		master := &View{State: Serving, Master: nodeA, stats: new(atomic.Pointer[MasterStats])}
		for _, linked := range []bool{true, true, false} {
			master.stats.Store(&MasterStats{Replicas: []Replica{{Address: nodeB, LinkUp: linked}, {Address: nodeC, LinkUp: true}}})
			s.selectReplica(t.Context(), master, "")
			status = role
		}
		if got := s.View().Master; got != want {
			t.Errorf("verdict %v: %s serves, want %s", role, got, want)
		}
	}
}

// TestAffirmedAppliesOnlyToProbedReplica: that another one answers does not say that the one before has closed a
// connection on purpose.
func TestAffirmedAppliesOnlyToProbedReplica(t *testing.T) {
	var s *Deputy
	probe := func(_ context.Context, addr string) probeResult {
		if addr == s.View().Master {
			return probeResult{status: statusConnFailed}
		}
		return probeResult{status: statusReplica, startedAt: time.Now()}
	}
	tracker := newTracker("mymaster", options{}, probe, nil, nil, zerolog.Nop())
	s = newReplicaSelector(tracker, config.Listener{}, zerolog.Nop())
	master := &View{State: Serving, Master: nodeA, stats: new(atomic.Pointer[MasterStats])}
	master.stats.Store(&MasterStats{Replicas: []Replica{{Address: nodeB, LinkUp: true}, {Address: nodeC, LinkUp: true}}})
	s.selectReplica(t.Context(), master, "")

	var done atomic.Bool
	wrong := make(chan int)
	go func() {
		n := 0
		for !done.Load() {
			for v, since := s.View(), time.Now(); s.View() == v && !done.Load(); {
				if s.Affirmed(v, since) {
					n++
				}
			}
		}
		wrong <- n
	}()
	for range 50_000 {
		clear(s.avoidUntil)
		s.selectReplica(t.Context(), master, "it has closed a connection")
	}
	done.Store(true)
	if n := <-wrong; n > 0 {
		t.Errorf("the replica before was affirmed %d times", n)
	}
}
