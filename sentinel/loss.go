package sentinel

import (
	"context"
	"time"

	"holdfast/internal/loss"
	"holdfast/sentinel/internal/machine"
)

// The probes give the ledger one checkpoint per second. To prove that a planned failover has lost
// nothing, it needs one between the last write and the promotion.
const (
	fencedSampleInterval = 5 * time.Millisecond
	fencedSampleLimit    = drainTimeout // by then, the replies in flight have arrived
)

// Ledger returns where package proxy counts the writes that it acknowledges.
func (t *Tracker) Ledger() *loss.Ledger { return &t.ledger }

// updateLedger must be called before the View of s is published.
func (t *Tracker) updateLedger(s *machine.Snapshot) {
	sample := loss.Sample{Mark: s.MasterProbe.Writes, Info: s.MasterProbe.Info}
	if v := &s.View; v.Serving() && v.Seq != t.View().Seq {
		t.ledger.Serve(v.Seq, v.Failover, v.Master, sample)
	} else if !s.MasterProbe.StartedAt.Equal(t.snapshot.Load().MasterProbe.StartedAt) {
		t.ledger.Record(sample)
	}
}

// sampleFencedMasters reads the offset of each fenced master after its last writes, until ctx is done.
func (t *Tracker) sampleFencedMasters(ctx context.Context) {
	for {
		v := t.View()
		if p := t.snapshot.Load().MasterProbe; v.State == Fenced && p.Status == machine.StatusMaster && p.RunID != "" {
			t.sampleFenced(ctx, v)
		}
		select {
		case <-v.Superseded():
		case <-ctx.Done():
			return
		}
	}
}

func (t *Tracker) sampleFenced(ctx context.Context, v *View) {
	for time.Since(v.Since) < fencedSampleLimit && sleep(ctx, fencedSampleInterval, v.Superseded()) && t.View() == v {
		if !t.ledger.HasUnsampledWrites() {
			continue
		}
		mark := t.ledger.Mark()
		if !t.ledger.Record(loss.Sample{Mark: mark, Info: t.prober.queryInfoOrBorrow(ctx, v.Master, "server", "replication").Info}) {
			return
		}
	}
}
