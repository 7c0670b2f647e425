package proxy

import (
	"net/netip"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/rdb"
	"holdfast/proxy/internal/snapshot"
	"holdfast/proxy/internal/tlsio"
)

// session is a client connection and its state. Only its loop accesses it. An idle session needs no
// memory beyond this struct, so state that few clients need belongs in extraState.
type session struct {
	listener *listener
	backend  *backend
	id       uint64 // the client's CLIENT ID
	fd       int
	tls      *tlsio.Conn // nil without TLS

	state    *command.State  // connection state set by commands; nil if there is none yet
	pending  *inflight.Queue // accepted, unanswered commands; nil if there are none
	upstream *upstream
	batch    *readBatch // reads in flight to a replica, or nil

	phase   phase
	pin     pinState   // why it has an exclusive upstream
	auth    authState  // whether it may send commands
	closure closeState // closing, draining and handover

	timedCommand command.ID // the name that the stopwatch's sample counts for, or notChosen; it would not fit there

	in         clientInput   // input that is not accepted yet
	out        clientOutput  // replies to the client
	lastSend   sendState     // what was last written to a node
	wait       waitState     // waiting for an upstream
	membership membership    // membership of a shared upstream
	readPos    *readPosition // nil unless its listener reads from replicas
	stats      sessionStats  // statistics for the status page
	stopwatch  stopwatch     // measures the latency of one command

	meter *meter      // nil while it is idle; see ensureMeter
	extra *extraState // nil until needed; see extras
}

// sendState records when and where a client's commands were last written.
type sendState struct {
	at                instant   // time of the last write to a node; for a write-closed client, also of the last reply
	writeUpstream     *upstream // upstream of the last write command, or nil; it may since have been closed or given to another session
	multipleUpstreams bool      // earlier write commands went to the same server process over another connection
}

// waitState describes what a session waits for. Only session_advance.go and hold.go set the first
// group of fields, which are derived from the rest of the session.
type waitState struct {
	until     instant    // its deadline; zero if it has none
	since     instant    // when the current hold began; zero if no command is held
	heldBytes int        // its share of loop.heldBytes
	reason    waitReason // as of the last advance
	woken     bool       // in loop.ready
	timed     bool       // in loop.timed

	needs   replicaNeeds // why its next command waits for replicas, or 0
	dialSeq uint32       // sequence number of its current dial request
	retry   backoff      // after refusals and lost connections; other sessions are not delayed, because the cause may be this client
	pool    *sharedPool  // the shared pool that lists it as a waiter
}

// membership is a session's state as a member of a shared upstream.
type membership struct {
	targetKey *poolKey // the key that a SELECT or HELLO in flight will produce, or nil
	index     int      // index in sharedState.members
	writerSeq uint32   // sequence number of its valid entry in sharedState.writers
	queued    bool     // it has a valid entry in sharedState.writers
	lane      lane     // the lane of its pending commands

	expectDeep uint8 // how many more pipelines are treated as deep from their first command
}

// pinState records why a session has, or is about to get, an exclusive upstream.
type pinState struct {
	reason          command.Pin
	permanent       bool        // it never returns to a shared upstream
	unknownState    bool        // a command has given its upstream state that cannot be replayed
	remaining       uint8       // how many more commands need an exclusive upstream
	remainingReason command.Pin // the reason for remaining
	forDepth        bool        // the only reason is a deep pipeline
}

// authState records whether a client may send commands.
type authState struct {
	access         accessState // whether the node accepts it without a login
	authenticated  bool        // it has sent the listener's password
	passwordExempt bool        // it only counts as authenticated because it connected before the listener had a password
	needsRoleCheck bool        // the node's role must be checked before anything else is sent
}

// closeState tracks the closing of a session.
type closeState struct {
	closing bool // close once the output is flushed
	reason  closeReason
	drain   drainState
}

