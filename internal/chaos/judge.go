package chaos

import (
	"fmt"
	"slices"
	"time"
)

// evaluate compares the evidence with the final data.
func evaluate(f Fault, clients []*client, t *timeline, d *finalData) (*Report, error) {
	v := &Report{Fault: f.Name, Clients: len(clients), Errors: make(map[string]int), StateLost: make(map[string]int),
		Events: t.allEvents(), Details: []string{}, detailCounts: make(map[string]int)}
	pops := make(map[string][]popRecord)
	present := make(map[suspectRead]bool)
	for _, c := range clients {
		v.addCounts(&c.history)
		for _, k := range c.pops {
			pops[k.key] = append(pops[k.key], k)
		}
	}
	for _, c := range clients {
		for _, s := range c.series {
			stored, err := d.storedIDs(s)
			if err != nil {
				return nil, err
			}
			inWrongDB, err := d.wrongDBIDs(s)
			if err != nil {
				return nil, err
			}
			v.checkSeries(c.name, s, seriesData{stored, inWrongDB, pops[s.key]}, t)
			for _, id := range stored {
				present[suspectRead{s.key, id}] = true
			}
		}
		if err := v.checkInvariants(c.invariants, d); err != nil {
			return nil, err
		}
	}
	for _, c := range clients {
		v.checkStaleReads(c.name, c.suspectReads, present)
	}
	v.checkSubscribers(clients, t)
	v.WriteGap = longestGap(v.survivingAcks, t.start, t.end)
	if f.MaxWriteGap != 0 && v.WriteGap > f.MaxWriteGap {
		v.GapExceeded = 1
	}
	v.ResumeDelay, v.Outage = resumeDelay(v.survivingAcks, t), t.outage()
	return v, nil
}

// addCounts adds what needs no comparison.
func (v *Report) addCounts(e *history) {
	v.Replies += e.replies
	v.Disconnects += len(e.disconnects)
	v.Refused += e.refused
	v.Timeouts += e.timeouts
	v.Uncertain += e.errors[codeUncertain]
	v.MasterDown += e.errors[codeMasterDown]
	v.StaleCache += e.staleCache
	v.WrongReplies += len(e.wrongReplies)
	v.MaxLatency = max(v.MaxLatency, e.maxLatency)
	mergeCounts(v.StateLost, e.stateLost)
	mergeCounts(v.Errors, e.errors)
	delete(v.Errors, codeUncertain)
	delete(v.Errors, codeMasterDown)
	for _, w := range e.wrongReplies {
		v.addDetail("wrong", "%s", w)
	}
}

// seriesData is what is left of a series: where it belongs, in database 0 instead, and
// in the hands of those who popped from it.
type seriesData struct {
	stored, inWrongDB []string
	popped            []popRecord
}

// checkSeries compares what a client was told about its writes with what is left.
func (v *Report) checkSeries(owner string, s *series, p seriesData, t *timeline) {
	count := make(map[string]int)
	for _, id := range p.stored {
		count[id]++
	}
	for _, k := range p.popped {
		count[k.id]++
	}
	order := make(map[string]int, len(s.writes))
	for i, w := range s.writes {
		order[w.id] = i + 1
		switch {
		case w.outcome == acked && slices.Contains(p.inWrongDB, w.id):
			v.StateLost["db"]++
		case w.outcome == acked && count[w.id] == 0:
			v.recordLostWrite(fmt.Sprintf("%s in %s", w.id, s.key), w.sentAt, w.doneAt, t)
		case w.outcome == rejected && count[w.id] > 0:
			v.FalseRejects++
			v.addDetail("denied", "%s is in %s", w.id, s.key)
		}
		if w.outcome == acked {
			v.Acked++
			// What a waiter was given is not in the data: it may come from an old master.
			if count[w.id] > 0 && !s.isQueue {
				v.survivingAcks = append(v.survivingAcks, w.doneAt)
			}
		}
	}
	for id := range count {
		if order[id] == 0 {
			v.WrongReplies++
			v.addDetail("wrong", "%s of %s holds %q, which it never wrote", s.key, owner, id)
		}
	}
	if s.isQueue {
		v.checkQueue(s, p, order, t)
		return
	}
	v.checkDuplicates(s, count)
	if !s.keyPerID {
		v.checkOrder(s.key, p.stored, order)
	}
}

