package proxy

import (
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
)

// session is one client. Only its loop touches it. An idle session takes no memory beyond this
// struct.
type session struct {
	listener  *listener
	backend   *backend
	id        uint64 // the client's CLIENT ID
	fd        int
	tls       *tlsConn   // nil: no TLS
	relayedBy *relayInfo // nil: fd is the client's own socket

	phase    phase
	state    *command.State // what commands have made of its connection; nil: nothing yet
	pending  *pendingQueue  // accepted and not yet answered; nil: nothing
	upstream *upstream

	in         clientInput  // what the client has sent
	out        clientOutput // replies to the client
	lastSend   sendState    // its last writes to a node
	wait       waitState    // its wait for an upstream
	membership membership   // its place on a shared upstream
	pin        pinState     // why it has its own upstream
	auth       authState    // whether it may send commands
	clientRefs clientRefs   // other clients that it has named by id
	readPos    readPosition // how far it has seen the master's data
	closure    closeState   // how it ends
	stats      sessionStats // figures for the status
	stopwatch  stopwatch    // times one of its commands

	traffic *trafficCounters // what its listener counts
}

// sendState is what was last written to a node for a client, and where.
type sendState struct {
	at                time.Time // when anything was last written for it; for a deaf client, also when it was last answered
	writeUpstream     *upstream // the upstream of its last write command; nil: it has not written. That upstream may be closed or belong to another session now
	multipleUpstreams bool      // earlier write commands went to the same process over another connection
}

// waitState describes a session's wait for an upstream.
type waitState struct {
	since     time.Time   // when its oldest waiting command began to wait; zero: none waits
	notBefore time.Time   // no new attempt before this time
	dialSeq   uint32      // number of its current order for an upstream
	attempts  int         // upstreams in a row on which it got only refusals
	pool      *sharedPool // the trunk in whose waiting list it stands
	heldBytes int         // bytes it contributes to holding.heldBytes
}

// membership is a session's place on a shared upstream.
type membership struct {
	lane      lane     // the lane in which its outstanding commands travel
	targetKey *poolKey // the key that a SELECT or HELLO in flight leads to; nil: none is
	index     int      // index in sharing.members
	writerSeq uint32   // number of its valid entry in sharing.writers
	queued    bool     // it has such an entry
	parked    bool     // it is in sharing.parked
}

// pinState is why a session has its own upstream, or is to get one.
type pinState struct {
	reason          command.Pin
	permanent       bool        // it never returns to a shared upstream
	unknownState    bool        // because a command has done something to its upstream that no other can be given
	remaining       uint8       // how many more commands need an own upstream
	remainingReason command.Pin // and why
}

// authState is whether a client may send commands.
type authState struct {
	access         accessState // whether the node admits it without a login
	authenticated  bool        // it has presented the listener's password
	passwordExempt bool        // it only counts as authed, because it was connected before the listener had a password
	needsRoleCheck bool        // the node must state its role before anything else is sent
}

// clientRefs holds the ids of other clients that a client has used.
type clientRefs struct {
	lookup     *clientLookup // the search for the clients named by its last such command; nil: none
	redirectID uint64        // the client that receives its invalidations (CLIENT TRACKING REDIRECT)
}

// closeState is how a session ends, or continues in another process.
type closeState struct {
	protocolErr      error // a protocol error: it ends the session once everything is answered
	closing          bool  // the session closes once out is written
	reason           closeReason
	drain            drainState
	movingSentAt     time.Time // when the client was told to reconnect, see leaves
	quiesceStartedAt time.Time // when the session was called to move to a successor, see summoned
	handoverRefused  bool      // the successor does not accept it
	shadowVersion    uint32    // the version of its state that was told to another node, see Subscribers
	catchUpSent      bool      // the master was asked for what came before that node subscribed, see ensureCaughtUp
}

// phase is where a session stands with its upstream:
//
//	     something to send        its turn             it is ready
//	idle ----------------> waiting -------> preparing -------------> attached <---> paused
//	 ^                        ^                 |                      |      refused; sent
//	 |                        +-----------------+                      |      again later
//	 |                       failed, or View over                      |
//	 +-----------------------------------------------------------------+
//	            its upstream is left, and there is nothing to send
//
// A session that shares upstreams is attached at once if one has room. It may be closed from
// any phase.
type phase uint8

