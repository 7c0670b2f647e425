package sentinel

import (
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A process that was short of CPU continues with old information. A loop that writes to a
// master may get the CPU before the goroutines that read what the Sentinels have said
// meanwhile, and 0.1 s after the election of a leader that is too late. So a writer can check
// whether anything from a Sentinel is unread, and wait until it is processed.

// eventConn is a subscribed connection to a Sentinel that can tell whether it has data that its
// reader has not processed.
type eventConn struct {
	net.Conn
	raw          syscall.RawConn
	waitReadable func(fd uintptr) bool // waits for data; stored, like look, so that checking allocates no memory
	peek         func(fd uintptr)
	pending      atomic.Bool // set until the reader returns and finds no data
	burstBytes   int         // bytes read since then; the reader's
}

// maxEventBurst is how many bytes a Sentinel may send before its reader has processed all of them. One
// with a thousand masters sends half of that when all of them fail.
const maxEventBurst = 1 << 20

// errEventFlood: writers would wait for this Sentinel again and again.
var errEventFlood = errors.New("the Sentinel does not stop sending events")

// wrapEventConn wraps a connection in an ear, if the kernel can be asked about it.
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

// asEventConn returns the ear behind a conversation's connection; nil if there is none.
func asEventConn(c net.Conn) *eventConn {
	if tlsConn, ok := c.(*tls.Conn); ok {
		c = tlsConn.NetConn()
	}
	e, _ := c.(*eventConn)
	return e
}

// Read is called again when all earlier data is processed.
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

// hasPending reports whether there is data that is not processed.
func (e *eventConn) hasPending() bool {
	_ = e.raw.Control(e.peek) // fails on a closed connection, which its reader notices
	return e.pending.Load()
}

// isReadable reports whether a read would return at once. RawSyscall: who writes to a master
// asks this 200 times a second, and each time that the scheduler is told of a system call
// its monitor stays awake for a millisecond, which was a twentieth of all CPU.
func isReadable(fd uintptr) bool {
	var b [1]byte
	_, _, errno := syscall.RawSyscall6(syscall.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(&b[0])), 1, unix.MSG_PEEK|unix.MSG_DONTWAIT, 0, 0)
	return errno != syscall.EAGAIN
}

// hasPendingEvents reports whether any Sentinel has sent something that is not yet in a View.
func (g *Group) hasPendingEvents() bool {
	for _, w := range *g.watchers.Load() {
		if e := w.eventConn.Load(); e != nil && e.hasPending() {
			return true
		}
	}
	return false
}

const (
	// catchUpTimeout is how long a writer waits. If twenty processes compete for each core, a
	// thread gets its turn about every 100 ms.
	catchUpTimeout = 250 * time.Millisecond

	// catchUpBackoff is how long writers do not wait after one has waited in vain: neither a
	// tracker that is stuck nor a Sentinel that never stops sending may block a master.
	catchUpBackoff = 20 * catchUpTimeout
)

// CatchUp returns when everything that Sentinels have said so far is in the View. That is
// immediately, except in the moments when they say something. It is for goroutines that are
// about to write to the master or to believe its answers, and may have been suspended.
func (t *Tracker) CatchUp() {
	start := time.Now()
	if !t.isViewStale(start) || start.UnixNano() < t.skipCatchUpUntil.Load() {
		return
	}
	for now := start; t.isViewStale(now); now = time.Now() {
		if now.Sub(start) > catchUpTimeout {
			t.skipCatchUpUntil.Store(now.Add(catchUpBackoff).UnixNano())
			t.catchUpTimeouts.Add(1)
			t.log.Warn().Msg("messages of the Sentinels are processed too late: this process lacks CPU, or they do not stop; the master is still served")
			return
		}
		time.Sleep(catchUpPollInterval)
	}
}

// catchUpPollInterval is short enough not to be noticed, and yields the CPU to the goroutines that
// read.
const catchUpPollInterval = 50 * time.Microsecond

// isViewStale reports whether the View may be older than the available information.
func (t *Tracker) isViewStale(now time.Time) bool {
	s := t.snapshot.Load()
	return t.hasPendingEvents() || s.View.Serving() && now.Sub(s.takenAt) > t.machine.opts.stallThreshold()
}
