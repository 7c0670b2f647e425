package proxy

import (
	"errors"
	"fmt"
	"time"

	"holdfast/node"
)

// A node that has reached its maxclients refuses the shared connections, too, if clients with
// their own connections take all places. The first shared connection of a key is worth more
// than any of those.

// errNodeFull is the refusal of such a node.
var errNodeFull = errors.New("the node has reached its maxclients")

// classifySilentClose interprets that a node closed a new connection without a word. With TLS, a full node
// cannot give the reason before the handshake. It is taken for full if it has accepted others
// under this View, and so does speak TLS.
func (p *Proxy) classifySilentClose(req *dialRequest, err error) error {
	if p.nodes.TLS.Enabled && node.IsConnClosed(err) && req.backend.master.serverInfo.hasResponded(req.view) {
		return errNodeProbablyFull
	}
	return err
}

var errNodeProbablyFull = fmt.Errorf("the node closes new connections before the TLS handshake, but keeps others: probably %w", errNodeFull)

// slotReservationTime is how long a freed place is kept for a shared connection.
const slotReservationTime = time.Second

// onNodeFull handles the refusal of a full node: a session that wants its own connection tries
// again later, and for a shared connection a place is freed.
func (l *holdManager) onNodeFull(req dialRequest) {
	l.scheduleScan()
	if req.session != nil {
		req.session.wait.notBefore = l.now.Add(maxBackoff)
		return
	}
	backend := req.backend
	backend.nextDialAt = l.now.Add(minBackoff)
	backend.master.slotReservedUntil.Store(l.now.Add(slotReservationTime).UnixNano())
	if !l.freeNodeSlot(backend) {
		for _, other := range l.proxy.loops {
			other.post(func(l *loop) { l.hold.freeNodeSlot(l.backends[backend.master.index]) })
		}
	}
}

// freeNodeSlot frees one connection: first a spare, then that of a client that can get another
// when it needs one, then that of a client that waits in a blocking command. A client that
// listens is closed, because it would miss messages without noticing.
func (l *holdManager) freeNodeSlot(backend *backend) bool {
	if len(backend.spares.upstreams) > 0 {
		l.placement.pruneSpares(backend, true)
		return true
	}
	var victim *session
	cost := func(s *session) int {
		switch {
		case s.state.ReceivesPushes():
			return 2
		case s.pending != nil:
			return 1
		}
		return 0
	}
	for s := range l.sessionsOf(backend) {
		if s.listener.shared && s.upstream != nil && s.sharedState() == nil && (victim == nil || cost(s) <= cost(victim)) {
			victim = s // among equals the highest descriptor, which is usually the newest client
		}
	}
	switch {
	case victim == nil:
		return false
	case victim.state.ReceivesPushes():
		l.closeSession(victim, closeMaxClients)
	default:
		l.replies.leaveUpstream(victim)
	}
	return true
}

// hasReservedSlot reports whether a freed place is kept for a shared connection.
func (m *master) hasReservedSlot(now time.Time) bool {
	return now.UnixNano() < m.slotReservedUntil.Load()
}
