package loss

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/internal/plural"
)

// maxVerdicts is the number of verdicts that a Ledger keeps.
const maxVerdicts = 50

// Ledger keeps the checkpoints and verdicts of one master name. The tracker passes it samples and
// changes of the master, and the proxy counts the writes. It is safe for concurrent use, and the zero
// value is ready.
type Ledger struct {
	mu          sync.Mutex
	counters    []*Counter
	origin      time.Time // of the counters' times
	overlaps    int       // see ChangeOverlaps
	overlap     uint64    // see count.overlap
	state       State
	inherited   bool // state.Master comes from a predecessor, and this process has not served it
	checkpoints checkpoints
	servedSince time.Time // of the first checkpoint that state.Master can have
	served      []string  // replication ids of the last masters
	pending     []pendingVerdict
}

// State is what a reload passes to the successor, as JSON.
type State struct {
	Master   Master    `json:"Master,omitzero"`
	Failover uint64    `json:"Failover,omitzero"` // number of the last failover that has ended
	Verdicts []Verdict `json:"Verdicts,omitempty"`
	Totals   Totals    `json:"Totals,omitzero"`
}

// Master is the process that was served last.
type Master struct {
	Address string `json:"Address"`
	RunID   string `json:"RunID"`  // "" if unknown
	PrevID  string `json:"PrevID"` // changes when the process is promoted again
	Keys    int64  `json:"Keys"`   // negative if unknown
}

// isContinuedBy reports whether info shows the same process, which has not been a replica since. Redis
// forgets the previous id when it frees its backlog.
func (m Master) isContinuedBy(info nodeinfo.Info) bool {
	return m.RunID != "" && info.RunID == m.RunID && (info.History.PrevID == m.PrevID || info.History.PrevID == "")
}

// Sample is the INFO of a node, and a Mark from before it was requested.
type Sample struct {
	Mark Mark
	Info nodeinfo.Info
}

// pendingVerdict lacks only the counts at the moment when the loops change to its View.
type pendingVerdict struct {
	Verdict
	view       uint64
	from       checkpoint // the last one that the new master has
	keptOffset int64      // up to which it has the last master's stream; 0 if it continues an earlier one
}

// NewCounter adds the Counter of an event loop. All loops must pass the same origin.
func (l *Ledger) NewCounter(origin time.Time) *Counter {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counters, l.origin = append(l.counters, new(Counter)), origin
	return l.counters[len(l.counters)-1]
}

// ChangeOverlaps records that another process of a reload begins (1) or ceases (-1) to acknowledge writes.
func (l *Ledger) ChangeOverlaps(delta int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.overlaps += delta
	l.overlap++
}

// Mark returns the writes that have been acknowledged so far.
func (l *Ledger) Mark() Mark {
	l.mu.Lock()
	defer l.mu.Unlock()
	return Mark{time.Now(), l.sum((*Counter).read).count}
}

func (l *Ledger) sum(read func(*Counter) reading) (total reading) {
	for _, c := range l.counters {
		total.add(read(c))
	}
	if l.overlaps > 0 {
		l.overlap++
	}
	total.overlap = l.overlap
	return total
}

// HasUnsampledWrites reports whether writes were acknowledged after the last checkpoint.
func (l *Ledger) HasUnsampledWrites() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := len(l.checkpoints)
	return n > 0 && l.overlaps == 0 && l.checkpoints[n-1].count != l.sum((*Counter).read).count
}

// Record adds a checkpoint if the sample is from the master that was served last, and reports whether it did.
func (l *Ledger) Record(s Sample) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.record(s)
}

func (l *Ledger) record(s Sample) bool {
	// A former master may have copied a replica, which has the same id and less data.
	if s.Info.Role != "master" || !l.state.Master.isContinuedBy(s.Info) {
		return false
	}
	if s.Info.Keys >= 0 {
		l.state.Master.Keys = s.Info.Keys
	}
	// Without a backlog the offset does not count the writes.
	if h := s.Info.History; l.inherited || h.ID == "" || !h.HasBacklog || !s.Info.HasOffset {
		return false
	}
	l.checkpoints.add(checkpoint{s.Mark, s.Info.History.ID, s.Info.Offset})
	return true
}

// Serve must be called before a serving View is published, with its sequence number, its failover number,
// its master's address and the latest sample of that.
func (l *Ledger) Serve(view, failover uint64, addr string, s Sample) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old, continues := l.state.Master, l.state.Master.isContinuedBy(s.Info)
	isOther := !continues && (addr != old.Address || old.RunID != "" && s.Info.RunID != "")
	if ended := failover > l.state.Failover; old.Address != "" && (ended || isOther) {
		p := pendingVerdict{view: view, Verdict: Verdict{From: old.Address, To: addr, At: time.Now()}}
		p.Restart = isOther && addr == old.Address && s.Info.RunID != old.RunID
		if ended {
			p.Failover = failover
		}
		if continues {
			p.Lost = None
		} else {
			l.compare(&p, s.Info)
		}
		l.pending = append(l.pending[max(len(l.pending)+1-maxVerdicts, 0):], p) // without a proxy, nobody completes them
	}
	if isOther || old.RunID == "" || l.inherited && continues {
		l.state.Master, l.inherited = Master{Address: addr, RunID: s.Info.RunID, PrevID: s.Info.History.PrevID, Keys: -1}, false
		l.servedSince, l.served = s.Mark.at, append(l.served[max(len(l.served)+1-maxVerdicts, 0):], s.Info.History.ID)
	}
	l.state.Master.Address, l.state.Failover = addr, failover
	l.record(s)
}

