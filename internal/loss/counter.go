package loss

import (
	"sync/atomic"
	"time"
)

// Mark is the number of writes that had been acknowledged at some time.
type Mark struct {
	at time.Time
	count
}

// count has totals since the process started.
type count struct {
	unconfirmed uint64 // writes that were acknowledged without a confirmation by replicas
	confirmed   uint64
	unparsed    uint64 // replies that may acknowledge any number of writes
	overlap     uint64 // changes whenever another process of a reload may have acknowledged writes
}

// reading is the state of one Counter, or the sum of several.
type reading struct {
	count
	lastUnconfirmed, lastConfirmed time.Duration
	confirmedOffset                int64
}

func (r *reading) add(other reading) {
	r.unconfirmed += other.unconfirmed
	r.confirmed += other.confirmed
	r.unparsed += other.unparsed
	r.lastUnconfirmed, r.lastConfirmed = max(r.lastUnconfirmed, other.lastUnconfirmed), max(r.lastConfirmed, other.lastConfirmed)
	r.confirmedOffset = max(r.confirmedOffset, other.confirmedOffset)
}

// Counter counts the writes that one event loop acknowledges. Only that loop may call its methods. Their
// times count from the origin that was passed to Ledger.NewCounter.
type Counter struct {
	unconfirmed, confirmed, unparsed atomic.Uint64
	lastUnconfirmed, lastConfirmed   atomic.Int64
	confirmedOffset                  atomic.Int64 // no confirmed write of the current master ends after it
	cut                              atomic.Pointer[cut]
}

// cut is a Counter's reading at the moment when its loop applied a View.
type cut struct {
	view uint64
	reading
}

// Add counts writes that the master has executed.
func (c *Counter) Add(n int, now time.Duration) {
	if c.lastUnconfirmed.Load() != int64(now) {
		c.lastUnconfirmed.Store(int64(now))
	}
	c.unconfirmed.Add(uint64(n))
}

// AddConfirmed counts writes that are known to end at or before offset.
func (c *Counter) AddConfirmed(n int, offset int64, now time.Duration) {
	if c.lastConfirmed.Load() != int64(now) {
		c.lastConfirmed.Store(int64(now))
	}
	if c.confirmedOffset.Load() < offset {
		c.confirmedOffset.Store(offset)
	}
	c.confirmed.Add(uint64(n))
}

// AddUnparsed records a reply of which it is unknown how many writes it acknowledges.
func (c *Counter) AddUnparsed() { c.unparsed.Add(1) }

// Cut records that all further writes are those of the master of a serving View.
func (c *Counter) Cut(view uint64, isOtherMaster bool) {
	c.cut.Store(&cut{view, c.read()})
	if isOtherMaster {
		c.confirmedOffset.Store(0)
	}
}

func (c *Counter) read() reading {
	return reading{
		count:           count{unconfirmed: c.unconfirmed.Load(), confirmed: c.confirmed.Load(), unparsed: c.unparsed.Load()},
		lastUnconfirmed: time.Duration(c.lastUnconfirmed.Load()), lastConfirmed: time.Duration(c.lastConfirmed.Load()),
		confirmedOffset: c.confirmedOffset.Load(),
	}
}

// readBefore returns the reading from before a View. A loop that has stopped applies none.
func (c *Counter) readBefore(view uint64) reading {
	if cut := c.cut.Load(); cut != nil && cut.view >= view {
		return cut.reading
	}
	return c.read()
}
