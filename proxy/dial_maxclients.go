package proxy

import (
	"time"

	"holdfast/proxy/command"
)

// If exclusive upstreams use up a node's maxclients, the node refuses shared upstreams too. The
// first shared upstream of a pool is more valuable than any exclusive one, so holdfast frees a slot
// for it.

// slotReservationTime is how long a freed slot is reserved for a shared upstream.
const slotReservationTime = time.Second

// onNodeFull handles connect.ErrNodeFull. A session that needs an exclusive upstream retries later. For a
// shared upstream, a slot is freed.
func (l *loop) onNodeFull(req dialRequest) {
	if s := req.session; s != nil {
		if s.pin.forDepth && !s.pending.Contains(command.Exec) {
			s.tryUnpin()
		}
		s.wait.retry.delay(l.now, maxBackoff)
		return
	}
	backend := req.backend
	backend.dials.delay(l.now, minBackoff)
	backend.master.slotReservedUntil.Store(int64(l.now.Add(slotReservationTime)))
	if !l.freeNodeSlot(backend) {
		for _, other := range l.proxy.loops {
			other.post(func(l *loop) { l.freeNodeSlot(l.backends[backend.master.index]) })
		}
	}
}

// freeNodeSlot frees a connection slot on the node and reports whether it could. In order of
// preference, it closes the spares, the upstream of an idle client, which can get a new one later,
// or the upstream of a blocked client. Next it closes a client that receives pushes, which would
// otherwise miss messages without noticing, and as a last resort one in the middle of a large reply.
func (l *loop) freeNodeSlot(backend *backend) bool {
	if len(backend.spares) > 0 {
		l.pruneSpares(backend, true)
		return true
	}
	var victim *session
	cost := func(s *session) int {
		switch {
		case s.midReply():
			return 3
		case s.state.ReceivesPushes():
			return 2
		case s.pending != nil:
			return 1
		}
		return 0
	}
	for s := range l.sessionsOf(backend) {
		if s.listener.shared && s.upstream.isExclusive() && (victim == nil || cost(s) <= cost(victim)) {
			victim = s // ties go to the highest descriptor, which is usually the newest client
		}
	}
	switch {
	case victim == nil:
		return false
	case victim.state.ReceivesPushes() && !victim.midReply():
		l.closeAfterFlush(victim, closeMaxClients)
	case l.expectsReply(victim):
		if victim.upstream.usable() {
			victim.upstream.setState(upstreamDraining) // it is closed after the replies
			l.wake(victim)
		}
	default:
		l.leaveUpstream(victim)
	}
	return true
}

// expectsReply reports whether the session will probably get a reply soon. Without its upstream, a
// write would get -UNCERTAIN instead.
func (l *loop) expectsReply(s *session) bool {
	if !s.pending.CurrentFullySent() || s.midReply() {
		return false
	}
	for e := range s.pending.All() {
		if e.Kind == command.Subscribe { // once that is confirmed, the client would miss messages
			return false
		}
	}
	limit := l.proxy.nodeTimeout
	if s.pending.Current().Kind == command.Wait || s.backend.master.route(s.pending.CurrentCommand()).Blocks {
		limit = blockedThreshold
	}
	return l.now.Sub(s.lastSend.at) < limit
}

// hasReservedSlot reports whether a freed slot is currently reserved for a shared upstream.
func (m *master) hasReservedSlot(now instant) bool {
	return int64(now) < m.slotReservedUntil.Load()
}
