package machine

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"
)

// reloadTest has a predecessor and a successor, which watch the same master.
type reloadTest struct {
	*testing.T
	old, next *scenario
}

const (
	servesA = "watch s1\n%[1]d A replies master runid a\n%[1]d s1 reports A epoch 1"
	servesB = "watch s1\n%[1]d B replies master runid b\n%[1]d s1 reports B epoch 2"
	losesA  = "A refuses-connections\n%[1]d s1 reports A epoch 1 down\n%[1]d doubt"
	losesB  = "B refuses-connections\n%[1]d s1 reports B epoch 2 down\n%[1]d doubt"
	servesC = "C replies master runid c\n%[1]d s1 reports C epoch 3"
)

// at plays a script at a time in milliseconds, and lets 1.5 s pass.
func (s *scenario) at(ms int, script string) {
	s.play(fmt.Sprintf("%[1]d "+script+"\n%[2]d wait", ms, ms+1500))
}

func newReloadTest(t *testing.T) reloadTest {
	r := reloadTest{t, newScenario(t), newScenario(t)}
	r.old.at(0, servesA)
	return r
}

func (r reloadTest) handOver(ms int) {
	r.Helper()
	var record FailoverRecord
	data, err := json.Marshal(r.old.last.FailoverRecord())
	if err == nil {
		err = json.Unmarshal(data, &record)
	}
	if err != nil {
		r.Fatal(err)
	}
	if r.next.m == nil {
		r.next.now = r.next.start.Add(time.Duration(ms) * time.Millisecond)
	}
	r.next.play(fmt.Sprint(ms, " wait"))
	r.next.step(record)
}

// expect compares the successor's failovers, as "number from to began", and checks its counters.
func (r reloadTest) expect(want ...string) {
	r.Helper()
	var got []string
	s := r.next.last
	for _, f := range s.Failovers {
		got = append(got, r.next.abbreviate(fmt.Sprint(f.Number, " ", f.From, " ", f.To, " ", int(f.Began.Sub(r.next.start).Seconds()), "s")))
	}
	if !slices.Equal(got, want) || int(s.Moves+s.Interruptions) != len(want) || s.Moving.Count != s.Moves {
		r.Errorf("failovers = %q with %d moves, %d durations and %d interruptions, want %q", got, s.Moves, s.Moving.Count, s.Interruptions, want)
	}
}

func (r reloadTest) expectSameSince() {
	r.Helper()
	if got, want := r.next.last.Since, r.old.last.Since; !got.Equal(want) || want.IsZero() {
		r.Errorf("Since = %v, want %v", got, want)
	}
}

func TestFailoversContinueAfterReload(t *testing.T) {
	r := newReloadTest(t)
	r.old.at(2000, losesA)
	r.old.at(4000, servesB)
	r.handOver(6000)
	r.next.at(6000, servesB)
	r.handOver(8000)
	r.expectSameSince()
	r.next.at(10000, losesB)
	r.next.at(12000, servesC)
	r.expect("1 A B 2s", "2 B C 10s")
	if s := r.next.last; !s.Since.Equal(s.View.Since) {
		t.Errorf("Since = %v, want that of the new master, %v", s.Since, s.View.Since)
	}
}

func TestSuccessorFinishesFailoverOfPredecessor(t *testing.T) {
	r := newReloadTest(t)
	r.old.at(2000, losesA)
	r.handOver(4000)
	r.next.at(4000, "watch s1\n%[1]d "+losesA)
	r.handOver(6000)
	r.expectSameSince()
	r.next.at(8000, servesB)
	r.expect("1 A B 2s")
	r.handOver(10000)
	r.expect("1 A B 2s")
}

func TestFailoverDuringReloadIsListedOnce(t *testing.T) {
	t.Run("both see it", func(t *testing.T) {
		for _, summaryFirst := range []bool{false, true} {
			r := newReloadTest(t)
			r.handOver(2000)
			r.next.at(2000, servesA)
			r.old.at(4000, losesA)
			r.next.at(4100, losesA)
			r.old.at(6000, servesB)
			if summaryFirst {
				r.handOver(6000)
			}
			r.next.at(6100, servesB)
			if !summaryFirst {
				r.handOver(8000)
			}
			r.expect("1 A B 4s")
			r.expectSameSince()
		}
	})
	t.Run("the successor starts after it", func(t *testing.T) {
		r := newReloadTest(t)
		r.handOver(2000)
		r.old.at(3000, losesA)
		r.old.at(5000, servesB)
		r.next.at(7000, servesB)
		r.expect("1 A B 2s")
		if n := r.next.last.View.Failover; n != 1 {
			t.Errorf("the View has the failover number %d, want 1", n)
		}
		r.handOver(9000)
		r.expect("1 A B 3s")
	})
	t.Run("each sees another", func(t *testing.T) {
		r := newReloadTest(t)
		r.handOver(2000)
		r.old.at(2000, losesA)
		r.old.at(4000, servesA)
		r.next.at(6000, servesA)
		r.next.at(8000, losesA)
		r.next.at(10000, servesB)
		r.handOver(12000)
		r.expect("1 A A 2s", "2 A B 8s")
	})
}

// A new address_map gives the same master another address.
func TestOtherAddressInSameEpochIsNoFailover(t *testing.T) {
	r := newReloadTest(t)
	r.handOver(2000)
	r.next.at(2000, "watch s1\n%[1]d B replies master runid a\n%[1]d s1 reports B epoch 1")
	r.expect()
	if !r.next.last.View.Serving() {
		t.Error("the master is not served")
	}
}
