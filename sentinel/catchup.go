package sentinel

import (
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

// After the process has been starved of CPU, its View may be out of date. An event loop that writes
// to the master (a writer) can be scheduled before the goroutines that read the Sentinel events
// received in the meantime. A replica can be promoted 0.1 s after a failover leader is elected, and
// later writes to the old master are lost. This file lets a writer check for unprocessed Sentinel
// data and wait until it is processed.

// eventConn is a subscribed connection to a Sentinel that can report whether it has data that its
// reader has not processed yet.
type eventConn struct {
	net.Conn
	raw          syscall.RawConn
	waitReadable func(fd uintptr) bool // stored, like peek, so that calling it does not allocate
	peek         func(fd uintptr)
	pending      atomic.Bool // set until the reader calls Read again and finds no data
	burstBytes   int         // bytes read since pending was last clear; reader only
}

// maxEventBurst is how many bytes a Sentinel may send without the reader ever catching up. A
// Sentinel with a thousand masters sends half as much when all of them fail.
const maxEventBurst = 1 << 20

// errEventFlood closes the subscription to a Sentinel that would keep writers waiting repeatedly.
var errEventFlood = errors.New("too many events: the Sentinel is flooding the connection")

// wrapEventConn wraps c in an eventConn if it has a file descriptor, and otherwise returns c.
func wrapEventConn(c net.Conn) net.Conn {
	sysConn, ok := c.(syscall.Conn)
	if !ok {
		return c
	}
	raw, err := sysConn.SyscallConn()
	if err != nil {
		return c
	}
	e := &eventConn{Conn: c, raw: raw}
	e.waitReadable = func(fd uintptr) bool {
		unread := isReadable(fd)
		if e.pending.Store(unread); !unread {
			e.burstBytes = 0
		}
		return unread
	}
	e.peek = func(fd uintptr) {
		if isReadable(fd) {
			e.pending.Store(true)
		}
	}
	return e
}

// asEventConn returns the eventConn underlying c, or nil if there is none.
func asEventConn(c net.Conn) *eventConn {
	if tlsConn, ok := c.(*tls.Conn); ok {
		c = tlsConn.NetConn()
	}
	e, _ := c.(*eventConn)
	return e
}

// Read implements net.Conn. Calling it signals that all data read earlier has been processed.
func (e *eventConn) Read(b []byte) (int, error) {
	if err := e.raw.Read(e.waitReadable); err != nil {
		return 0, err
	}
	n, err := e.Conn.Read(b)
	if e.burstBytes += n; e.burstBytes > maxEventBurst {
		return 0, errEventFlood
	}
	return n, err
}

// hasPending reports whether any received data is still unprocessed.
func (e *eventConn) hasPending() bool {
	_ = e.raw.Control(e.peek) // fails only on a closed connection, which the reader notices
	return e.pending.Load()
}

// hasPendingEvents reports whether any Sentinel has sent data that the Views do not reflect yet.
func (g *Group) hasPendingEvents() bool {
	for _, w := range *g.watchers.Load() {
		if e := w.eventConn.Load(); e != nil && e.hasPending() {
			return true
		}
	}
	return false
}

const (
	// catchUpTimeout is the longest a writer waits. With twenty processes competing for each core,
	// a thread is scheduled about every 100 ms.
	catchUpTimeout = 250 * time.Millisecond

	// catchUpBackoff is how long writers skip the wait after one has timed out, so that neither a
	// stuck tracker nor a Sentinel that floods events can block a master.
	catchUpBackoff = 20 * catchUpTimeout
)

// CatchUp waits, for a limited time, until the View reflects everything the Sentinels have sent so
// far. It returns immediately unless a Sentinel has just sent something. A goroutine that may have
// been descheduled should call it before it writes to the master or trusts a reply.
func (t *Tracker) CatchUp() {
	start := time.Now()
	if !t.isViewStale(start) || start.UnixNano() < t.skipCatchUpUntil.Load() {
		return
	}
	for now := start; t.isViewStale(now); now = time.Now() {
		if now.Sub(start) > catchUpTimeout {
			t.skipCatchUpUntil.Store(now.Add(catchUpBackoff).UnixNano())
			t.catchUpTimeouts.Add(1)
			t.log.Warn().Msg("Sentinel events are being processed late (holdfast is short of CPU, or a Sentinel is flooding it); still forwarding commands to the master")
			return
		}
		time.Sleep(catchUpPollInterval)
	}
}

// catchUpPollInterval adds negligible latency but yields the CPU to the reading goroutines.
const catchUpPollInterval = 50 * time.Microsecond

// isViewStale reports whether the View may be older than the available information.
func (t *Tracker) isViewStale(now time.Time) bool {
	s := t.snapshot.Load()
	return t.hasPendingEvents() || s.View.Serving() && now.Sub(s.TakenAt) > t.opts.StallThreshold()
}
