package proxy

import (
	"bytes"
	"fmt"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/snapshot"
	"holdfast/proxy/internal/sys"
	"holdfast/sentinel"
)

// A session can be serialized. Its snapshot contains the connection state, the unparsed input, the
// pending commands and the unsent output. With the snapshot, the client's socket and the exclusive
// upstream, if there is one, another process can resume the session without the client noticing.

// Client is a detached session that is being transferred to another process or machine.
type Client struct {
	Files []int  // descriptors of the client's socket and of its exclusive upstream, if any
	Form  []byte // the encoded snapshot of the session

	lastServedAt instant
}

// viewOf returns current if it is serving and its master is p, and otherwise a placeholder View for
// p. A matching run id is enough, because another machine may reach the same Redis process at a
// different address. A nil p means the current master.
func viewOf(p *snapshot.Process, current *sentinel.View) *sentinel.View {
	if p == nil {
		return current
	}
	previous := *current
	previous.Seq, previous.Master, previous.RunID = 0, p.Node, p.RunID
	if current.Serving() && (!otherMaster(current, &previous) || p.RunID != "" && p.RunID == current.RunID) {
		return current
	}
	return &previous
}

// cannotHandOver reports whether a session must stay in this process until it closes. This includes
// sessions whose exclusive upstream uses TLS: the TLS state cannot be handed over, and a relay
// might write to the node after its View is superseded.
func (s *session) cannotHandOver() bool {
	if s.listener.tunnel || !s.state.Known() || s.extras().handoverRefused || s.extras().backup != nil || s.in.abort.multi == multiWithCommands {
		return true
	}
	u := s.upstream
	return u.isExclusive() && (u.tls != nil || u.revokedLogin != nil || u.irreplaceable) && !s.isInDeepPipeline()
}

// maxHandoverBacklog is the largest backlog that is handed over with its session. A session with a
// larger one is handed over after its hold ends.
const maxHandoverBacklog = 1 << 20

// isQuiescent reports whether the session can be detached now, because none of its work in progress
// depends on this process. A session whose socket is not read soon becomes quiescent.
func (s *session) isQuiescent() bool {
	switch {
	case s.has(blocksHandover) || s.in.backlog.len() > maxHandoverBacklog:
		return false
	case s.phase == phaseClosed || s.in.eof || s.in.peerClosed || s.out.writeClosed || s.extras().protocolErr != nil:
		return false // it is about to close
	case s.pending.BlocksPipeline() || s.auth.needsRoleCheck || s.out.notificationPending || s.membership.targetKey != nil:
		return false // the next reply changes its state
	case s.extras().lastEntries != nil || s.extras().scripts != nil:
		return false // only this process can use the replies that are due
	case s.phase == phaseRetryWait || s.pending.HasRetries():
		return false
	case s.upstream == nil:
		return s.pending == nil || len(s.pending.Unsent()) == len(s.pending.Bytes())
	case s.upstream.isShared():
		return s.pending == nil
	case s.isInDeepPipeline():
		return false
	}
	return s.upstream.isQuiescent() && !s.state.ExecInProgress()
}

// isQuiescent is like session.isQuiescent, for an exclusive upstream.
func (u *upstream) isQuiescent() bool {
	return u.usable() && u.writeErr == 0 && u.streamMode == streamNone && u.replacement == nil && !u.nodeClosed && !u.writeShutdown && !u.helloPending && !u.staleMaster && u.abandonedReplies == 0
}

// detachSession removes a quiescent session from the loop and returns its snapshot. Its descriptors
// stay open.
func (l *loop) detachSession(s *session) (Client, error) {
	return l.detachWithTable(s, snapshot.CommandTable{})
}