// compare finds the last checkpoint that a new master has, or the reason why there is none.
func (l *Ledger) compare(p *pendingVerdict, info nodeinfo.Info) {
	h, old := info.History, l.state.Master
	if h.ID != "" && slices.Contains(l.served, h.ID) && !l.checkpoints.hasStream(h.ID) {
		// It brings back writes that the checkpoints leave out.
		l.checkpoints = nil
		p.Lost, p.Reason = Unknown, "two nodes have taken turns as master without replicating from each other"
		return
	}
	if c, found := l.checkpoints.rewindTo(h); found {
		if p.from = c; c.stream == h.PrevID && !c.at.Before(l.servedSince) {
			p.keptOffset = h.PrevOffset
		}
		return
	}
	switch p.Lost = Unknown; {
	case info.RunID == "" || old.RunID == "":
		p.Reason = "holdfast could not read the master's INFO; it needs a login with +info"
	case p.Restart && info.Keys == 0 && old.Keys > 0:
		p.Reason = "the master restarted empty, and had " + plural.Count(old.Keys, "key")
	case l.inherited:
		p.Reason = reasonReload
	case h.ID == "":
		p.Reason = "the master reports no replication id"
	case l.checkpoints.hasStream(h.PrevID):
		p.Reason = "the new master lacks data from before holdfast's last start, reload or change of master"
	case p.Restart:
		p.Reason = "the master restarted without its replication id, as it does with appendonly or without replicas" + compareKeys(old.Keys, info.Keys)
	default:
		p.Reason = "the new master has none of the replication ids that holdfast has seen" + compareKeys(old.Keys, info.Keys)
	}
}

const reasonReload = "holdfast was reloaded at that time, or its old process still had clients"

func compareKeys(before, after int64) string {
	if before < 0 || after < 0 {
		return ""
	}
	return fmt.Sprintf("; it has %s, and there were %d", plural.Count(after, "key"), before)
}

// Complete returns the new verdicts up to a serving View. applied must block until all loops have
// called Counter.Cut for that View.
func (l *Ledger) Complete(view uint64, applied func()) (verdicts []Verdict) {
	l.mu.Lock()
	isDue := len(l.pending) > 0 && l.pending[0].view <= view
	l.mu.Unlock()
	if !isDue {
		return nil
	}
	applied()
	l.mu.Lock()
	defer l.mu.Unlock()
	end := l.sum(func(c *Counter) reading { return c.readBefore(view) })
	for ; len(l.pending) > 0 && l.pending[0].view <= view; l.pending = l.pending[1:] {
		v := l.pending[0].complete(end, l.origin)
		l.state.Totals.add(v)
		verdicts = append(verdicts, v)
	}
	all := slices.Concat(l.state.Verdicts, verdicts) // a copy, because callers of State share the slice
	l.state.Verdicts = all[max(len(all)-maxVerdicts, 0):]
	return verdicts
}

func (p pendingVerdict) complete(end reading, origin time.Time) Verdict {
	v := p.Verdict
	switch {
	case v.Lost != "":
		return v
	case end.overlap != p.from.overlap:
		v.Lost, v.Reason = Unknown, reasonReload
		return v
	case end.unparsed > p.from.unparsed:
		v.Lost, v.Reason = Unknown, "holdfast passed on replies that it does not parse, as in a tunnel"
		return v
	}
	var last time.Duration
	if end.unconfirmed > p.from.unconfirmed {
		v.AtMost, last = end.unconfirmed-p.from.unconfirmed, end.lastUnconfirmed
	}
	if end.confirmed > p.from.confirmed && (p.keptOffset == 0 || p.keptOffset < end.confirmedOffset) {
		v.AtMost, last = v.AtMost+end.confirmed-p.from.confirmed, max(last, end.lastConfirmed)
	}
	if v.Lost = None; v.AtMost > 0 {
		// The wall clock may have been set since the origin.
		v.Lost, v.Since, v.Until = AtMost, p.from.at, p.from.at.Add(max(origin.Add(last).Sub(p.from.at), 0))
	}
	return v
}

// State returns the verdicts, oldest first, and what else a successor needs. The caller must not modify it.
func (l *Ledger) State() State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

// Inherit takes over the State of a predecessor, unless the Ledger knows a master. It must be called before
// Serve.
func (l *Ledger) Inherit(s State) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state.Master.Address == "" {
		l.state, l.inherited = s, s.Master.Address != ""
	}
}