const (
	phaseIdle    phase = iota // has no upstream and needs none
	phaseWaiting              // needs one: the View does not serve, or the gate is shut
	phaseDialing              // one is being prepared for it, or its order is queued
	phaseAttached
	phaseRetryWait // attached; what was refused is sent again at notBefore
	phaseClosed
)

// setPhase changes the phase. A closed session stays closed.
func (s *session) setPhase(p phase) {
	if s.phase != phaseClosed {
		if s.pin.reason == command.PinMode {
			s.listener.proxy.fds.countAttached(s.phase, p)
		}
		s.phase = p
	}
}

// openSession begins a session with a client that has just connected.
func (l *loop) openSession(conn acceptedConn, lis *listener) {
	s := &session{listener: lis, id: conn.id, fd: conn.fd, tls: conn.tls, in: clientInput{buf: conn.earlyData}, backend: l.backends[lis.master.index], traffic: l.traffic[lis.index], stats: sessionStats{connectedAt: l.now.UnixNano()}}
	if !lis.shared {
		s.pin.reason = command.PinMode
	}
	if lis.cfg.Consistency == config.BySession {
		s.readPos.replPosition = unknownPosition // other clients may have told it what they wrote
	}
	s.setAuthenticated(lis.cfg.Password == "")
	if _, err := l.registerFD(conn.fd, s, nil); err != nil {
		l.closeAndUnregisterFD(conn.fd)
		l.proxy.clients.Add(-1)
		return
	}
	l.numSessions++
	s.traffic.Connections++
	lis.clients.Add(1)
	if l.draining {
		l.closeSession(s, closeDrained)
		return
	}
	switch {
	case lis.tunnel:
		l.hold.requestUpstream(s)
	case s.auth.authenticated && s.backend.view.Serving() && len(s.backend.sharedPools) > 0:
		l.hold.ensureAuthProbed(s) // admitted as of now, even if it sends its first command later
	}
	if conn.tls != nil {
		l.ensureTLSBuffer()
		s.countBytesIn(len(s.in.buf))
		if s.in.mayHaveMore = conn.tls.readState != tlsOpen; s.in.mayHaveMore || len(s.in.buf) > 0 {
			l.scheduleRead(s)
		}
	}
}

// closeSession ends a session at once. Commands that it had accepted and not answered count as cut.
func (l *loop) closeSession(s *session, reason closeReason) {
	if s.phase == phaseClosed {
		return
	}
	s.backend.counters.addClosed(reason)
	s.setPin(command.PinNone)
	l.replies.detach(s)
	l.replies.dropPending(s)
	if s.tls != nil && len(s.out.buf) == 0 {
		s.tls.sendCloseNotify(s.fd)
	}
	l.unregisterSession(s)
	l.closeAndUnregisterFD(s.fd)
}

// unregisterSession removes a session from all books. Its descriptor belongs to the caller.
func (l *loop) unregisterSession(s *session) {
	l.hold.cancelWaiting(s)
	l.hold.dropBacklog(s)
	l.replicas.abandonBatch(s)
	s.setPhase(phaseClosed)
	l.releasePending(s)
	l.outputBytes -= s.out.size()
	l.retainedBytes, s.in.retainedBytes = l.retainedBytes-s.in.retainedBytes, 0
	s.in.buf, s.out.buf, s.tls = l.buffers.put(s.in.buf), l.buffers.put(s.out.buf), nil
	l.numSessions--
	s.listener.clients.Add(-1)
	l.proxy.clients.Add(-1)
	l.proxy.relayedClients.add(s, -1)
}

// closeAfterFlush closes the session once everything it is owed is written.
func (l *loop) closeAfterFlush(s *session, reason closeReason) {
	if s.closure.closing {
		return
	}
	if reason == closeNone && s.out.writeClosed {
		reason = closeClientGone
	}
	l.replies.detach(s) // no reply may follow the last one
	s.closure.closing, s.closure.reason = true, reason
	if len(s.out.buf) == 0 && s.out.unconfirmed == nil {
		l.closeSession(s, reason)
	}
}

// releasePending keeps the log of a session with nothing outstanding for reuse.
func (l *loop) releasePending(s *session) {
	if s.pending != nil {
		l.buffers.putPending(s.pending)
		s.pending = nil
	}
}