// detachWithTable is detachSession for a receiver that may lack the command table.
func (l *loop) detachWithTable(s *session, table snapshot.CommandTable) (Client, error) {
	snap := snapshot.Session{
		Table: table,
		State: s.state, Pending: s.pending, Listener: s.listener.cfg.Address, Master: s.backend.master.name, ID: s.id, Authenticated: s.auth.authenticated, Access: uint8(s.auth.access), ReplyMode: uint8(s.out.replyMode),
		FailoverNotified: s.out.failoverNotified, Stalled: s.in.stalled, LastBlockingSeq: s.in.lastBlockingSeq, PinPermanent: s.pin.permanent, UnknownState: s.pin.unknownState, Pin: s.pin.reason, RedirectID: s.extras().redirectID,
		In: bytes.Join(s.in.unparsedChunks(), nil), Out: s.out.buf, WriteLocation: s.lastSend.writeLocation(s.upstream), SinceLastSend: int64(l.now.Sub(s.lastSend.at)), RelayedBy: s.extras().relayedBy, ProxiedPeer: s.extras().proxiedPeer,
		Stats:   [4]uint64{uint64(s.stats.connectedAt), s.stats.commands, s.stats.bytesIn, s.stats.bytesOut},
		NodeIDs: s.extras().lookup.results(), PasswordUnchecked: (s.auth.passwordExempt || s.listener.cfg.Password == "" && !s.listener.cfg.Trust) && s.state.Identity() == nil,
	}
	if s.usesSharedPool() && s.hasTransaction() {
		snap.Pin = command.PinMulti // releases up to 6eed6d8 cannot send a transaction on a shared upstream
	}
	snap.Refusals = s.wait.retry.refusals
	snap.Attempts, snap.PinRemaining, snap.PinRemainingReason = s.wait.retry.failures, s.pin.remaining, s.pin.remainingReason
	snap.Library, snap.SubscribedOn = s.extras().library, s.extras().subscribedOn
	if !l.isHoldOver(s, l.now) {
		snap.Waited = int64(s.heldFor(l.now))
		snap.Hold = s.holdClock().export(l.now)
	}
	if u := s.lastSend.writeUpstream; u != nil {
		snap.WriteTarget = &snapshot.Process{Node: u.view.Master, RunID: u.view.RunID}
	}
	c := Client{Files: []int{s.fd}, lastServedAt: l.now}
	if s.isQuiescing(l.now) {
		c.lastServedAt = s.extras().quiesceStartedAt
	}
	if u := s.upstream; u.isExclusive() {
		snap.Upstream = &snapshot.Upstream{Process: snapshot.Process{Node: u.view.Master, RunID: u.view.RunID}, ID: u.id, RoleVerified: u.roleVerified, Tainted: u.tainted || s.usesProxyLogin(), Unblock: uint8(u.unblock), In: u.in}
		snap.Upstream.Reconfigured = !u.nodeUnchanged(l.now.Add(-maxProbeAge))
		c.Files = append(c.Files, u.fd)
	}
	var tlsRelay *relay
	if s.tls != nil {
		endpoints := s.endpoints()
		snap.RelayedBy, snap.Out, tlsRelay = &endpoints, nil, &relay{clientFD: s.fd, tls: s.tls, toClient: bytes.Clone(s.out.buf)}
	}
	var err error
	if c.Form, err = snap.Encode(); err != nil {
		return Client{}, err
	}
	if tlsRelay != nil {
		if tlsRelay.pairFD, c.Files[0], err = sys.SocketPair(); err != nil {
			return Client{}, err
		}
	}
	if s.pending != nil {
		s.backend.counters.add(statHandedOver, s.pending.NumClientCommands())
	}
	s.setPin(command.PinNone)
	if u := s.upstream; snap.Upstream != nil {
		s.upstream = nil
		l.unregisterFD(u.fd)
		l.proxy.upstreams.Add(-1)
	}
	l.detach(s)
	l.unregisterSession(s)
	l.unregisterFD(s.fd)
	if tlsRelay != nil {
		l.startRelay(tlsRelay)
	}
	return c, nil
}

// usesProxyLogin reports whether the session's upstream is logged in as holdfast's user. That login
// may differ between two processes, so such an upstream is not reused for other clients after a
// handover.
func (s *session) usesProxyLogin() bool { return s.state.Identity() == nil && !s.isAnonymous() }

// writeLocation returns where the last write was sent, relative to the session's current upstream.
func (st *sendState) writeLocation(current *upstream) snapshot.WriteLocation {
	switch {
	case st.writeUpstream == nil:
		return snapshot.WroteNowhere
	case st.writeUpstream != current || current.shared != nil:
		return snapshot.WroteOnOther
	case st.multipleUpstreams:
		return snapshot.WroteOnBoth
	}
	return snapshot.WroteOnExclusive
}

// Adopt resumes a client that was detached by this or another process. If it returns an error, the
// client and its descriptors still belong to that process.
func (p *Proxy) Adopt(c Client) error {
	resume, err := p.Accept(c)
	if err != nil {
		return err
	}
	return resume()
}

