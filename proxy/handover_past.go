package proxy

import (
	"cmp"
	"slices"

	"holdfast/legible"
)

// Past is what a reload passes to the successor about earlier events, as JSON.
type Past struct {
	Slow      []SlowCommand               `json:"Slow,omitempty"`
	Failovers map[string][]FailoverReport `json:"Failovers,omitempty"` // by master
}

// Past returns the slow log and the reports of failovers. It is safe for concurrent use.
func (p *Proxy) Past() Past {
	past := Past{Slow: p.SlowCommands(), Failovers: map[string][]FailoverReport{}}
	for i := range past.Slow {
		c := &past.Slow[i]
		for _, name := range []*string{&c.Name, &c.Library, &c.User} {
			*name = legible.Line(*name) // clients choose their length
		}
	}
	for _, m := range p.masters {
		_, _, past.Failovers[m.name] = m.troubleAndFailovers()
	}
	return past
}

// InheritPast adds the Past of the predecessor. It may be called again with a later one, and is safe
// for concurrent use.
func (p *Proxy) InheritPast(past Past) {
	p.slowLog.mu.Lock()
	p.slowLog.entries = mergeLatest(past.Slow, p.slowLog.entries, maxSlowLogEntries, func(a, b SlowCommand) int {
		return cmp.Or(a.At.Round(0).Compare(b.At), cmp.Compare(a.Client, b.Client))
	})
	p.slowLog.mu.Unlock()
	for _, m := range p.masters {
		m.mu.Lock()
		m.failovers = mergeLatest(past.Failovers[m.name], m.failovers, maxFailoverReports, func(a, b FailoverReport) int { return cmp.Compare(a.Number, b.Number) })
		m.mu.Unlock()
	}
}

// mergeLatest returns the last limit entries of both lists, in order. Of equal entries it keeps the
// inherited one.
func mergeLatest[T any](inherited, own []T, limit int, compare func(a, b T) int) []T {
	all := slices.Concat(inherited, own)
	slices.SortStableFunc(all, compare)
	all = slices.CompactFunc(all, func(a, b T) bool { return compare(a, b) == 0 })
	return all[max(0, len(all)-limit):]
}
