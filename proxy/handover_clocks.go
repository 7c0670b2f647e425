package proxy

import (
	"time"

	"holdfast/proxy/internal/snapshot"
)

// Clocks are the times from which the limits for one master are counted, as passed in a handover.
type Clocks struct {
	Node      string    `json:"Node,omitempty"`     // the address of the last serving master
	ChangedAt time.Time `json:"ChangedAt,omitzero"` // when it replaced another

	// Unreplicated says, by listener address, since when writes may be unconfirmed.
	Unreplicated map[string]time.Time `json:"Unreplicated,omitempty"`

	// OutageSince is when the current outage began, if a listener has fail_fast_after.
	OutageSince time.Time `json:"OutageSince,omitzero"`
}

// masterChange is the last change of the serving master that this process or a predecessor has seen.
type masterChange struct {
	node string
	at   instant // zero for the first master
}

// Clocks returns the Clocks of each master, by name. It is safe for concurrent use.
func (p *Proxy) Clocks() map[string]Clocks {
	all, now := map[string]Clocks{}, time.Now()
	for _, m := range p.masters {
		c := Clocks{Unreplicated: map[string]time.Time{}}
		if change := m.lastChange.Load(); change != nil {
			if c.Node = change.node; change.at != 0 {
				c.ChangedAt = now.Add(change.at.Sub(instantOf(now)))
			}
		}
		if since := instant(m.outageSince.Load()); since != 0 {
			c.OutageSince = now.Add(since.Sub(instantOf(now)))
		}
		all[m.name] = c
	}
	for _, lis := range p.listeners {
		if lis.cfg.MaxUnreplicated > 0 { // also if all is confirmed, because its clients go on writing
			all[lis.master.name].Unreplicated[lis.cfg.Address] = now.Add(-lis.unreplicated.age(nil, instantOf(now)))
		}
	}
	return all
}

// InheritClocks takes over the Clocks of the old process. It must be called before Run.
func (p *Proxy) InheritClocks(all map[string]Clocks) {
	now := readClock()
	for _, backend := range p.loops[0].backends {
		c := all[backend.master.name]
		if c.Node != "" {
			backend.master.lastChange.Store(&masterChange{c.Node, min(instantOf(c.ChangedAt), now)})
		}
		if !c.OutageSince.IsZero() {
			backend.master.outageSince.Store(int64(min(instantOf(c.OutageSince), now)))
		}
		for _, acks := range backend.ackTrackers {
			if since, ok := c.Unreplicated[acks.listener.cfg.Address]; ok && acks.listener.cfg.MaxUnreplicated > 0 {
				acks.RecordWrite(min(instantOf(since), now).Time())
				acks.publishOldest(now)
			}
		}
	}
}

// recordChange is called when a loop begins to serve node. A loop's first master may be new too, if a
// predecessor has served another.
func (backend *backend) recordChange(node string, now instant) {
	if last := backend.master.lastChange.Load(); last != nil && backend.lastMaster == "" {
		if backend.masterChangedAt = last.at; last.node != node {
			backend.masterChangedAt = now
		}
	}
	backend.master.lastChange.Store(&masterChange{node, backend.masterChangedAt})
}

// export returns the clock in the handover format. c may be nil.
func (c *holdClock) export(now instant) *snapshot.Hold {
	if c == nil {
		return nil
	}
	h := &snapshot.Hold{Elapsed: int64(c.read(now)), Accepted: uint(c.accepted)}
	for _, m := range c.marks {
		h.Marks = append(h.Marks, [3]uint64{uint64(m.start), m.end, uint64(m.lastSeq)})
	}
	return h
}

// importHoldClock returns a running clock that continues h.
func importHoldClock(h *snapshot.Hold, now instant) *holdClock {
	c := &holdClock{elapsed: time.Duration(h.Elapsed), updatedAt: now, running: true, accepted: int(min(h.Accepted, uint(len(h.Marks))))}
	for _, m := range h.Marks {
		c.marks = append(c.marks, holdMark{start: time.Duration(m[0]), end: m[1], lastSeq: uint32(m[2])})
	}
	return c
}
