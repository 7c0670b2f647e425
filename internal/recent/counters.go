package recent

import (
	"sync"
	"time"
)

// Increase is how much a counter has grown since it last stayed constant for Window.
type Increase struct {
	Count uint64 `json:"Count"`
	Event        // the last time that it grew
}

// Counters turns counters that start at zero with the process into their recent increases. The zero
// value is ready, and it is safe for concurrent use.
type Counters struct {
	mu             sync.Mutex
	totals         map[string]uint64
	own, inherited map[string]Increase
}

// Observe records the total of the named counter, and returns its recent increase. node is the one
// that the latest counted event concerned.
func (c *Counters) Observe(now time.Time, name string, total uint64, node string) Increase {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.totals == nil {
		c.totals, c.own = map[string]uint64{}, map[string]Increase{}
	}
	if seen := c.totals[name]; total > seen {
		before := c.own[name].within(now)
		c.totals[name], c.own[name] = total, Increase{before.Count + total - seen, Event{now, node}}
	}
	return c.increase(now, name)
}

func (i Increase) within(now time.Time) Increase {
	if Includes(now, i.At) {
		return i
	}
	return Increase{}
}

func (c *Counters) increase(now time.Time, name string) Increase {
	sum, inherited := c.own[name].within(now), c.inherited[name].within(now)
	if sum.Count += inherited.Count; inherited.At.After(sum.At) {
		sum.Event = inherited.Event
	}
	return sum
}

// Export returns the recent increases, for a successor.
func (c *Counters) Export(now time.Time) map[string]Increase {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := map[string]Increase{}
	for _, source := range []map[string]Increase{c.own, c.inherited} {
		for name := range source {
			if i := c.increase(now, name); i.Count > 0 {
				all[name] = i
			}
		}
	}
	return all
}

// Inherit sets the increases of the predecessor, replacing those of an earlier call.
func (c *Counters) Inherit(all map[string]Increase) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inherited = all
}
