package machine

import (
	"slices"
	"time"

	"holdfast/durations"
)

// FailoverRecord is what a predecessor knows about a master's failovers. It is an Input before all
// others but the Lineage, and again at the end of the reload. Both processes watch the master in
// between, so either or both may have seen a failover.
type FailoverRecord struct {
	Failovers []Failover `json:"Failovers,omitempty"`
	Number    uint64     `json:"Number,omitzero"` // the highest of a completed failover
	Outage    Failover   `json:"Outage,omitzero"` // the one in progress

	Moves         uint64   `json:"Moves,omitzero"`
	Interruptions uint64   `json:"Interruptions,omitzero"`
	MoveBuckets   []uint64 `json:"MoveBuckets,omitempty"` // see durations.Counts
	MoveSeconds   float64  `json:"MoveSeconds,omitzero"`

	Master string    `json:"Master,omitempty"` // "" if none is served
	RunID  string    `json:"RunID,omitempty"`
	Epoch  uint64    `json:"Epoch,omitzero"`
	Since  time.Time `json:"Since,omitzero"` // see MasterStats.Since
}

func (FailoverRecord) isInput() {}

// FailoverRecord returns the record for a successor.
func (s *Snapshot) FailoverRecord() FailoverRecord {
	r := FailoverRecord{
		Failovers: s.Failovers, Number: s.lastNumber, Outage: s.unfinished, Since: s.Since,
		Moves: s.Moves, Interruptions: s.Interruptions, MoveBuckets: s.Moving.Each[:], MoveSeconds: s.Moving.Seconds,
	}
	if s.View.Serving() {
		r.Master, r.RunID, r.Epoch = s.View.Master, s.View.RunID, s.View.Epoch
	}
	return r
}

// inheritFailovers replaces what an earlier record has contributed, and keeps the failovers that only
// this process has seen.
func (m *Machine) inheritFailovers(r FailoverRecord) {
	own, highest := m.history[len(m.history)-m.ownFailovers:], m.lastNumber
	m.history, m.ownFailovers, m.lastNumber = slices.Clone(r.Failovers[max(0, len(r.Failovers)-maxFailoverHistory):]), 0, r.Number
	m.counts.Moves, m.counts.Interruptions = r.Moves, r.Interruptions
	m.counts.MoveDurations = durations.Counts{Count: r.Moves, Seconds: r.MoveSeconds}
	copy(m.counts.MoveDurations.Each[:], r.MoveBuckets)
	m.predecessor = r
	for _, f := range own {
		m.addFailover(f)
	}
	m.lastNumber = max(m.lastNumber, highest)
	switch {
	case !m.served:
	case m.view.Serving() && r.Outage.From != m.addr:
		m.endOutage() // this process began to serve after the change of master
	default:
		m.predecessor.Outage = Failover{} // this process sees that outage itself, or is not affected
	}
}

// unfinishedFailover returns the failover in progress, or the zero value. That of a predecessor is not
// m.outage, because it is only recorded: this process decides from its own observations.
func (m *Machine) unfinishedFailover() Failover {
	if m.outage.active {
		return m.outage.Failover
	}
	switch p := &m.predecessor; {
	case p.Outage.Number > m.lastNumber:
		return p.Outage
	case p.Master != "" && p.Number == m.lastNumber && m.addr != p.Master && m.epoch > p.Epoch: // a new address_map changes only the address
		return Failover{Number: m.lastNumber + 1, From: p.Master, Began: m.createdAt, Why: "the master changed during a reload"}
	}
	return Failover{}
}

// isInherited reports whether the predecessor has recorded f too.
func (m *Machine) isInherited(f Failover) bool {
	return slices.ContainsFunc(m.predecessor.Failovers, func(p Failover) bool {
		sameChange := p.Moved() && f.Moved() && p.To == f.To && p.Epoch == f.Epoch
		if p.Number != f.Number {
			return sameChange && f.Began.Before(p.Served)
		}
		return sameChange || !f.Moved() && f.Began.Before(p.Served)
	})
}

// since returns MasterStats.Since.
func (m *Machine) since() time.Time {
	p, v := &m.predecessor, &m.view
	switch {
	case v.Serving() && p.Master == v.Master && (p.RunID == v.RunID || p.RunID == "" || v.RunID == "") && p.Number == m.lastNumber:
		return p.Since
	case v.Serving():
		return v.Since
	case m.outage.active:
		return m.outage.Began
	case p.Master == "" && !p.Since.IsZero():
		return p.Since
	}
	return m.createdAt
}
