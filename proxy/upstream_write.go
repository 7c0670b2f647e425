package proxy

import (
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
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
	if readClock().Sub(backend.caughtUpAt) > maxViewAge {
		backend.master.tracker.CatchUp()
		backend.caughtUpAt = readClock()
	}
	return backend.master.tracker.View()
}

// submit writes to an upstream that is not write-blocked, and returns how many bytes of b were
// consumed; with TLS, at most one record. Nothing else writes to a node, so this is where the View
// is checked: no client command reaches a master under a superseded View. Replicas only get reads,
// and ack requests and offset queries must still cover the writes from before a fence. ok is false if nothing more can
// be written.
func (l *loop) submit(u *upstream, b []byte) (n int, ok bool) {
	if u.role != roleReplica && u.role != roleControl && u.backend.freshView() != u.view {
		u.setState(upstreamSuspended) // onView will follow
		return 0, false
	}
	if u.isShared() || u.isExclusive() {
		u.backend.master.recordUse(u.view)
	}
	var errno syscall.Errno
	if u.tls != nil {
		n, u.writeBlocked, errno = u.tls.WriteRecord(u.fd, b, &l.tlsBuf)
	} else {
		n, errno = sys.Write(u.fd, b)
		u.writeBlocked = n < len(b)
	}
	if errno != 0 && errno != syscall.EAGAIN {
		u.writeErr, u.writeBlocked, u.nodeClosed = errno, true, true
		l.scheduleUpstreamRead(u) // what the node has already sent may explain the error
		return 0, false
	}
	return n, true
}

// flush writes a session's unsent commands, or queues them if its upstream is shared.
func (l *loop) flush(s *session) {
	u, p := s.upstream, s.pending
	if u == nil || p == nil || !u.usable() || s.phase == phaseRetryWait || p.HasRetries() {
		return
	}
	if u.isShared() {
		l.enqueueWriter(s, u)
		return
	}
	if !p.CurrentFullySent() {
		u.lastProgressAt = l.now
	}
	for !u.writeBlocked && (len(p.Unsent()) > 0 || u.tls.HasUnsent()) {
		n, ok := l.submit(u, p.Unsent())
		if !ok {
			return
		}
		p.MarkSent(n)
		l.onSentToMaster(s)
		l.watch(u)
	}
	s.applyLastEntries()
	l.limitLog(s)
	s.propagateEOF()
}

// closeWrite closes the write side, which makes the node cancel any blocking command.
func (u *upstream) closeWrite() {
	u.writeShutdown = true
	if u.tls != nil && !u.tls.HasUnsent() {
		u.tls.SendCloseNotify(u.fd)
	}
	sys.ShutdownWrite(u.fd)
}

// limitLog drops the sent bytes of a large command, and those of other commands once they exceed
// limits.replay_bytes. It records what replyNeedsAck must know about them.
func (l *loop) limitLog(s *session) {
	switch {
	case s.listener.tunnel && len(s.pending.Unsent()) == 0: // it expects no replies
		l.releasePending(s)
	case s.pending.Empty():
	case s.pending.Last().Has(inflight.Large):
		s.pending.DropStreamedBytes()
	case len(s.pending.Bytes()) <= l.proxy.replayBytes:
	case s.listener.cfg.Acknowledge == config.AckMaster:
		l.dropSentBytes(s, nil)
	default:
		l.dropSentBytes(s, s.backend.master.server.Table())
	}
}

func (l *loop) dropSentBytes(s *session, classify *command.Table) {
	if l.keys != nil {
		l.sampleDropped(s)
	}
	s.copyPendingScripts()
	s.pending.DropSentBytes(classify)
}

// scheduleFlush schedules a shared or replica upstream to be flushed at the end of the round.
// Everything queued by then is written together, so that the node receives batches.
func (l *loop) scheduleFlush(u *upstream) {
	if !u.flushScheduled {
		u.flushScheduled = true
		l.flushQueue = append(l.flushQueue, u)
	}
}

// flushQueued flushes the upstreams scheduled in this round.
func (l *loop) flushQueued() {
	for len(l.flushQueue) > 0 {
		u := l.flushQueue[len(l.flushQueue)-1]
		l.flushQueue = l.flushQueue[:len(l.flushQueue)-1]
		u.flushScheduled = false
		if u.role == roleReplica && l.ownsUpstream(u) {
			l.flushReplica(u.replica)
		} else {
			l.flushOrRetire(u)
		}
	}
}
