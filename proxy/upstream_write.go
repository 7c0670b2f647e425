package proxy

import (
	"syscall"
	"time"

	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/sys"
	"holdfast/sentinel"
)

// maxViewAge is how out of date the View may be, relative to what the Sentinels have sent, when
// holdfast writes to a master or trusts its replies. At least 100 ms pass between a leader's
// election and the promotion.
const maxViewAge = 5 * time.Millisecond

// freshView returns the current View, after making sure that the tracker has processed what the
// Sentinels have sent, even if this process was starved of CPU. It reads the clock, because the loop
// may have been descheduled since its round began.
func (backend *backend) freshView() *sentinel.View {
	if time.Since(backend.caughtUpAt) > maxViewAge {
		backend.master.tracker.CatchUp()
		backend.caughtUpAt = time.Now()
	}
	return backend.master.tracker.View()
}

// submit writes to a master and returns how many bytes of b were consumed. Client commands reach a
// master only through submit, so this is where the View is checked: nothing is written under a
// superseded View. ok is false if nothing more can be written.
func (l *loop) submit(u *upstream, b []byte) (n int, ok bool) {
	if u.backend.freshView() != u.view {
		u.setState(upstreamSuspended) // onView will follow
		return 0, false
	}
	n, full, errno := l.writeTo(u, b)
	if errno != 0 && errno != syscall.EAGAIN {
		l.onWriteError(u, errno)
		return 0, false
	}
	u.writeBlocked = full
	return n, true
}

// flush writes a session's unsent commands, or queues them if its upstream is shared.
func (l *loop) flush(s *session) {
	if s.listener.tunnel {
		l.flushTunnel(s)
		return
	}
	u, p := s.upstream, s.pending
	if u == nil || p == nil || !u.usable() || s.phase == phaseRetryWait || p.HasRetries() {
		return
	}
	if u.shared != nil {
		l.enqueueWriter(s, u)
		return
	}
	if u.writeBlocked || len(p.Unsent()) == 0 && !u.tls.HasUnsent() {
		s.propagateEOF()
		return
	}
	for !u.writeBlocked && (len(p.Unsent()) > 0 || u.tls.HasUnsent()) {
		n, ok := l.submit(u, p.Unsent())
		if !ok {
			return
		}
		p.MarkSent(n)
		l.markSent(s)
		l.watch(u)
	}
	if p.Last().Has(inflight.Large) {
		p.DropStreamedBytes()
	} else {
		l.limitLog(s)
	}
	s.propagateEOF()
}

// onWriteError schedules a final read of an upstream that can no longer be written to, after which
// it is closed. What the node has already sent may explain the error.
func (l *loop) onWriteError(u *upstream, errno syscall.Errno) {
	u.writeErr, u.writeBlocked, u.nodeClosed = errno, true, true
	l.scheduleUpstreamRead(u)
}

// closeWrite closes the write side, which makes the node cancel any blocking command.
func (u *upstream) closeWrite() {
	u.writeShutdown = true
	if u.tls != nil && !u.tls.HasUnsent() {
		u.tls.SendCloseNotify(u.fd)
	}
	sys.ShutdownWrite(u.fd)
}
