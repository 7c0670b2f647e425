package proxy

import (
	"slices"
	"time"

	"holdfast/proxy/command"
)

// sparePool keeps unused connections whose state is only their key and a name, so that a session
// that needs its own upstream does not have to wait for a new connection. There is one pool for
// each master and loop. When a View is superseded, its spares are closed.
type sparePool struct {
	upstreams []*upstream // the most recently used last
}

const (
	maxSpares = 128
	// spareIdleTimeout is how long an unused spare is kept.
	spareIdleTimeout = 10 * time.Second
)

// sharedLabel is the label of a shared connection.
var sharedLabel = command.Named("holdfast")

// find returns a spare of the key, preferably with this label.
func (p *sparePool) find(k poolKey, label command.Label) (found *upstream) {
	for _, u := range slices.Backward(p.upstreams) {
		if u.key != k {
			continue
		}
		if u.label.Equal(label) {
			return u
		}
		if found == nil {
			found = u
		}
	}
	return found
}

// takeSpare attaches a session with nothing outstanding to a spare of the key, if there is one.
func (l *placement) takeSpare(s *session, k poolKey) bool {
	if s.backend.view != s.backend.master.tracker.View() || !s.backend.view.Serving() || !s.backend.priority.isOver(l.now) {
		return false
	}
	want := s.state.Label()
	u := s.backend.spares.find(k, want)
	if u == nil || !l.hold.attachTo(s, u) {
		return false
	}
	s.backend.spares.remove(u)
	l.setLabel(s, want)
	return true
}

// setLabel gives the session's upstream the wanted names, before anything that the session sends.
func (l *placement) setLabel(s *session, want command.Label) {
	for _, cmd := range want.From(s.upstream.label) {
		l.enqueueInternal(s, cmd)
	}
	s.upstream.label = want
}

// restoreLabel restores the names of a shared connection behind a client's command that changes
// them. Redis decides whether the client may and whether the name is valid; holdfast then
// remembers the name for when the client has its own connection.
func (l *placement) restoreLabel(s *session, cmd []byte) {
	if restoreCmd := sharedLabel.Restore(cmd); restoreCmd != nil {
		l.enqueueInternal(s, restoreCmd)
	}
}

// restoreLabels is relabel for all commands that the session brings with it.
func (l *placement) restoreLabels(s *session) {
	var restore [][]byte
	at := s.pending.headOff
	for _, e := range s.pending.entries[s.pending.head:] {
		cmd := s.pending.log[at : at+int(e.size)]
		at += len(cmd)
		if e.kind != command.Client && e.kind != command.Hello {
			continue
		}
		if restoreCmd := sharedLabel.Restore(cmd); restoreCmd != nil {
			restore = append(restore, restoreCmd)
		}
	}
	for _, cmd := range restore {
		l.enqueueInternal(s, cmd)
	}
}

// enqueueInternal queues a command of holdfast's own. The client does not get the answer.
func (l *placement) enqueueInternal(s *session, cmd []byte) {
	if s.pending == nil {
		s.pending = l.buffers.getPending()
	}
	s.pending.push(pendingEntry{kind: command.Internal}, cmd)
}

// releaseAsSpare keeps an upstream that a session no longer needs.
func (l *placement) releaseAsSpare(u *upstream, s *session) {
	u.session, u.key, u.label = nil, sessionKey(s), s.state.Label()
	l.proxy.fds.lastReturnedAt.Store(l.now.UnixNano())
	l.putSpare(u)
}

// putSpare adds an upstream to the spares, or closes it if there are enough or its View is
// over.
func (l *placement) putSpare(u *upstream) {
	u.endLease()
	p := &u.backend.spares
	if len(p.upstreams) >= maxSpares || u.backend.view != u.view || !u.view.Serving() {
		l.upstreams.closeUpstream(u)
		return
	}
	u.idleSince, u.stateVersion = l.now, 0
	p.upstreams = append(p.upstreams, u)
	l.scheduleTick(spareIdleTimeout)
}

// onSpareEvent handles an event of a spare. Only the end of the connection, or an unexpected
// message, can cause one, so the spare is closed.
func (l *placement) onSpareEvent(u *upstream, ev uint32) {
	switch {
	case ev&evRead == 0:
	case u == u.backend.authProbe.upstream:
		l.hold.readAuthProbeReply(u)
	default:
		u.backend.spares.remove(u)
		l.upstreams.closeUpstream(u)
	}
}

func (p *sparePool) remove(u *upstream) {
	p.upstreams = slices.DeleteFunc(p.upstreams, func(other *upstream) bool { return other == u })
}

// pruneSpares closes spares that were not used for a while; all of them if their View is over.
func (l *placement) pruneSpares(backend *backend, all bool) {
	kept := backend.spares.upstreams[:0]
	for _, u := range backend.spares.upstreams {
		if all || l.now.Sub(u.idleSince) >= spareIdleTimeout && !l.mustKeepSpare(u) {
			l.upstreams.closeUpstream(u)
			continue
		}
		kept = append(kept, u)
	}
	clear(backend.spares.upstreams[len(kept):])
	if backend.spares.upstreams = kept; len(kept) > 0 {
		l.scheduleTick(spareIdleTimeout)
	}
}
