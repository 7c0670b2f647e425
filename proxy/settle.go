package proxy

import (
	"slices"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/resp"
)

// lost ends an upstream whose connection is lost, and settles the commands in flight.
func (l *answers) lost(u *upstream, why string) {
	known := !u.usable()
	if u.become(upGone); !known {
		u.site.m.tracker.Doubt(u.view, why)
		l.log.Debug().Str("master", u.site.m.name).Str("node", u.view.Master).Bool("shared", u.share != nil).Str("reason", why).Str("why", why).Msg("upstream lost")
	}
	u.site.count.add(statUpstreamsLost, 1)
	if u.share != nil {
		l.links.lostShared(u, known)
		return
	}
	switch s := u.s; {
	case s.on.tunnel && known:
		l.finish(s, cutTunnel)
	case s.on.tunnel, s.halfClosed(), u.ended && s.pend != nil && s.pend.sentWhole():
		l.finish(s, cutNone)
	default:
		if !known {
			l.hold.hesitate(s)
		}
		l.leave(s)
	}
}

// leave detaches a session from its upstream. carry settles what it has sent and has no answer
// to; the rest waits for the next upstream.
func (l *answers) leave(s *session) {
	if s.shared() != nil && s.pend.awaits() {
		s.up.become(upFinished) // the next reply, or the rest of a command, would belong to nobody
	}
	l.moveOn(s)
}

// moveOn is leave for a caller that lets the upstream know which replies belong to nobody.
func (l *answers) moveOn(s *session) {
	if why := l.carry(s); why != cutNone {
		l.close(s, why)
		return
	}
	l.detach(s)
	if s.pend == nil {
		s.unpin()
	} else if s.shares() && s.pin.run > 0 {
		s.pinnedBy(s.pin.runWhy)
	}
	if !l.giveDue(s) || s.end.closing {
		return
	}
	if s.in.eof && s.pend == nil {
		l.finish(s, cutNone)
		return
	}
	if s.pend != nil || s.in.left || len(s.in.buf) > 0 || s.state.Listens() {
		l.hold.need(s)
	}
}

// detach removes a session from its upstream, if it has one, and closes an upstream of its own.
func (l *answers) detach(s *session) {
	if s.phase == phaseClosed {
		return
	}
	if u := s.up; u != nil {
		if s.up = nil; u.share != nil {
			l.links.leaveShared(s, u)
		} else {
			l.links.dropUpstream(u)
		}
	}
	s.become(phaseIdle)
}

// cutPending drops the unanswered commands of a session without an upstream.
func (l *answers) cutPending(s *session) {
	if s.pend != nil {
		s.site.cut(s, s.pend.due())
		l.releasePending(s)
	}
}

// maxTries is how many connections in a row may break over the same command before it is no
// longer sent again.
const maxTries = 3

// carry decides what becomes of each command that was accepted and not answered, now that the
// session leaves its upstream: it is sent again, or an error of holdfast's own answers it when
// its turn comes. The returned reason is not cutNone if the client itself must be closed.
func (l *answers) carry(s *session) cut {
	switch {
	case !s.state.Known() || s.pin.unknown:
		return cutState
	case s.midReply():
		return cutHalfReply
	}
	s.state.Leave()
	old := s.pend
	if old == nil || old.empty() {
		l.releasePending(s)
		return cutNone
	}
	if l.resettle(s); !s.state.Known() {
		return cutState
	}
	return cutNone
}