// extraState is the part of a session that few clients need.
type extraState struct {
	relayedBy   *snapshot.Endpoints // nil if fd is the client's own socket
	proxiedPeer *netip.AddrPort     // the client's address from a PROXY header; nil without one
	protocolErr error               // closes the session once all pending commands are answered

	lookup     *clientLookup // resolves the client ids in the last command that had any, or nil
	redirectID uint64        // the client that receives its invalidations (CLIENT TRACKING REDIRECT)

	subscribedOn *snapshot.Master // the master that a subscriber without an upstream has lost, or nil
	gap          *subscriptionGap // set while a subscriber has no upstream

	holdClock *holdClock // nil unless an unanswered command has been held
	deepBytes int        // its share of loop.deepBytes

	scripts     *scriptCopies    // the scripts of pending commands whose bytes are not retained, or nil
	lastEntries *lastEntryLookup // the ids for the $ of an XREAD in flight, until they are applied; or nil
	backup      *rdb.Transfer    // set once the client has asked for only a snapshot; see handleReplication

	library            string  // the start of a library name that the node has refused; see recordRefusedLibrary
	replicaWaitEndedAt instant // when a command last stopped waiting for replicas; see endReplicaWait
	deferralEndedAt    instant // when a write last stopped waiting for a silent master; see releaseExpiredWrite

	movingSentAt     instant // when the client was told to reconnect; see mayBeReconnecting
	quiesceStartedAt instant // when the session started quiescing for a handover; see isQuiescing
	handoverRefused  bool    // the new process has refused the session
	shadowVersion    uint32  // the state version sent to another holdfast node for its shadow subscriber; see Subscribers
	catchUpSent      bool    // the PING of ensureCaughtUp was sent since the last shadow snapshot
}

// extras returns a copy of the session's extraState. To change it, use editExtras.
func (s *session) extras() extraState {
	if s.extra == nil {
		return extraState{}
	}
	return *s.extra
}

func (s *session) editExtras() *extraState {
	if s.extra == nil {
		s.extra = &extraState{}
	}
	return s.extra
}

// phase is the state of a session with respect to its upstream:
//
//	     has a command          dial requested         connected
//	idle --------------> waiting -------------> dialing --------> attached <---> retryWait
//	 ^                      ^                      |                 |       refused; resent
//	 |                      +----------------------+                 |       after a delay
//	 |                 dial failed, or View superseded               |
//	 +---------------------------------------------------------------+
//	              left its upstream with nothing to send
//
// A session that uses a shared pool is attached immediately if an upstream is available. A session
// can be closed in any phase.
type phase uint8

const (
	phaseIdle    phase = iota // has no upstream and needs none
	phaseWaiting              // needs an upstream, but the View is not serving or dials are backing off
	phaseDialing              // its dial is queued or in progress
	phaseAttached
	phaseRetryWait // attached; refused commands are resent after wait.retry
	phaseClosed
)

// setPhase changes the phase and wakes the session. A closed session stays closed.
func (l *loop) setPhase(s *session, p phase) {
	if s.phase == phaseClosed || s.phase == p {
		return
	}
	if s.pin.reason == command.PinMode {
		l.proxy.fds.countAttached(s.phase, p)
	}
	s.phase = p
	if p != phaseClosed {
		l.wake(s)
	}
}