// Accept checks whether a client can be resumed here, and takes a command table that comes with it. To
// resume the client, call resume once. If resume returns an error, the caller still owns the descriptors.
func (p *Proxy) Accept(c Client) (resume func() error, err error) { return p.acceptSnapshot(c, false) }

// acceptSnapshot implements Accept. handoverRefused marks a client that a new process has refused,
// so that it is not offered again.
func (p *Proxy) acceptSnapshot(c Client, handoverRefused bool) (resume func() error, err error) {
	snap, err := snapshot.Decode(c.Form)
	switch {
	case err != nil:
		return nil, err
	case len(c.Files) != 1 && snap.Upstream == nil || len(c.Files) != 2 && snap.Upstream != nil:
		return nil, fmt.Errorf("invalid client snapshot: unexpected number of file descriptors (%d)", len(c.Files))
	case snap.SilentOn != "":
		return p.acceptSilent(c.Files[0], snap, handoverRefused)
	}
	lis := p.findListener(snap.Listener, snap.Master)
	if lis != nil { // even if this client is refused, because the next ones rely on it
		lis.master.server.InheritTable(snap.Table.Commands, snap.Table.Docs)
	}
	if err := checkListener(snap, lis); err != nil {
		return nil, err
	}
	return func() error {
		if !p.loopForClient(snap.ID).post(func(l *loop) {
			if s := l.restoreSession(c.Files, snap, lis, false); handoverRefused {
				s.editExtras().handoverRefused = true
			}
		}) {
			return errShuttingDown
		}
		return nil
	}, nil
}

// checkListener returns an error if the client cannot be resumed on lis, which may be nil. A change
// to the listener's password setting must not let a client that has not authenticated use
// holdfast's login.
func checkListener(snap *snapshot.Session, lis *listener) error {
	switch {
	case lis == nil:
		return errNoListener
	case snap.PasswordUnchecked && lis.cfg.Password != "" && (lis.upstreamLogin().Password != "" || accessState(snap.Access) == accessNeedsLogin),
		!snap.Authenticated && lis.cfg.Password == "" && snap.Upstream != nil:
		return errUnauthenticatedClient
	}
	return nil
}

// sessionFromSnapshot creates the client's session. lis may be configured differently from the client's
// previous listener.
func (l *loop) sessionFromSnapshot(snap *snapshot.Session, fd int, lis *listener) *session {
	s := &session{
		listener: lis, id: snap.ID, fd: fd, backend: l.backends[lis.master.index], state: snap.State,
		in:        clientInput{buf: snap.In, stalled: snap.Stalled, lastBlockingSeq: snap.LastBlockingSeq, mayHaveMore: true},
		out:       clientOutput{buf: snap.Out, replyMode: replyMode(snap.ReplyMode), failoverNotified: snap.FailoverNotified, notificationPending: snap.FailoverNotified},
		pin:       pinState{permanent: snap.PinPermanent, unknownState: snap.UnknownState, remaining: snap.PinRemaining, remainingReason: snap.PinRemainingReason},
		wait:      waitState{retry: backoff{failures: snap.Attempts, refusals: snap.Refusals}},
		auth:      authState{access: accessState(snap.Access)},
		stats:     sessionStats{int64(snap.Stats[0]), snap.Stats[1], snap.Stats[2], snap.Stats[3]},
		stopwatch: stopwatch{answered: uint32(snap.Stats[1])},
	}
	if age := time.Duration(snap.SinceLastSend); age < time.Duration(clockOffset/2) { // otherwise it has sent nothing
		s.lastSend.at = l.now.Add(-age)
	}
	if lis.readsReplicas {
		s.readPos = &readPosition{}
	}
	s.backend.recordUnknownWrite() // whatever the client wrote or saw before
	extra := extraState{relayedBy: snap.RelayedBy, proxiedPeer: snap.ProxiedPeer, redirectID: snap.RedirectID, library: snap.Library, subscribedOn: snap.SubscribedOn}
	if snap.NodeIDs != nil {
		extra.lookup = &clientLookup{nodeIDs: snap.NodeIDs, used: true}
	}
	if extra != (extraState{}) {
		*s.editExtras() = extra
	}
	s.setAuthenticated(snap.Authenticated || lis.cfg.Password == "")
	s.auth.passwordExempt = snap.PasswordUnchecked && lis.cfg.Password != ""
	switch {
	case !lis.shared:
		s.pin.reason = command.PinMode
	case snap.Pin == command.PinMode:
		s.setPin(command.PinLogin) // released after its next reply, unless another reason applies
	default:
		s.setPin(snap.Pin)
	}
	return s
}

