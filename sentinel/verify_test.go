package sentinel

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"holdfast/sentinel/internal/machine"
)

func TestVerifyNeedsRunID(t *testing.T) {
	for name, c := range map[string]struct {
		probe    machine.Probe
		verifies bool
	}{
		"busy":          {machine.Probe{Status: machine.StatusMaster, Busy: true}, false},
		"full":          {machine.Probe{Status: machine.StatusRoleUnknown}, false},
		"login refused": {machine.Probe{Status: machine.StatusAuthRequired, LoginRefused: true}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			tracker := newVerifyingTracker()
			go func() {
				<-tracker.probeRequests
				c.probe.StartedAt, c.probe.FinishedAt = time.Now(), time.Now()
				tracker.publishReply(c.probe)
			}()
			if err := tracker.View().Verify(t.Context(), time.Minute); (err == nil) != c.verifies {
				t.Errorf("%s: Verify() = %v", name, err)
			}
		})
	}
}

func TestVerifyEndsWithItsView(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker := newVerifyingTracker()
		time.AfterFunc(time.Second, func() { machine.PublishView(&tracker.current, View{State: Doubt}, nil) })
		if err := tracker.View().Verify(t.Context(), time.Minute); !errors.Is(err, errSuperseded) {
			t.Errorf("Verify() = %v, want %v", err, errSuperseded)
		}
	})
}

func newVerifyingTracker() *Tracker {
	t := newTracker("mymaster", machine.Options{RequestFailover: true}, nil, nil, nil, zerolog.Nop())
	machine.PublishView(&t.current, View{State: Serving, Master: nodeA, RunID: "first"}, restartCheck{t})
	return t
}

func TestBusyMasterIsNotVerifiedAfterReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker := newVerifyingTracker()
		var inherited Lineage
		inherited.Last.Address, inherited.Last.RunID = nodeA, "first"
		(&Group{trackers: map[string]*Tracker{"m": tracker}}).InheritLineages(map[string]Lineage{"m": inherited})
		machine.PublishView(&tracker.current, View{State: Serving, Master: nodeA}, restartCheck{tracker})
		time.AfterFunc(time.Second, func() {
			tracker.publishReply(machine.Probe{Status: machine.StatusMaster, Busy: true, StartedAt: time.Now(), FinishedAt: time.Now()})
		})
		if err := tracker.View().Verify(t.Context(), time.Minute); !errors.Is(err, errBusy) {
			t.Errorf("Verify() = %v, want %v", err, errBusy)
		}
	})
}
