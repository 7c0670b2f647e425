package chaos

import (
	"fmt"
	"slices"
	"time"
)

// evaluate compares the clients' histories with the final data.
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

// addCounts adds the counters of a history that need no comparison with the data.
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
		v.addDetail("wrong replies", "%s", w)
	}
}

// seriesData is where the IDs of a series ended up: under its key, in database 0 by mistake, or
// popped by a consumer.
type seriesData struct {
	stored, inWrongDB []string
	popped            []popRecord
}

// checkSeries compares the outcomes of a client's writes with the stored data.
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
			v.addDetail("false rejects", "%s is in %s", w.id, s.key)
		}
		if w.outcome == acked {
			v.Acked++
			// A popped element does not prove that the write survived: it may come from an old
			// master.
			if count[w.id] > 0 && !s.isQueue {
				v.survivingAcks = append(v.survivingAcks, w.doneAt)
			}
		}
	}
	for id := range count {
		if order[id] == 0 {
			v.WrongReplies++
			v.addDetail("wrong replies", "key %s of %s contains %q, which that client never wrote", s.key, owner, id)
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

// recordLostWrite counts an acknowledged write or pop that is missing from the data.
func (v *Report) recordLostWrite(what string, sent, done time.Duration, t *timeline) {
	kind := "lost (lag)"
	switch {
	case sent < t.fencedAt:
		kind = "lost (pre-fence)"
		v.LostPreFence++
	case t.fencedAt > 0 || t.sentToOldMaster(sent, done):
		kind = "lost (old master)"
		v.LostOldMaster++
	default:
		v.LostLag++
	}
	v.addDetail(kind, "%s, sent %.3fs, acknowledged %.3fs", what, sent.Seconds(), done.Seconds())
}

// checkDuplicates counts IDs that are stored more than once.
func (v *Report) checkDuplicates(s *series, count map[string]int) {
	for id, n := range count {
		if n > 1 {
			v.Duplicates += n - 1
			v.addDetail("duplicates", "%s in %s", id, s.key)
		}
	}
}

// checkOrder counts IDs that are stored after an ID that was sent later.
func (v *Report) checkOrder(key string, ids []string, order map[string]int) {
	last := 0
	for _, id := range ids {
		n := order[id]
		if n == 0 {
			continue
		}
		if n < last {
			v.Reordered++
			v.addDetail("reordered", "%s in %s", id, key)
		}
		last = n
	}
}

// checkQueue checks a queue's pops. If an element appears again after a promotion, it was popped on
// the old master and the pop was lost. Without a promotion in between, it was pushed twice.
func (v *Report) checkQueue(s *series, p seriesData, order map[string]int, t *timeline) {
	first := make(map[string]popRecord)
	var ids []string
	checkRepeatedPop := func(id string, earlier popRecord, now time.Duration) {
		if t.promotedBetween(earlier.sentAt, now) {
			v.recordLostWrite(fmt.Sprintf("the pop of %s from %s", id, s.key), earlier.sentAt, earlier.doneAt, t)
			return
		}
		v.Duplicates++
		v.addDetail("duplicates", "%s in %s", id, s.key)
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

// checkInvariants counts the violated invariants.
func (v *Report) checkInvariants(invariants []invariantCheck, d *finalData) error {
	for _, check := range invariants {
		violations, err := check(d)
		if err != nil {
			return err
		}
		v.Inconsistent += len(violations)
		for _, b := range violations {
			v.addDetail("inconsistent", "%s", b)
		}
	}
	return nil
}

// checkStaleReads counts the reads that missed a write that is in the final data.
func (v *Report) checkStaleReads(reader string, suspects []suspectRead, present map[suspectRead]bool) {
	for _, b := range suspects {
		if present[b] {
			v.StaleReads++
			v.addDetail("stale reads", "%s did not see %s", reader, b.id)
		}
	}
}

// longestGap returns the longest interval between from and end that contains none of the given
// times.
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

// resumeDelay returns the longest time from a promotion to the next surviving write. This is the
// write gap without the time that the Sentinels need to detect the failure and choose a replica.
// surviving must be in ascending order.
func resumeDelay(surviving []time.Duration, t *timeline) (gap time.Duration) {
	for _, p := range t.promotions {
		next, _ := slices.BinarySearch(surviving, p)
		if next < len(surviving) {
			gap = max(gap, surviving[next]-p)
		}
	}
	return gap
}