// restoreSession resumes a client from its snapshot in this loop. lostUpstream is set for a client
// whose upstream has stayed on another machine.
func (l *loop) restoreSession(files []int, snap *snapshot.Session, lis *listener, lostUpstream bool) *session {
	s, pending := l.sessionFromSnapshot(snap, files[0], lis), snap.Pending
	l.numSessions++
	lis.clients.Add(1)
	lis.noteLibrary(s.lingeringLibrary())
	l.proxy.clients.Add(1)
	l.proxy.relayedClients.add(s, 1)
	l.outputBytes += len(s.out.buf)
	if pending != nil {
		lis.master.markForInspection(pending)
		lis.master.identifyCommands(pending)
		if snap.MayHaveRun == nil && lis.master.role == config.RoleMaster && !s.state.InMulti() {
			pending.AssumeReissued(lis.master.server.Table())
		}
		s.stopwatch.answered -= uint32(pending.NumClientCommands())
		s.backend.counters.add(statTakenOver, pending.NumClientCommands())
	}
	if _, err := l.registerFD(s.fd, s, nil); err != nil {
		s.pending = pending
		if l.closeSession(s, closeStateLost); snap.Upstream != nil {
			sys.Close(files[1])
		}
		return s
	}
	l.updateRetainedBytes(s)
	s.offerScriptLogin()
	s.lendLogin()
	if snap.Upstream != nil {
		l.restoreUpstream(s, files[1], snap.Upstream, pending)
	} else if s.pending = pending; s.state.Subscribed() && !lostUpstream {
		s.editExtras().gap = &subscriptionGap{view: s.backend.view, inReload: s.backend.view.Serving() && l.isReloading()}
	}
	if len(lis.networks()) > 0 && !lis.checkNetworks(s.endpoints().Peer) { // the networks may have changed
		l.closeSession(s, closeDenied)
	} else if lostUpstream || s.subscribesOnReplica() && (s.upstream == nil || s.backend.view.Gaps > 0) { // a gap since the predecessor's probe
		l.recoverAndDetach(s)
	}
	if s.phase == phaseClosed || l.closeIfNoReplica(s) {
		return s
	}
	if snap.WriteLocation >= snapshot.WroteOnOther {
		s.lastSend.writeUpstream, s.lastSend.multipleUpstreams = &upstream{view: viewOf(snap.WriteTarget, s.backend.view)}, snap.WriteLocation == snapshot.WroteOnBoth
	}
	if snap.Waited > 0 {
		if snap.Hold != nil {
			s.editExtras().holdClock = importHoldClock(snap.Hold, l.now)
		}
		l.requestUpstream(s)
		l.resumeHold(s, l.now.Add(-time.Duration(snap.Waited)))
	}
	if l.sendSyntheticReplies(s) {
		l.flush(s)
	}
	return s
}

// restoreUpstream attaches a session to the exclusive upstream that was transferred with it. If
// that node is no longer the master, the commands in flight are recovered as in a failover.
func (l *loop) restoreUpstream(s *session, fd int, saved *snapshot.Upstream, pending *inflight.Queue) {
	backend := s.backend
	conn := &connect.Conn{FD: fd, ID: saved.ID, RoleVerified: saved.RoleVerified, HasHello: backend.master.tracker.Greeting() != nil}
	u, err := l.addUpstream(roleSpare, backend, viewOf(&saved.Process, backend.view), conn)
	if err != nil {
		s.pending = pending
		l.recoverAndDetach(s)
		return
	}
	u.tainted, u.unblock, u.in, u.stateVersion, u.readPending = saved.Tainted || s.usesProxyLogin(), unblockState(saved.Unblock), saved.In, s.state.Version(), true
	if saved.Reconfigured {
		u.openedAt = 0 // before this process's first probe
	}
	u.scanner.Scan(u.in) // restore the scanner's position in the partial reply
	l.attachTo(s, u)
	s.pending, s.lastSend.writeUpstream = pending, u
	switch v := backend.view; {
	case !v.Serving():
		u.setState(upstreamSuspended) // until this process has verified the node
	case v != u.view:
		u.setState(upstreamSuspended)
		l.onUpstreamLost(u, "")
	}
}