// resettle rebuilds the queue from the commands to be sent again and from answers of holdfast's
// own.
func (l *answers) resettle(s *session) {
	old := s.pend
	states := old.transactions(s.state.InMulti())
	if s.wait.tries <= maxTries {
		s.runsAgain(states)
	}
	broken := s.state.WatchLost()
	if slices.Contains(states, txExecuting) {
		s.wait.tries = 0
		s.state.Unwatch() // EXEC ends a WATCH, whatever its result
	}
	fresh := l.spare.getPending()
	at := old.off
	wrote := false // a write goes to the next upstream
	for i, e := range old.q[old.head:] {
		cmd := old.log[at : at+int(e.size)]
		at += int(e.size)
		if e.kind == command.Wait && !wrote && states[i] == txOutside && canWait(cmd) {
			fresh.push(entry{kind: command.Answer, want: uint16(noReplicas(cmd))}, nil)
			continue
		}
		if broken && e.kind == command.Exec && states[i] != txExecuting && len(resp.Args(nil, cmd)) == 1 {
			e.kind, cmd = command.NullExec, discard
		}
		broken = broken && !unwatches(e.kind, states[i])
		l.carryOne(s, fresh, e, cmd, at <= old.sent && e.flag&flagPart == 0, states[i])
		wrote = wrote || !fresh.empty() && fresh.last().kind != command.Answer && s.site.m.route(cmd).Writes
	}
	if s.state.InMulti() && states[0] == txExecuting {
		if _, stateful := s.state.Queued(); stateful {
			s.state.Lose() // the client may go on as if its SELECT had been executed
		}
		s.state.End()
	}
	if s.in.part == partPassed {
		s.in.part = partDropped
	}
	l.spare.putPending(old)
	if s.pend = fresh; fresh.empty() {
		l.releasePending(s)
	}
}

// txState is how a pending command relates to a transaction.
type txState uint8

const (
	txOutside   txState = iota // not part of one
	txQueued                   // part of one whose EXEC was not sent: it has not run
	txExecuting                // part of one whose EXEC was sent: it may have run, and more than read
)

// unwatches reports whether no key is watched any more after this command.
func unwatches(k command.Kind, state txState) bool {
	switch k {
	case command.Exec, command.NullExec, command.Discard, command.Reset:
		return true
	}
	return k == command.Unwatch && state == txOutside
}

// transactions returns the state of each pending command. open: a MULTI was in force before the
// first.
func (p *pending) transactions(open bool) []txState {
	states := make([]txState, p.len())
	start, end := 0, p.off
	for i, e := range p.q[p.head:] {
		end += int(e.size)
		if e.kind == command.Multi && !open {
			open, start = true, i
		}
		if !open {
			continue
		}
		states[i] = txQueued
		switch e.kind {
		case command.Exec:
			if end <= p.sent && e.flag&flagAgain == 0 {
				for j := start; j <= i; j++ {
					states[j] = txExecuting
				}
			}
			open = false
		case command.Discard, command.NullExec, command.Reset:
			open = false
		}
	}
	return states
}

// runsAgain changes the state of transactions that may have run, but only read and are kept: they
// may run again.
func (s *session) runsAgain(states []txState) {
	start, reads := 0, s.state.Holds(s.site.m.isRead)
	at := s.pend.off
	for i, e := range s.pend.q[s.pend.head:] {
		cmd := s.pend.log[at : at+int(e.size)]
		at += int(e.size)
		switch {
		case states[i] == txExecuting && e.kind == command.Multi:
			continue
		case states[i] == txExecuting && e.kind != command.Exec:
			reads = reads && e.size > 0 && e.flag&flagLarge == 0 && s.site.m.isRead(cmd)
			continue
		case states[i] == txExecuting && reads:
			for j := start; j <= i; j++ {
				states[j] = txQueued
			}
		}
		start, reads = i+1, true
	}
}

