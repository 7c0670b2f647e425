package loss

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/nodeinfo"
)

// story drives a Ledger as the tracker and one event loop do.
type story struct {
	*Ledger
	t              *testing.T
	counter        *Counter
	origin         time.Time
	view, failover uint64
}

func runStory(t *testing.T, name string, tell func(s *story)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := &story{Ledger: new(Ledger), t: t, origin: time.Now()}
			s.counter = s.NewCounter(s.origin)
			s.serve("a", master("a", "", 0, 100))
			tell(s)
		})
	})
}

// master returns the INFO of a process whose run id and replication id are both id.
func master(id, prevID string, prevOffset, offset int64) nodeinfo.Info {
	return nodeinfo.Info{RunID: id, Role: "master", Keys: 5, Offset: offset, HasOffset: true,
		History: nodeinfo.History{ID: id, PrevID: prevID, PrevOffset: prevOffset, HasBacklog: true}}
}

func (s *story) write(n int) {
	time.Sleep(500 * time.Millisecond)
	s.counter.Add(n, time.Since(s.origin))
}

func (s *story) probe(info nodeinfo.Info) {
	time.Sleep(500 * time.Millisecond)
	s.Record(Sample{s.Mark(), info})
}

func (s *story) serve(addr string, info nodeinfo.Info) []Verdict {
	s.view++
	s.Serve(s.view, s.failover, addr, Sample{s.Mark(), info})
	s.counter.Cut(s.view, true)
	return s.Complete(s.view, func() {})
}

// failOver ends an outage with the given master, and checks a part of the verdict's text.
func (s *story) failOver(addr string, info nodeinfo.Info, want string) {
	s.t.Helper()
	time.Sleep(time.Second)
	s.failover++
	if got := s.serve(addr, info); len(got) != 1 || got[0].Failover != s.failover || !strings.Contains(got[0].String(), want) {
		s.t.Errorf("verdicts %q, want one for failover %d with %q", got, s.failover, want)
	}
}

