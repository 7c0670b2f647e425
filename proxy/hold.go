package proxy

import (
	"context"
	"time"

	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// Holding: the input of a session that needs an upstream and has none is not examined; it stays in
// the socket, or in the session's backlog. While any session waits, a beat looks for those that
// have waited too long.

// holding makes sessions wait, and prepares upstreams for them.
type holding struct {
	*loop
	heldBytes  int     // kept for waiting sessions
	awaited    bool    // a session needs the next beat
	wantShared []order // orders for shared upstreams; they come first
	want       []order // orders for sessions' own upstreams
	preparing  int     // goroutines of prepare that run
}

// need gets a session an upstream, or makes it wait for one.
func (l *holding) need(s *session) {
	if s.phase != phaseIdle || s.end.closing {
		return
	}
	if s.shares() && l.mayAttach(s) && l.join(s) {
		return
	}
	s.become(phaseWaiting)
	l.startWaiting(s)
	l.pursue(s)
}

// startWaiting starts the clock of a client that has something to send. Clients that only
// listen have no time limit.
func (l *holding) startWaiting(s *session) {
	if s.wait.since.IsZero() && (s.pend != nil || !s.in.shedding.active() && (s.in.left || len(s.in.buf) > 0)) {
		s.wait.since = l.now
		l.time(s)
		s.site.m.waiting.Add(1)
		s.wait.weight = len(s.in.buf)
		if s.pend != nil {
			s.wait.weight += s.pend.kept()
		}
		l.heldBytes += s.wait.weight
	}
	l.arm()
}

// resumeWait continues the wait of a session that has waited so long in another process.
func (l *holding) resumeWait(s *session, waited time.Duration) {
	if waited <= 0 {
		return
	}
	l.need(s)
	if l.await(s); !s.wait.since.IsZero() {
		s.wait.since = l.now.Add(-waited)
	}
}

// waited stops the clock. The wait counts as a hold if the View was not serving, rather than a
// connection missing.
func (l *holding) waited(s *session) {
	if s.wait.since.IsZero() {
		return
	}
	if v := s.site.view; !v.Serving() || v.Since.After(s.wait.since) || s.site.m.carrying.Load() {
		s.site.count.held.Add(l.now.Sub(s.wait.since))
		if s.up != nil && s.up.usable() && !s.in.shedding.active() {
			l.warnOfRepeats(s)
		}
	}
	l.stopWaiting(s)
}

// stopWaiting stops the clock without counting.
func (l *holding) stopWaiting(s *session) {
	if !s.wait.since.IsZero() {
		l.heldBytes -= s.wait.weight
		s.wait.since, s.wait.weight = time.Time{}, 0
		s.site.m.waiting.Add(-1)
	}
}

// hesitate delays the next attempt of a session that was refused. Others are not delayed,
// because a refusal may concern only this client.
func (l *holding) hesitate(s *session) {
	s.wait.notBefore = l.now.Add(min(firstBackoff<<min(s.wait.tries, 10), lastBackoff))
	s.wait.tries++
}

// arm schedules a beat that looks at waiting sessions.
func (l *holding) arm() {
	l.awaited = true
	l.armWithin(beat)
}

// tick looks at all waiting sessions, and at what needs a look now and then.
func (l *holding) tick() {
	l.armed = false
	if l.draining {
		l.arm()
		if l.now.After(l.deadline) {
			l.cutAll()
			return
		}
	}
	for _, site := range l.sites {
		l.places.thin(site, false)
		l.reads.tidy(site)
		l.answers.expire(site)
		l.urge(site)
	}
	l.links.lookAtWatched()
	l.reads.look()
	if !l.awaited {
		return
	}
	l.awaited = false
	for s := range l.clients() {
		if l.dismisses(s) && l.dismiss(s) {
			continue
		}
		if s.severed() {
			l.arm()
			if !s.up.throttled && l.now.Sub(s.up.heard) >= max(l.patience(s), l.p.timeout) {
				l.close(s, cutHalfReply)
				continue
			}
		}
		if l.wantsBacklog(s) {
			l.again(s)
		}
		if !s.waits() && !s.out.deaf {
			continue
		}
		l.arm()
		if s.in.gone && s.held() || s.out.deaf && l.spent(s) {
			l.giveUp(s)
			continue
		}
		switch {
		case s.phase == phaseWaiting:
			l.reads.retry(s)
			l.pursueOrRest(s)
		case s.up != nil && s.up.condition == upClosed:
			l.answers.endOrGoOn(s.up)
			continue
		case s.phase == phasePaused && !l.now.Before(s.wait.notBefore):
			l.answers.resumeAfterPause(s)
		}
		if !s.wait.since.IsZero() && l.now.Sub(s.wait.since) >= l.patience(s) {
			l.answerWaiting(s, answerExpired)
		}
	}
	l.unblockIdlers()
	if l.heldBytes > l.p.holdBytes {
		l.relieveHold()
	}
}

// giveUp drops the waiting commands of a client that has closed its side. Replies to earlier ones are
// still delivered, if the client can receive them.
func (l *holding) giveUp(s *session) {
	if s.out.deaf {
		l.close(s, cutClient)
		return
	}
	l.dropInput(s, cutClient)
}

// dropInput ends a session without executing anything more, after the replies that it already has.
func (l *holding) dropInput(s *session, why cut) {
	l.stopWaiting(s)
	l.requests.discard(s) // a socket that is closed with unread data is reset, and sends no more
	l.finish(s, why)
	l.answers.cutPending(s)
}

// spent reports whether nothing more can be done for a client that no longer receives replies:
// everything that it sent is written, or writing makes no progress. An upstream of its own is
// kept a while longer, because Redis may not execute the remaining commands once it cannot
// reply.
func (l *holding) spent(s *session) bool {
	patience := l.patience(s)
	if s.in.eof && s.up != nil && (s.pend == nil || len(s.pend.unsent()) == 0) {
		if patience = l.p.timeout; s.shared() != nil {
			patience = 0
		}
	}
	return l.now.Sub(s.sent.at) >= patience
}

// maxWait returns how long a command may wait for this master.
func (p *Proxy) maxWait(m *master) time.Duration { return p.hold.Wait(m.tracker.DownAfter()) }

// maxWait returns how long a command of this listener's clients may wait for a master.
func (on *listener) maxWait() time.Duration {
	return on.p.holds[on.index].Wait(on.master.tracker.DownAfter())
}

// patience returns how long a command of the session may wait: max_wait for a master, but at least
// sentinel.timeout for a connection to the present one, or for replies that are due before it.
func (l *holding) patience(s *session) time.Duration {
	if !s.site.m.tracker.View().Serving() && (s.up == nil || !s.pend.sentWhole()) {
		return s.on.maxWait()
	}
	return max(s.on.maxWait(), l.p.timeout)
}

// pursueOrRest continues to look for an upstream, unless the command that needed it has
// expired.
func (l *holding) pursueOrRest(s *session) {
	if !s.wait.since.IsZero() || s.on.tunnel || s.state.Listens() {
		l.pursue(s)
		return
	}
	s.become(phaseIdle)
	s.unpin()
}

// waits reports whether the session waits for an upstream, or for its present one to accept
// writes again.
func (s *session) waits() bool {
	switch s.phase {
	case phaseWaiting, phasePreparing, phasePaused:
		return true
	case phaseAttached:
		return !s.wait.since.IsZero() || s.up.condition == upClosed
	}
	return false
}

// answerWaiting answers all waiting commands of a session with a. Commands that it sends later wait
// anew, but see shedding.go.
func (l *holding) answerWaiting(s *session, a answer) {
	if s.on.tunnel {
		l.close(s, cutTunnel)
		return
	}
	if s.phase == phaseAttached {
		// Commands in flight are settled as if the connection were lost. One that is partly
		// written is certainly not executed.
		since := s.wait.since
		l.stopWaiting(s) // the wait is counted below
		if l.answers.leave(s); !s.waits() {
			return
		}
		s.wait.since = since
	}
	s.in.shedding.with = a
	if p := s.pend; p != nil {
		for i := p.head; i < len(p.q); i++ {
			switch e := &p.q[i]; e.kind {
			case command.Answer:
			case command.Poison:
				s.shed(e.kind, false)
				e.kind = command.Answer
			case command.Prove, command.Own:
				p.sent = len(p.log)
			default:
				s.shed(e.kind, e.want != 0)
				e.kind, e.want = command.Answer, uint16(a)
			}
		}
	}
	if s.phase == phasePaused {
		s.become(phaseAttached)
	}
	if l.answers.giveDue(s) {
		l.requests.resume(s)
	}
	l.requests.afterShedding(s)
}

// onView applies a new View of a master. first counts the sessions that are attached before all
// others.
func (l *holding) onView(index int, v *sentinel.View, first *vanguard) {
	site := l.sites[index]
	old := site.view
	if v.Seq <= old.Seq {
		l.arrived(first, site.m)
		return
	}
	site.cancel() // cancels what is being prepared for the previous View
	site.ctx, site.cancel = context.WithCancel(context.Background())
	site.view, site.gate, site.backoff, site.trouble = v, time.Time{}, 0, ""
	site.vanguard = first
	clear(site.remnants)
	site.serves(v, l.now)
	l.reads.onView(site)
	l.answers.onView(site)
	l.viewOfShared(site, v)
	l.shut(site)
	l.tellSessions(site, old, v, true)
	l.arrived(first, site.m)
	l.tellSessions(site, old, v, false)
}

// serves records a change of the master that serves.
func (site *site) serves(v *sentinel.View, now time.Time) {
	if !v.Serving() || v.Master == site.served {
		return
	}
	if site.served != "" {
		site.moved = now
	}
	site.m.cursors.serves(v)
	site.served = v.Master
}

// movedWithin reports whether another master has begun to serve in the last while.
func (site *site) movedWithin(while time.Duration, now time.Time) bool {
	return !site.moved.IsZero() && now.Sub(site.moved) < while
}

// tellSessions applies the new View to the sessions of the vanguard (first), or to all others.
func (l *holding) tellSessions(site *site, old, v *sentinel.View, first bool) {
	for s := range l.clientsOf(site) {
		if s.goesFirst() != first {
			continue
		}
		switch {
		case s.up != nil && s.in.gone && s.hasUnsent() && !old.Serving() && v.Serving() && s.end.failed == nil:
			l.giveUp(s) // it left while its commands waited behind unanswered ones
		case s.up != nil && s.up.view != v:
			l.supersede(s, s.up, v)
		case s.shared() != nil:
			l.waited(s)
			l.again(s) // the upstream is open again
		case s.phase == phaseWaiting || s.phase == phasePreparing:
			s.become(phaseWaiting) // its order was for the previous View
			if v.Master != old.Master {
				s.wait.notBefore = time.Time{} // another node had refused it
			}
			l.pursue(s)
		case s.phase == phaseIdle && first:
			l.need(s)
		}
	}
}

// supersede handles an upstream whose View is no longer the current one.
func (l *holding) supersede(s *session, u *upstream, v *sentinel.View) {
	switch {
	case u.condition == upClosed:
		l.answers.endOrGoOn(u)
	case s.on.tunnel && !v.Serving():
		u.become(upSuspended)
	case u.provenAgain(v):
		l.waited(s)
		l.links.flush(s)
		l.again(s)
	case v.Serving() && u.share != nil, !v.Serving() && s.awaitsReplica():
		l.answers.leave(s)
	case v.Serving():
		u.become(upSuspended)
		l.answers.lost(u, "")
	default:
		u.become(upSuspended)
		if u.drained(s) {
			l.answers.leave(s)
		}
		if l.await(s); s.severed() || l.wantsBacklog(s) {
			l.arm()
		}
	}
}

// severed reports whether a client has a part of a reply whose node is not served. Only that node
// can complete it, and perhaps never does.
func (s *session) severed() bool { return s.midReply() && s.up.condition == upSuspended }

// await starts the clock of a client that keeps its upstream although the View is over: if the same
// process serves again, the connection continues.
func (l *holding) await(s *session) {
	switch u := s.up; {
	case u == nil || u.usable() || s.on.tunnel:
	case u.share == nil && u.condition == upSuspended && !s.pend.sentWhole():
		l.startWaiting(s)
	case s.hasUnsent() && !s.site.view.Serving() && !s.midReply():
		l.startWaiting(s) // behind replies that a frozen master may never send
	}
}

// provenAgain continues under a new View that proves the same process, and reports whether it
// does.
func (u *upstream) provenAgain(v *sentinel.View) bool {
	if !v.Serving() || !sameProcess(v, u.view) || u.condition > upSuspended {
		return false
	}
	u.view = v
	u.become(upOpen)
	return true
}

// sameProcess reports whether two Views provably name the same process.
func sameProcess(a, b *sentinel.View) bool {
	return a == b || a.Master == b.Master && a.RunID == b.RunID && a.RunID != ""
}

// otherProcess reports whether two Views provably name different processes.
func otherProcess(a, b *sentinel.View) bool {
	return a.Master != b.Master || a.RunID != b.RunID && a.RunID != "" && b.RunID != ""
}

// viewOfShared applies a new View to shared upstreams, before their sessions learn of it.
// Spares are closed.
func (l *holding) viewOfShared(site *site, v *sentinel.View) {
	for _, t := range site.trunks {
		for _, u := range t.ups {
			switch {
			case u.provenAgain(v):
			case v.Serving():
				u.become(upFinished)
			default:
				u.become(upSuspended)
			}
			l.links.look(u)
		}
	}
	l.places.thin(site, true)
}