// carryOne settles one command. sent: it was written completely.
func (l *answers) carryOne(s *session, to *pending, e entry, cmd []byte, sent bool, state txState) {
	want, refused := e.want, e.flag&flagAgain != 0
	if e.flag&flagLarge != 0 {
		cmd = nil // the log holds only its end
	}
	e.flag &^= flagAgain
	give := func(a answer) {
		if state == txQueued {
			// Redis aborts a transaction if it refuses one of its commands. The next node must
			// abort this one, too; holdfast's answer replaces what that node says.
			to.push(entry{kind: command.Poison, want: uint16(a)}, command.Abort)
			return
		}
		to.push(entry{kind: command.Answer, want: uint16(a)}, nil)
	}
	again := func(cmd []byte) {
		s.site.count.add(statResent, 1)
		to.push(e, cmd)
	}
	switch {
	case e.kind == command.Answer:
		e.want = want
		to.push(e, nil) // the command that it answers is never sent again
	case e.kind == command.Poison:
		e.want = want
		to.push(e, cmd)
	case e.kind == command.Own:
	case e.kind == command.Prove:
	case e.kind == command.Client && s.others.asked.namedIn(resp.Args(nil, cmd)) != 0:
		give(answerUncertain) // the ids in it mean other clients to the next node
	case e.kind.Governs() && (e.flag&flagLarge != 0 || state == txExecuting):
		s.stateOf().Lose() // the client may go on as if it had been executed
		give(answerUncertain)
	case e.flag&flagLarge != 0 && (!sent || refused):
		give(answerTooLarge)
	case e.flag&flagLarge != 0 || state == txExecuting:
		give(answerUncertain)
	case refused:
		if rest := s.site.m.table.Load().Reissue(cmd, l.now.Sub(s.sent.at)); rest != nil {
			cmd = rest // it was waiting when the node lost its role
		}
		again(cmd)
	case !sent:
		again(cmd)
	case len(cmd) == 0:
		give(answerUncertain)
	case s.wait.tries > maxTries:
		// This command may be what breaks the connections; those behind it are sent again.
		s.wait.tries = 0
		if give(answerUncertain); e.kind.Governs() || e.kind == command.Multi || e.kind == command.Discard {
			s.stateOf().Lose() // they would mean something else without it
		}
	case state == txQueued || e.kind.Resendable(cmd), e.kind == command.Wait, e.kind == command.Exec: // outside of a transaction, as states go
		again(cmd)
	default:
		rest, route := s.site.m.table.Load().Reissue(cmd, l.now.Sub(s.sent.at)), s.site.m.route(cmd)
		harmless := route.Reads || route.TellsRole || route.Writes && s.site.m.role == config.ByReplicas // a replica only refuses it
		switch {
		case rest != nil && !s.in.gone && (harmless || l.p.reissue):
			again(rest)
		case harmless:
			again(cmd)
		default:
			give(answerUncertain)
		}
	}
}

// If a node closes a client's own connection, either the node is failing, or it means this
// client: an administrator has killed it, or it has exceeded a limit or a timeout. The tracker
// probes the master. If that is the same process and still master, the client is closed, as on
// a direct connection.

const closedByNode = "connection closed by the server"

// leaderNotices is how long after a promotion a closed connection may be part of the failover: in a
// coordinated one (Valkey 9) the leading Sentinel closes all connections of the new master when it notices
// the promotion, up to a second later. With release: confirmed no client is there before.
const leaderNotices = 3 * time.Second

// broken handles the end of a connection, by the node or with an error.
func (l *answers) broken(u *upstream, errno syscall.Errno) {
	why := closedByNode
	if errno != 0 {
		why = errno.Error()
	} else if u.share == nil && u.s.pend != nil && u.tls == nil && !u.ended {
		// With its end the node acknowledges everything that it has received. The rest did not
		// arrive.
		u.s.pend.takeBack(notTaken(u.fd))
	}
	byNode := errno == 0 || errno == syscall.ECONNRESET || errno == syscall.EPIPE
	if s := u.s; !byNode || u.share != nil || !u.usable() || s.on.tunnel || s.halfClosed() || u.ended || l.p.early && u.site.movedWithin(leaderNotices, l.now) {
		l.lost(u, why)
		return
	}
	u.become(upClosed)
	u.closed = time.Now()
	l.endOrGoOn(u)
}

// endOrGoOn closes the client of a connection that its node has closed, or continues the client
// on another connection. It is called with each beat until the decision is clear.
func (l *answers) endOrGoOn(u *upstream) {
	s, t := u.s, u.site.m.tracker
	switch {
	case t.Affirmed(u.view, u.closed):
		l.close(s, cutServer) // as Redis does, even if the client has unread replies
	case t.View() == u.view && l.now.Sub(u.closed) < l.p.timeout:
		t.Doubt(u.view, closedByNode)
		l.hold.arm()
	default: // the master has changed or does not answer
		if l.hold.hesitate(s); t.View() != u.view {
			s.wait.notBefore = time.Time{} // under a new View there is nothing to wait for
		}
		l.lost(u, closedByNode)
	}
}
