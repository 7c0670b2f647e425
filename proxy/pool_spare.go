package proxy

import (
	"slices"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/inflight"
)

// sparePool keeps idle connections whose only state is their key and label (client name and
// library), so that a session that needs an exclusive upstream does not have to wait for a dial.
// There is one per master and loop. When a View is superseded, its spares are closed.
type sparePool []*upstream // least recently used first

const (
	maxSpares = 128
	// spareIdleTimeout is how long an unused spare is kept.
	spareIdleTimeout = 10 * time.Second
)

// sharedLabel is the label of every shared connection: the client name "holdfast".
var sharedLabel = command.NameLabel("holdfast")

// find returns a spare with key k, preferably one with the given label.
func (p *sparePool) find(k poolKey, label command.Label) (found *upstream) {
	for _, u := range slices.Backward(*p) {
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

// takeSpare attaches a session that has sent no pending command to a spare with key k, and reports whether
// it did.
func (l *loop) takeSpare(s *session, k poolKey) bool {
	if s.backend.view != s.backend.master.tracker.View() || !s.backend.view.Serving() || !s.backend.priority.isOver(l.now) {
		return false
	}
	want := s.state.Label()
	u := s.backend.spares.find(k, want)
	if u == nil || !l.attachTo(s, u) {
		return false
	}
	s.backend.spares.remove(u)
	l.setLabel(s, want, k)
	return true
}

// setLabel queues the commands that give the session's upstream the wanted label, ahead of anything
// the session sends. k is the upstream's key.
func (l *loop) setLabel(s *session, want command.Label, k poolKey) {
	for _, cmd := range want.From(s.upstream.label) {
		l.enqueueLabel(s, cmd, k)
	}
	s.upstream.label = want
}

// enqueueLabel queues one command of a label. The client's user may lack the right to CLIENT SETNAME.
func (l *loop) enqueueLabel(s *session, cmd []byte, k poolKey) {
	if s.upstream.hasHello {
		cmd = connect.NameWithHello(cmd, k.proto == 3)
	}
	l.enqueueInternal(s, cmd)
}

// restoreLabel resets the label of a shared connection right after a client command that changes
// it. The command is still sent so that Redis checks the permission and validates the name.
// holdfast remembers the name for when the client gets an exclusive upstream.
func (l *loop) restoreLabel(s *session, cmd []byte) {
	if restoreCmd := sharedLabel.Restore(cmd); restoreCmd != nil {
		l.enqueueLabel(s, restoreCmd, s.upstream.shared.pool.key)
	}
}

// restoreLabels is like restoreLabel for all the commands that the session already has
// pending.
func (l *loop) restoreLabels(s *session) {
	var restore [][]byte
	for e, cmd := range s.pending.All() {
		if e.Kind != command.Client && e.Kind != command.Hello {
			continue
		}
		if restoreCmd := sharedLabel.Restore(cmd); restoreCmd != nil {
			restore = append(restore, restoreCmd)
		}
	}
	for _, cmd := range restore {
		l.enqueueLabel(s, cmd, s.upstream.shared.pool.key)
	}
}

// enqueueInternal queues an internal command, whose reply the client does not see.
func (l *loop) enqueueInternal(s *session, cmd []byte) {
	l.ensurePending(s).Push(inflight.Entry{Kind: command.Internal}, cmd)
}

// releaseAsSpare turns an upstream that a session no longer needs into a spare.
func (l *loop) releaseAsSpare(u *upstream, s *session) {
	u.key, u.label = sessionKey(s), s.state.Label()
	l.proxy.fds.lastReturnedAt.Store(int64(l.now))
	l.putSpare(u)
}

// putSpare adds an upstream to the spares, or closes it if it is tainted, the pool is full or its
// View has been superseded.
func (l *loop) putSpare(u *upstream) {
	u.endLease()
	u.role, u.session = roleSpare, nil
	if u.tainted || len(u.backend.spares) >= maxSpares || u.backend.view != u.view || !u.view.Serving() {
		l.closeUpstream(u)
		return
	}
	u.idleSince, u.stateVersion = l.now, 0
	u.backend.spares = append(u.backend.spares, u)
}

func (p *sparePool) remove(u *upstream) {
	*p = slices.DeleteFunc(*p, func(other *upstream) bool { return other == u })
}

// pruneSpares closes spares that have been idle for spareIdleTimeout, or every spare if all is set.
func (l *loop) pruneSpares(backend *backend, all bool) {
	backend.spares = slices.DeleteFunc(backend.spares, func(u *upstream) bool {
		expired := all || l.now.Sub(u.idleSince) >= spareIdleTimeout && !l.mustKeepSpare(u)
		if expired {
			l.closeUpstream(u)
		}
		return expired
	})
}