// recordLostWrite counts one acknowledged write (or pop) that is not in the data.
func (v *Report) recordLostWrite(what string, sent, done time.Duration, t *timeline) {
	kind := "lost to replication lag"
	switch {
	case sent < t.fencedAt:
		kind = "lost with a master"
		v.LostPreFence++
	case t.fencedAt > 0 || t.sentToOldMaster(sent, done):
		kind = "lost to an old master"
		v.LostOldMaster++
	default:
		v.LostLag++
	}
	v.addDetail(kind, "%s, sent %.3fs, acknowledged %.3fs", what, sent.Seconds(), done.Seconds())
}

// checkDuplicates counts what is there more than once.
func (v *Report) checkDuplicates(s *series, count map[string]int) {
	for id, n := range count {
		if n > 1 {
			v.Duplicates += n - 1
			v.addDetail("twice", "%s in %s", id, s.key)
		}
	}
}

// checkOrder counts what stands behind something that was sent later.
func (v *Report) checkOrder(key string, ids []string, order map[string]int) {
	last := 0
	for _, id := range ids {
		n := order[id]
		if n == 0 {
			continue
		}
		if n < last {
			v.Reordered++
			v.addDetail("disorder", "%s in %s", id, key)
		}
		last = n
	}
}

// checkQueue judges a queue. An element that comes a second time after a promotion was
// popped on the old master and the pop is what was lost; without a promotion
// between, it was pushed twice.
func (v *Report) checkQueue(s *series, p seriesData, order map[string]int, t *timeline) {
	first := make(map[string]popRecord)
	var ids []string
	checkRepeatedPop := func(id string, earlier popRecord, now time.Duration) {
		if t.promotedBetween(earlier.sentAt, now) {
			v.recordLostWrite(fmt.Sprintf("the pop of %s from %s", id, s.key), earlier.sentAt, earlier.doneAt, t)
			return
		}
		v.Duplicates++
		v.addDetail("twice", "%s in %s", id, s.key)
	}
	for _, k := range p.popped {
		if earlier, seen := first[k.id]; seen {
			checkRepeatedPop(k.id, earlier, k.doneAt)
		} else {
			ids = append(ids, k.id)
		}
		first[k.id] = k
	}
	for _, id := range p.stored {
		if earlier, seen := first[id]; seen {
			checkRepeatedPop(id, earlier, t.end)
		}
	}
	v.checkOrder(s.key, ids, order)
}

// checkInvariants counts the invariants that are broken.
func (v *Report) checkInvariants(invariants []invariantCheck, d *finalData) error {
	for _, check := range invariants {
		violations, err := check(d)
		if err != nil {
			return err
		}
		v.Inconsistent += len(violations)
		for _, b := range violations {
			v.addDetail("broken", "%s", b)
		}
	}
	return nil
}

// checkStaleReads counts the reads that missed a write that is there after all.
func (v *Report) checkStaleReads(reader string, suspects []suspectRead, present map[suspectRead]bool) {
	for _, b := range suspects {
		if present[b] {
			v.StaleReads++
			v.addDetail("stale", "%s did not see %s", reader, b.id)
		}
	}
}

// longestGap is the longest time between two moments, from the first to the last.
func longestGap(at []time.Duration, from, end time.Duration) (gap time.Duration) {
	slices.Sort(at)
	last := from
	for _, k := range append(at, end) {
		if k > end {
			k = end
		}
		gap = max(gap, k-last)
		last = max(last, k)
	}
	return gap
}

// resumeDelay is the longest time from a promotion to the first write after it that
// survived: the part of a gap that is not the Sentinels' time to notice and to
// choose. The moments are ascending.
func resumeDelay(surviving []time.Duration, t *timeline) (gap time.Duration) {
	for _, p := range t.promotions {
		next, _ := slices.BinarySearch(surviving, p)
		if next < len(surviving) {
			gap = max(gap, surviving[next]-p)
		}
	}
	return gap
}
