package sentinel

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/sentinel/internal/machine"
	"holdfast/sentinel/internal/resolve"
)

const (
	nodeA = "10.0.0.1:6379"
	nodeB = "10.0.0.2:6379"
)

// testTracker is a Tracker in a synctest bubble. A function supplies its probe results, and the
// test supplies its reports.
type testTracker struct {
	*Tracker
	probes        atomic.Int64
	maxConcurrent atomic.Int64 // highest number of concurrent probes
	polls         atomic.Int64
	probeFunc     atomic.Pointer[func(ctx context.Context, addr string) machine.Status]
}

func newTestTracker(t *testing.T) *testTracker {
	tr := new(testTracker)
	tr.setProbeFunc(func(context.Context, string) machine.Status { return machine.StatusMaster })
	var inFlight atomic.Int64
	probe := func(ctx context.Context, addr string) machine.Probe {
		tr.probes.Add(1)
		if n := inFlight.Add(1); n > tr.maxConcurrent.Load() {
			tr.maxConcurrent.Store(n)
		}
		defer inFlight.Add(-1)
		p := machine.Probe{Addr: addr, StartedAt: time.Now(), Status: (*tr.probeFunc.Load())(ctx, addr), Info: nodeinfo.Info{RunID: "abc"}}
		p.FinishedAt, p.Reason = time.Now(), p.Status.String()
		return p
	}
	opts := machine.Options{Release: config.Confirmed, FenceTimeout: 5 * time.Second, PollInterval: time.Second, Timeout: time.Second}
	tr.Tracker = newTracker("mymaster", opts, probe, nil, func() { tr.polls.Add(1) }, zerolog.Nop())
	tr.prober.nodes.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { tr.run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	tr.send(ctx, machine.Members{{Addr: "s1"}, {Addr: "s2"}, {Addr: "s3"}})
	return tr
}

func (tr *testTracker) setProbeFunc(f func(ctx context.Context, addr string) machine.Status) {
	tr.probeFunc.Store(&f)
}

// reportAll sends the same report from all three Sentinels.
func (tr *testTracker) reportAll(addr string, epoch uint64, flags string) {
	for _, via := range []string{"s1", "s2", "s3"} {
		tr.send(context.Background(), machine.Report{
			Via: via, ID: via, StartedAt: time.Now(), ReceivedAt: time.Now(), Addr: addr, Epoch: epoch, Quorum: 2, Flags: flags,
		})
	}
}

// hangingProbe blocks until it is cancelled or times out.
func hangingProbe(ctx context.Context, _ string) machine.Status {
	select {
	case <-ctx.Done():
	case <-time.After(time.Second):
	}
	return machine.StatusTimeout
}

// View.Since is the time of publication, however much earlier the state machine created the View.
func TestViewSinceIsPublicationTime(t *testing.T) {
	tr := newTracker("mymaster", machine.Options{}, nil, nil, nil, zerolog.Nop())
	s := *tr.snapshot.Load()
	s.View.Seq++
	s.View.Since = time.Now().Add(-time.Hour)
	before := time.Now()
	tr.publish(&s)
	if v := tr.View(); v.Seq != s.View.Seq || v.Since.Before(before) {
		t.Errorf("View %d has Since = %v, want at least %v", v.Seq, v.Since, before)
	}
}

// A fence is logged as a warning, unless it is part of a requested switchover.
func TestOnlyUnrequestedFenceLogsWarning(t *testing.T) {
	for level, requested := range map[string]bool{"info": true, "warn": false} {
		var log strings.Builder
		tr := newTracker("mymaster", machine.Options{FenceTimeout: time.Minute, PollInterval: time.Second, Timeout: time.Second}, nil, nil, nil, zerolog.New(&log))
		now := time.Now()
		tr.machine.Step(now, machine.Members{{Addr: "s1"}})
		tr.machine.Step(now, machine.Report{Via: "s1", ID: "s1", StartedAt: now, ReceivedAt: now, Addr: nodeA, Epoch: 1})
		tr.publish(tr.machine.Step(now, machine.Probe{Addr: nodeA, StartedAt: now, FinishedAt: now, Status: machine.StatusMaster}).Snapshot)
		steps := []machine.Input{machine.Event{Via: "s1", ID: "s1", Kind: "+elected-leader"}, machine.Event{Via: "s1", ID: "s1", Kind: "+selected-slave", InstanceType: "slave", Node: nodeB}}
		if requested {
			steps = append([]machine.Input{machine.ManualFence{Addr: nodeA, Deadline: now.Add(time.Minute)}}, steps...)
		}
		for _, step := range steps {
			log.Reset()
			s := tr.machine.Step(now, step).Snapshot
			tr.logViewChange(tr.View(), &s.View, s)
			if got := log.String(); !strings.Contains(got, `"level":"`+level+`"`) || !strings.Contains(got, "master is fenced") {
				t.Errorf("after %+v: log = %s, want a fence at level %s", step, got, level)
			}
		}
	}
}

func TestConcurrentDoubtsShareProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTestTracker(t)
		tr.reportAll(nodeA, 1, "master")
		synctest.Wait()
		v := tr.View()
		if !v.Serving() || v.Master != nodeA || !v.Proven {
			t.Fatalf("unexpected View %+v", v)
		}
		<-time.After(500 * time.Millisecond) // let MinProbeInterval pass since the last probe
		before := tr.probes.Load()
		var wg sync.WaitGroup
		for range 10_000 {
			wg.Go(func() { tr.Doubt(v, "connection reset") })
		}
		wg.Wait()
		synctest.Wait()
		// The first doubt triggers a probe immediately. One more may be queued behind it.
		if n := tr.probes.Load() - before; n != 1 {
			t.Errorf("%d probes after concurrent doubts, want 1", n)
		}
		<-time.After(2 * machine.MinProbeInterval)
		synctest.Wait()
		if n := tr.probes.Load() - before; n > 2 {
			t.Errorf("%d probes after concurrent doubts, want at most 2", n)
		}
		if tr.View() != v {
			t.Errorf("the View changed although the master was verified: %+v", tr.View())
		}
	})
}

