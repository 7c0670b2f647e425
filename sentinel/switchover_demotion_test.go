package sentinel

import (
	"testing"
	"testing/synctest"
	"time"

	"holdfast/sentinel/internal/machine"
)

// Once a probe has found the old master demoted, the selection publishes no new View.
func TestSwitchoverNoticesSelectionWithoutNewView(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &switchover{t: new(Tracker), oldView: &View{Master: "old:1"}}
		s.t.current.Store(&View{Master: "old:1", State: Fenced})
		s.t.snapshot.Store(new(machine.Snapshot))
		var next machine.Snapshot
		next.Candidate = "new:1"
		time.AfterFunc(100*time.Millisecond, func() { s.t.snapshot.Store(&next) })
		// Sentinel promotes the replica 50 ms after the selection at the earliest.
		if err := s.awaitSelection(t.Context(), time.Now().Add(150*time.Millisecond)); err != nil || s.selected != "new:1" {
			t.Errorf("selected %q, error %v", s.selected, err)
		}
	})
}

func TestSwitchoverDemotesOnNewConnectionIfTheFirstIsClosed(t *testing.T) {
	cluster, master, replica := startRealNodes(t)
	listReplica(cluster.sentinels[0], replica.Addr, nil)
	s := newTestSwitchover(t, cluster, master.Addr)
	if err := s.check(t.Context()); err != nil {
		t.Fatal(err)
	}
	c, err := s.connectOldMaster(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
	err = s.follow(c, replica.Addr)
	if role, _ := master.Role(t.Context()); err != nil || role != "slave" || s.unprotected != "" {
		t.Errorf("role %s, error %v, unprotected %q", role, err, s.unprotected)
	}
	master.Kill()
	if err = s.follow(c, replica.Addr); err != nil || s.unprotected == "" {
		t.Errorf("a demotion without a reply counts as done (error %v)", err)
	}
}
