package proxy

import (
	"holdfast/proxy/internal/inflight"
)

// A cache that waits occupies the workers of its application. So in an outage that outlasts
// fail_fast_after, a listener holds nothing: accepted commands fail, and input is refused as it is
// parsed, unless a replica can answer it. fail_fast_watch.go decides when.

// failsFast reports whether the session's listener is failing fast.
func (l *loop) failsFast(s *session) bool {
	return s.listener.cfg.FailFastAfter != 0 && l.failingFast[s.listener.index]
}

// failAccepted fails the commands that a session has accepted. It reports whether it must be called
// again, because their replies may have arrived, or are still arriving.
func (l *loop) failAccepted(s *session) (again bool) {
	switch u := s.upstream; {
	case s.phase == phaseClosed || s.closure.closing:
	case u != nil && u.throttled, s.midReply() && (u.readPending || l.now.Sub(u.lastReadAt) < silenceThreshold):
		return true
	case s.listener.tunnel:
		if s.pending != nil || s.in.hasMore() || u != nil && s.lastSend.at >= u.lastReadAt && s.lastSend.at != 0 {
			l.closeAfterFlush(s, closeTunnelLost)
		}
	case s.pending == nil:
	case !s.pending.HasOnlyInternal() || s.in.hasMore():
		l.rejectWaiting(s, inflight.ReplyFailFast)
	}
	return false
}

// refusesInput reports whether the session's next command can be refused now.
func (l *loop) refusesInput(s *session) bool {
	return l.failsFast(s) && s.in.hasMore() && !s.has(outAtMaster|outHalfReply) && !s.in.stalled && !s.listener.tunnel &&
		len(s.out.buf) <= l.proxy.maxClientOutput() && !s.isQuiescing(l.now)
}

// abortsNext reports whether the session's next command is refused, and begins an abort if the listener
// is failing fast.
func (l *loop) abortsNext(s *session) bool {
	if l.failsFast(s) && !s.in.abort.active() {
		s.in.abort.reply = inflight.ReplyFailFast
	}
	return s.in.abort.active()
}