func TestVerdicts(t *testing.T) {
	runStory(t, "the bound begins at the last offset that the new master has", func(s *story) {
		for i := range int64(3) {
			s.write(10)
			s.probe(master("a", "", 0, 200+100*i))
		}
		s.write(1)
		s.failOver("b", master("b", "a", 399, 399), "at most 11 writes lost, between 00:00:02.0 and 00:00:03.6")
	})
	runStory(t, "missing Sentinel messages are no loss", func(s *story) {
		s.write(10)
		s.probe(master("a", "", 0, 200))
		s.probe(master("a", "", 0, 468))
		s.failOver("b", master("b", "a", 200, 200), "none lost")
	})
	runStory(t, "the new master's writes do not count", func(s *story) {
		s.Serve(2, 1, "b", Sample{s.Mark(), master("b", "a", 100, 100)})
		s.counter.Cut(2, true)
		s.write(10)
		if got := s.Complete(2, func() {}); len(got) != 1 || got[0].Lost != None {
			s.t.Errorf("verdicts %q, want none lost", got)
		}
	})
	runStory(t, "the same process returns", func(s *story) {
		s.write(10)
		s.failOver("a", master("a", "", 0, 200), "none lost")
	})
	runStory(t, "confirmed writes are safe only on a replica that has them", func(s *story) {
		s.counter.AddConfirmed(7, 150, 0)
		s.failOver("b", master("b", "a", 150, 150), "none lost")
		s.counter.AddConfirmed(7, 250, 0)
		s.write(1)
		s.failOver("c", master("c", "b", 249, 249), "at most 8 writes")
	})
	runStory(t, "a demoted master's offset proves nothing", func(s *story) {
		s.write(10)
		demoted := master("a", "", 0, 120)
		demoted.Role = "slave"
		s.probe(demoted)
		s.failOver("b", master("b", "a", 120, 120), "at most 10 writes")
	})
	runStory(t, "an offset without a backlog proves nothing", func(s *story) {
		s.write(10)
		freed := master("a", "", 0, 100)
		freed.History.HasBacklog = false
		s.probe(freed)
		s.failOver("b", master("b", "a", 100, 100), "at most 10 writes")
	})
	runStory(t, "writes that have come back can be lost again", func(s *story) {
		s.write(10)
		s.probe(master("a", "", 0, 200))
		empty := master("empty", "", 0, 0)
		empty.Keys = 0
		s.failOver("a", empty, "the master restarted empty, and had 5 keys")
		s.write(2)
		s.failOver("b", master("b", "a", 200, 200), "at most 2 writes")
		s.failOver("c", master("c", "empty", 50, 50), "unknown")
	})
	runStory(t, "two masters take turns", func(s *story) {
		s.failOver("b", master("b", "a", 100, 100), "none lost")
		s.write(4)
		s.failOver("a", master("a", "", 0, 100), "at most 4 writes")
		s.failOver("b", master("b", "a", 100, 200), "taken turns")
		s.failOver("a", master("a", "", 0, 100), "unknown")
	})
	runStory(t, "a restart between two probes", func(s *story) {
		s.write(10)
		if got := s.serve("a", master("a2", "a", 100, 100)); len(got) != 1 || !got[0].Restart || got[0].Failover != 0 || got[0].AtMost != 10 {
			s.t.Errorf("verdicts %+v, want a restart with at most 10", got)
		}
	})
	runStory(t, "a tunnel", func(s *story) {
		s.counter.AddUnparsed()
		s.failOver("b", master("b", "a", 500, 500), "as in a tunnel")
		s.counter.AddUnparsed()
		s.probe(master("b", "a", 500, 600))
		s.failOver("c", master("c", "b", 600, 600), "none lost")
	})
	runStory(t, "no INFO", func(s *story) {
		s.failOver("b", nodeinfo.Info{Keys: -1}, "+info")
	})
	runStory(t, "another process of a reload", func(s *story) {
		s.ChangeOverlaps(1)
		s.probe(master("a", "", 0, 200))
		s.probe(master("a", "", 0, 300))
		s.failOver("b", master("b", "a", 300, 300), "reloaded")
		s.ChangeOverlaps(-1)
		s.probe(master("b", "a", 300, 400))
		s.failOver("c", master("c", "b", 400, 400), "none lost")
	})
	runStory(t, "a successor keeps the verdicts, and reports a change during the reload", func(s *story) {
		s.write(10)
		s.failOver("b", master("b", "a", 100, 100), "at most 10 writes")
		var state State
		if text, err := json.Marshal(s.State()); err != nil || json.Unmarshal(text, &state) != nil {
			s.t.Fatal("the state does not survive JSON: ", err)
		}
		s.Ledger = new(Ledger)
		s.counter = s.NewCounter(s.origin)
		s.Inherit(state)
		s.failOver("c", master("c", "b", 100, 100), "reloaded")
		if got := s.State(); len(got.Verdicts) != 2 || got.Totals != (Totals{AtMost: 1, Unknown: 1, Writes: 10}) {
			s.t.Errorf("state %+v, want both verdicts", got)
		}
	})
}

func TestLedgerIsBounded(t *testing.T) {
	runStory(t, "checkpoints", func(s *story) {
		const n = 20 * maxCheckpoints
		for i := range int64(n) {
			s.write(1)
			s.probe(master("a", "", 0, 101+i))
		}
		if len(s.checkpoints) > maxCheckpoints || s.checkpoints[0].offset != 100 {
			s.t.Errorf("%d checkpoints, of which the first has offset %d", len(s.checkpoints), s.checkpoints[0].offset)
		}
		s.failOver("b", master("b", "a", 100+n-499, 0), "at most 499 writes")
	})
	runStory(t, "verdicts", func(s *story) {
		for range 2 * maxVerdicts {
			s.failOver("a", master("a", "", 0, 100), "none lost")
		}
		if got := s.State(); len(got.Verdicts) != maxVerdicts || got.Totals.None != 2*maxVerdicts {
			s.t.Errorf("%d verdicts, totals %+v", len(got.Verdicts), got.Totals)
		}
	})
}
