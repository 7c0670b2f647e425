package proxy

import (
	"slices"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// A listener may promise that acknowledged writes are replicated (listeners[].acknowledge). The
// reply to a write, and everything after it for the same client, is then withheld until enough
// replicas have confirmed an offset that covers the write. A separate connection asks for this,
// with a PUBLISH that has no subscribers and a WAIT. One question covers all clients of the listener
// that wait by then (group commit), and the connections that carry data are never delayed.

const (
	// oneWait bounds one question. A write that it does not confirm is covered by the next.
	oneWait = 100 * time.Millisecond
	// replicaChannel is a shard channel, so that subscribers to all patterns do not receive it.
	replicaChannel = "holdfast:wait"
)

// confirming is the state of one loop's questions about the replicas of a listener's master. Each
// listener has its own, so that no client waits for more replicas than its listener wants.
type confirming struct {
	on        *listener
	site      *site
	clients   []*session // sessions with withheld replies
	asked     uint64     // number of questions so far
	open      query      // the last one, until it is answered
	side      *sideline  // nil: not connected
	unsettled bool       // there is something to ask although no reply is withheld
	latest    time.Time  // when the last question was asked
	next      time.Time  // no question before this time, because the last one has failed
	alive     time.Time  // when the master last answered a question, even with an error

	replication
}

// confirming returns the state for the session's listener, which has one if it waits for replicas or
// bounds what they lack.
func (s *session) confirming() *confirming {
	all := s.site.confirming
	return all[slices.IndexFunc(all, func(c *confirming) bool { return c.on == s.on })]
}

// query is a question: whether so many replicas have all that a master has written.
type query struct {
	view     *sentinel.View
	replicas int
}

// asking reports whether the last question is not answered yet.
func (c *confirming) asking() bool { return c.open.view != nil }

// confirms reports whether the reply to the first entry, which begins with reply, must wait for
// replicas. If so, it records what the reply means to the client. large: more of the reply follows.
func (s *session) confirms(reply []byte, large bool) bool {
	if s.on.cfg.Acknowledge == config.ByMaster || s.out.replies != repliesOn || !s.hasWritten(reply) {
		return false
	}
	m, e, cmd := s.site.m, s.pend.waiting(), s.pend.command()
	worded := m.wordy(e, cmd) || e.kind == command.Exec && !s.state.Holds(func(cmd []byte) bool { return !m.route(cmd).Worded })
	s.out.yield = command.YieldOf(cmd, reply, worded, large)
	return s.out.yield != command.Nothing
}

// hasWritten reports whether replicas get something from the first entry, whose reply begins with reply.
func (s *session) hasWritten(reply []byte) bool {
	e, cmd := s.pend.waiting(), s.pend.command()
	switch e.kind {
	case command.Exec: // null: a watched key has changed
		return (len(reply) == 0 || !resp.IsNull(reply)) && !s.state.Holds(s.site.m.isLocal)
	case command.Plain, command.Script: // in a transaction it is only queued
		return !s.state.InMulti() && (len(cmd) == 0 || !s.site.m.isLocal(cmd))
	}
	return false
}

// giveApart handles a reply that cannot be sent together with those before it, because it is
// replaced or withheld. It returns false if the session is closed.
func (l *answers) giveApart(s *session, u *upstream, before, reply []byte, pass bool) bool {
	other, wrote := u.other, s.out.wrote
	u.other, s.out.wrote = nil, false
	if pass {
		other = reply
	}
	if !l.send(s, before) {
		return false
	}
	if !wrote || len(other) == 0 || other[0] == '-' {
		return l.send(s, other)
	}
	if s.state.Running() { // more of the reply follows
		l.withhold(s, nil)
		return l.send(s, other)
	}
	l.withhold(s, other)
	return s.phase != phaseClosed
}

// linked returns how many replicas follow the master.
func linked(v *sentinel.View) (n int) {
	for _, r := range v.Replicas() {
		if r.LinkUp {
			n++
		}
	}
	return n
}

// askReplicas sends the next questions. It runs at the end of a round, so that one question
// covers everything answered in the round.
func (l *answers) askReplicas() {
	for _, site := range l.sites {
		for _, c := range site.confirming {
			if l.draining && l.sessions == 0 {
				l.withdraw(c)
			} else if c.ask(l.now) {
				l.pose(c)
			}
			if c.asking() || len(c.clients) > 0 || c.curious(l.now) {
				l.armWithin(beat)
			}
		}
	}
}

// curious reports whether there is something to ask although no reply is withheld. That is so during a
// fence, too: the failover may be called off.
func (c *confirming) curious(now time.Time) bool {
	return c.unsettled && !c.site.view.Overtakes(c.view, now)
}

// ask opens the next question, and reports whether there is one now.
func (c *confirming) ask(now time.Time) bool {
	switch {
	case c.asking() || now.Before(c.next):
		return false
	case len(c.clients) > 0:
		c.open.view = c.clients[0].out.held.writes[0].view
		for _, s := range c.clients {
			c.open.replicas = max(c.open.replicas, s.out.held.writes[0].replicas, s.out.held.newest().replicas)
		}
	case c.curious(now) && now.Sub(c.latest) >= beat:
		c.open = query{c.view, c.on.wanted(c.view)}
	default:
		return false
	}
	c.unsettled, c.latest = false, now
	c.asked++
	c.covers()
	return true
}

// heardReplicas gives clients the replies that enough replicas have confirmed. If another node may
// have been promoted by now, they prove nothing: that node may lack the write.
func (l *answers) heardReplicas(c *confirming, said confirmation, err error) {
	site, v := c.site, c.open.view
	c.judge(v, said.linked, err == nil && said.got >= c.open.replicas, err, l.now)
	c.open = query{}
	if err == nil || node.Refused(err) {
		c.alive = l.now
	}
	if node.Refused(err) && v == site.view {
		l.seldom(notConfirmed, l.log.Error()).Str("master", site.m.name).Str("node", v.Master).Str("reason", err.Error()).
			Msg("cannot check whether replicas have confirmed writes; holdfast's own user may need +spublish, +wait and &" + replicaChannel)
	}
	valid := err == nil && !site.newest(time.Now()).Overtakes(v, time.Now())
	if !valid {
		c.next = l.now.Add(oneWait)
	}
	l.giveHeld(c, func(w *write) bool {
		return valid && w.question <= c.asked && w.replicas <= said.got && sameProcess(w.view, v)
	})
}

// onView applies a new View. Nobody will confirm what a former master has written, and what it
// was asked is not waited for.
func (l *answers) onView(site *site) {
	for _, c := range site.confirming {
		if c.next = (time.Time{}); !site.view.Serving() {
			continue
		}
		if otherProcess(site.view, c.view) {
			l.withdraw(c)
		}
		c.about(site.view)
	}
	l.expire(site)
}

// withdraw gives up the open question, if there is one, and its connection.
func (l *answers) withdraw(c *confirming) {
	l.hangUp(c)
	c.open = query{}
}