// Continuous doubts trigger at most one probe per MinProbeInterval.
func TestDoubtProbesAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTestTracker(t)
		tr.reportAll(nodeA, 1, "master")
		synctest.Wait()
		v, before := tr.View(), tr.probes.Load()
		for range 1000 {
			tr.Doubt(v, "connection reset")
			<-time.After(time.Millisecond)
		}
		if n := tr.probes.Load() - before; n > int64(time.Second/machine.MinProbeInterval)+1 {
			t.Errorf("%d probes in a second, want at most one per minProbeInterval", n)
		}
	})
}

func TestConfirmedDoubtSupersedesView(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTestTracker(t)
		tr.reportAll(nodeA, 1, "master")
		synctest.Wait()
		v := tr.View()
		<-time.After(500 * time.Millisecond)
		tr.setProbeFunc(func(context.Context, string) machine.Status { return machine.StatusConnFailed })
		tr.Doubt(v, "connection refused")
		start := time.Now()
		<-v.Superseded()
		if took := time.Since(start); took != 0 {
			t.Errorf("the View was superseded after %v, want 0", took)
		}
		if current := tr.View(); current.State != Doubt || current.Seq != v.Seq+1 || current.Reason != "gone" {
			t.Errorf("unexpected View %+v", current)
		}
		probes := tr.probes.Load()
		tr.Doubt(v, "late")
		synctest.Wait()
		if tr.probes.Load() != probes {
			t.Error("a doubt about a superseded View triggered a probe")
		}
		tr.setProbeFunc(func(context.Context, string) machine.Status { return machine.StatusMaster })
		current := tr.View()
		<-current.Superseded()
		if v := tr.View(); !v.Serving() || v.Master != nodeA {
			t.Errorf("unexpected View %+v", v)
		}
	})
}

// A slow command does not stop a master from being served, unless a majority of the Sentinels
// considers it down.
func TestHungMasterIsServedUntilSentinelsReportItDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTestTracker(t)
		tr.reportAll(nodeA, 1, "master")
		synctest.Wait()
		v := tr.View()
		tr.setProbeFunc(hangingProbe)
		for range 10 {
			tr.reportAll(nodeA, 1, "master")
			<-time.After(time.Second)
		}
		if tr.View() != v {
			t.Fatalf("unexpected View %+v", tr.View())
		}
		tr.reportAll(nodeA, 1, "master,s_down")
		synctest.Wait()
		if tr.View().State != Doubt {
			t.Fatalf("unexpected View %+v", tr.View())
		}
		if tr.maxConcurrent.Load() != 1 {
			t.Errorf("%d concurrent probes, want 1", tr.maxConcurrent.Load())
		}
	})
}

// The probe in flight is cancelled when another node must be probed, so that a hung old master does
// not delay the new one.
func TestProbeIsCancelledForNewMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTestTracker(t)
		tr.reportAll(nodeA, 1, "master")
		synctest.Wait()
		tr.setProbeFunc(func(ctx context.Context, addr string) machine.Status {
			if addr == nodeA {
				return hangingProbe(ctx, addr)
			}
			return machine.StatusMaster
		})
		<-time.After(1100 * time.Millisecond) // a probe of nodeA is now in flight
		start := time.Now()
		tr.reportAll(nodeB, 2, "master")
		synctest.Wait()
		if v := tr.View(); !v.Serving() || v.Master != nodeB || v.Epoch != 2 || time.Since(start) != 0 {
			t.Errorf("View = %+v after %v, want nodeB served immediately in epoch 2", v, time.Since(start))
		}
		if tr.maxConcurrent.Load() != 1 {
			t.Errorf("%d concurrent probes, want 1", tr.maxConcurrent.Load())
		}
	})
}

// A reader that loads a View and then waits on Superseded sees increasing Seq numbers and reaches
// the last View.
func TestViewsArePublishedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTestTracker(t)
		done := make(chan []uint64)
		go func() {
			var seqs []uint64
			for {
				v := tr.View()
				seqs = append(seqs, v.Seq)
				if v.Epoch == 50 && v.Serving() {
					done <- seqs
					return
				}
				<-v.Superseded()
			}
		}()
		for epoch := range uint64(50) {
			tr.reportAll([]string{nodeA, nodeB}[epoch%2], epoch+1, "master")
			synctest.Wait()
		}
		<-time.After(time.Second)
		var last uint64
		for _, seq := range <-done {
			if seq <= last {
				t.Fatalf("View %d after %d", seq, last)
			}
			last = seq
		}
	})
}

// A failover event fences immediately, even with a probe in flight, and triggers a poll of the
// Sentinels.
func TestFailoverEventFencesImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTestTracker(t)
		tr.reportAll(nodeA, 1, "master")
		synctest.Wait()
		polls := tr.polls.Load()
		tr.setProbeFunc(hangingProbe)
		<-time.After(1100 * time.Millisecond) // a probe is now in flight
		e := machine.ParseEvent("+elected-leader", "master mymaster 10.0.0.1 6379", resolve.New(nil, nil).Cached)
		e.Via, e.ID, e.ReceivedAt = "s2", "s2", time.Now()
		tr.sendAndWait(t.Context(), e)
		synctest.Wait()
		if v := tr.View(); v.State != Fenced || v.Master != nodeA {
			t.Errorf("unexpected View %+v", v)
		}
		if tr.polls.Load() == polls {
			t.Error("the event triggered no poll")
		}
	})
}
