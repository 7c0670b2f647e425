package proxy

import (
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/sys"
)

// Other clients get a new upstream when a command expires or is refused. A subscriber would miss
// messages on the way, so it keeps its upstream if that can still be used afterwards.

// keepSubscription recovers a subscriber's commands as if its upstream were lost, but keeps that
// upstream and discards the replies that are due on it. It reports whether it did. The caller must
// then answer all pending commands.
func (l *loop) keepSubscription(s *session) bool {
	u := s.upstream
	if !s.state.Subscribed() || !u.isExclusive() || u.state > upstreamSuspended {
		return false
	}
	if s.pending == nil {
		return true
	}
	if s.state.InMulti() || u.streamMode != streamNone || u.tls.HasUnsent() || s.pending.EndsMidCommand() || s.pending.RetriesChangeState() {
		return false
	}
	due, m := 0, s.backend.master
	for e, cmd := range s.pending.AwaitingReply() {
		switch {
		case e.Kind.Stateful() && e.Kind != command.Internal, e.HasArg(), len(cmd) == 0:
			return false // the state of the connection would be unknown
		case e.Kind == command.Wait, m.route(cmd).Blocks:
			return false // only a close cancels it
		case !e.ChangesNothing(cmd, m.server.Table()) && sys.UnackedBytes(u.fd) > 0:
			return false // only a reset keeps TCP from delivering it much later
		}
		due++
	}
	u.abandonedReplies += due
	l.rebuildPending(s)
	return true
}

// canRetryAll reports whether all pending commands could be sent again on the same upstream, if the
// node refused the first.
func (s *session) canRetryAll() bool {
	for e := range s.pending.All() {
		if e.Kind.Stateful() || e.Has(inflight.Large) {
			return false
		}
	}
	return !s.state.InMulti() && !s.pending.EndsMidCommand()
}
