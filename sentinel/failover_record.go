package sentinel

import (
	"context"
	"time"

	"holdfast/sentinel/internal/machine"
)

// FailoverRecord is what a reload passes to the successor about a master's failovers, as JSON.
type FailoverRecord = machine.FailoverRecord

// FailoverRecords returns the record of each master, by name.
func (g *Group) FailoverRecords() map[string]FailoverRecord {
	all := make(map[string]FailoverRecord)
	for name, t := range g.trackers {
		all[name] = t.snapshot.Load().FailoverRecord()
	}
	return all
}

// InheritFailovers continues the records of a predecessor. It must be called before Run.
func (g *Group) InheritFailovers(all map[string]FailoverRecord) {
	for name, r := range all {
		if t := g.trackers[name]; t != nil {
			t.snapshot.Store(t.machine.Step(time.Now(), r).Snapshot)
		}
	}
}

// UpdateFailovers is InheritFailovers for a running Group, with the predecessor's final records.
func (g *Group) UpdateFailovers(ctx context.Context, all map[string]FailoverRecord) {
	for _, name := range g.names {
		if r, ok := all[name]; ok {
			g.trackers[name].sendAndWait(ctx, r)
		}
	}
}