// openSession creates the session for a newly accepted client.
func (l *loop) openSession(conn acceptedConn, lis *listener) {
	s := &session{listener: lis, id: conn.id, fd: conn.fd, tls: conn.tls, in: clientInput{buf: conn.earlyData}, backend: l.backends[lis.master.index], stats: sessionStats{connectedAt: time.Now().UnixNano()}}
	if conn.proxiedPeer != nil {
		s.editExtras().proxiedPeer = conn.proxiedPeer
	}
	if !lis.shared {
		s.pin.reason = command.PinMode
	}
	if lis.readsReplicas {
		s.readPos = l.newReadPosition(s.backend)
	}
	s.setAuthenticated(lis.cfg.Password == "")
	if _, err := l.registerFD(conn.fd, s, nil); err != nil {
		l.closeAndUnregisterFD(conn.fd)
		l.proxy.clients.Add(-1)
		return
	}
	l.numSessions++
	s.countConnection(conn.host)
	lis.clients.Add(1)
	if l.draining {
		l.closeSession(s, closeDrained)
		return
	}
	switch {
	case l.closeIfNoReplica(s):
		return
	case lis.tunnel:
		l.requestUpstream(s)
	case s.auth.authenticated && s.backend.view.Serving() && len(s.backend.sharedPools) > 0:
		l.ensureAuthProbed(s) // check access as of now, even if the first command comes later
	}
	if conn.tls != nil {
		s.countBytesIn(len(s.in.buf))
		s.in.mayHaveMore = conn.tls.Ended()
		l.wake(s)
	}
}

// closeSession closes a session immediately. Its pending commands are counted as cut.
func (l *loop) closeSession(s *session, reason closeReason) {
	if s.phase == phaseClosed {
		return
	}
	if l.proxy.beforeClose != nil {
		l.proxy.beforeClose(s, reason)
	}
	s.backend.counters.addClosed(reason)
	s.setPin(command.PinNone)
	l.detach(s)
	l.dropPending(s)
	if s.tls != nil && len(s.out.buf) == 0 {
		s.tls.SendCloseNotify(s.fd)
	}
	l.unregisterSession(s)
	l.closeAndUnregisterFD(s.fd)
}

// unregisterSession removes a session from the loop's lists and counters. The caller is responsible
// for its descriptor.
func (l *loop) unregisterSession(s *session) {
	l.cancelHold(s)
	l.dropBacklog(s)
	l.abandonBatch(s)
	l.setPhase(s, phaseClosed)
	l.meters.onClose(s)
	l.releasePending(s)
	l.outputBytes -= s.out.size()
	l.retainedBytes, s.in.retainedBytes = l.retainedBytes-s.in.retainedBytes, 0
	s.in.buf, s.out.buf, s.tls = l.buffers.put(s.in.buf), l.buffers.put(s.out.buf), nil
	l.numSessions--
	s.listener.clients.Add(-1)
	l.proxy.clients.Add(-1)
	l.proxy.relayedClients.add(s, -1)
}

// closeAfterFlush closes the session once its buffered output has been written. None of its
// remaining commands is executed or answered.
func (l *loop) closeAfterFlush(s *session, reason closeReason) {
	if s.closure.closing || s.phase == phaseClosed {
		return
	}
	if reason == closeNone && s.out.writeClosed {
		reason = closeClientGone
	}
	l.detach(s)
	l.dropPending(s)
	s.closure.closing, s.closure.reason = true, reason
	l.wake(s)
	l.closeIfFlushed(s)
}

// closeIfFlushed completes closeAfterFlush.
func (l *loop) closeIfFlushed(s *session) {
	if !s.closure.closing || s.has(bufferedOutput) && !s.out.writeClosed {
		return
	}
	if !s.halfClosed() {
		l.discardInput(s) // closing a socket with unread data resets it and drops unsent output
	}
	l.closeSession(s, s.closure.reason)
}

// ensurePending returns the session's pending queue, which the caller must not leave empty.
func (l *loop) ensurePending(s *session) *inflight.Queue {
	switch {
	case s.pending != nil:
	case s.pin.forDepth:
		s.pending = largeQueues.Get().(*inflight.Queue)
	default:
		s.pending = popOrNew(&l.buffers.pending)
	}
	return s.pending
}

// releasePending returns the session's pending queue to the buffer pool.
func (l *loop) releasePending(s *session) {
	switch p := s.pending; {
	case p == nil:
		return
	case s.pin.forDepth:
		p.Reset()
		largeQueues.Put(p)
	default:
		l.buffers.putPending(p)
	}
	s.pending = nil
	s.dropScriptCopies()
	l.updateDeepBytes(s)
}
