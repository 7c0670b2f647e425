package proxy

import (
	"context"
	"errors"
	"slices"
	"strconv"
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
	clients   []*session // sessions with withheld replies
	asked     uint64     // number of questions so far
	under     bool       // the last question is not answered yet
	side      *sideline
	unsettled bool      // there is something to ask although no reply is withheld
	latest    time.Time // when the last question was asked
	next      time.Time // no question before this time, because the last one has failed

	replication
}

// confirming returns the state for the session's listener, which has one if it waits for replicas or
// bounds what they lack.
func (s *session) confirming() *confirming {
	all := s.site.confirming
	return all[slices.IndexFunc(all, func(c *confirming) bool { return c.on == s.on })]
}

// sideline is the connection for the questions. It belongs to the goroutine that asks, and
// between two questions to the loop.
type sideline struct {
	conn    *node.Conn // nil: not connected
	view    *sentinel.View
	publish string // PUBLISH or SPUBLISH
}

// confirms reports whether the reply to the first entry, which begins with reply, must wait for
// replicas.
func (s *session) confirms(reply []byte) bool {
	if s.on.cfg.Acknowledge == config.ByMaster || s.out.replies != repliesOn {
		return false
	}
	e, cmd := s.pend.waiting(), s.pend.command()
	switch e.kind {
	case command.Exec: // null: a watched key has changed
		return (len(reply) == 0 || !resp.IsNull(reply)) && !s.state.Holds(s.site.m.isLocal)
	case command.Plain, command.Script: // in a transaction it is only queued
		return !s.state.InMulti() && (len(cmd) == 0 || !s.site.m.isLocal(cmd))
	}
	return false
}

// unconfirmed reports whether the reply that was just settled must be withheld. A large reply
// was forwarded while it arrived.
func (o *outlet) unconfirmed(large bool) bool {
	o.wrote = o.wrote && !large
	return o.wrote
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
			if view, most := c.ask(site.view, l.now); view != nil {
				l.askFor(site, c, view, most)
			} else if !c.under && (len(c.clients) > 0 || c.unsettled && site.view.Serving()) {
				l.armWithin(beat)
			}
		}
	}
}

// askFor asks whether so many replicas have everything.
func (l *answers) askFor(site *site, c *confirming, view *sentinel.View, most int) {
	if c.side == nil {
		c.side = &sideline{publish: "SPUBLISH"}
		if !site.m.table.Load().MayHave("spublish") {
			c.side.publish = "PUBLISH"
		}
	}
	number, q, login := c.asked, c.side, config.Renewed(c.on.redis)
	go func() {
		got, linked, err := q.ask(l.p, login, view, most)
		if !l.post(func(l *loop) {
			if q != c.side { // another master serves by now
				q.close()
				return
			}
			c.judge(view, linked, err == nil && got >= most, err, l.now)
			l.answers.heardReplicas(site, c, view, number, got, err)
		}) {
			q.close()
		}
	}()
}

// ask returns under which View the next question is, and how many replicas should confirm. The
// View is nil if there is nothing to ask now.
func (c *confirming) ask(now *sentinel.View, at time.Time) (about *sentinel.View, replicas int) {
	switch {
	case c.under || at.Before(c.next):
		return nil, 0
	case len(c.clients) > 0:
		about = c.clients[0].out.held.writes[0].view
		for _, s := range c.clients {
			replicas = max(replicas, s.out.held.writes[0].replicas, s.out.held.newest().replicas)
		}
	case c.unsettled && now.Serving() && at.Sub(c.latest) >= beat:
		about, replicas = now, c.on.wanted(now)
	default:
		return nil, 0
	}
	c.under, c.unsettled, c.latest = true, false, at
	c.asked++
	c.about(about)
	c.covers()
	return about, replicas
}

// ask returns how many replicas have everything that the master had written when it was asked,
// and how many follow it. The master may have closed an old connection because it was idle.
func (q *sideline) ask(p *Proxy, login config.Login, v *sentinel.View, replicas int) (got, linked int, err error) {
	if q.conn != nil && sameProcess(q.view, v) {
		if got, linked, err = q.question(replicas); err == nil {
			return got, linked, nil
		}
	}
	q.close()
	conn, err := p.nodes.Connect(context.Background(), v.Master, login, p.timeout)
	if err != nil {
		return 0, 0, err
	}
	if q.conn, q.view = conn, v; otherProcess(v, &sentinel.View{Master: v.Master, RunID: runIDOf(conn)}) {
		q.close()
		return 0, 0, errRestarted
	}
	return q.question(replicas)
}

// question is ask on the present connection, which it closes after an error.
func (q *sideline) question(replicas int) (got, linked int, err error) {
	replies, err := q.conn.AskAll([]string{q.publish, replicaChannel, ""}, []string{"ROLE"}, []string{"WAIT", strconv.Itoa(replicas), strconv.FormatInt(oneWait.Milliseconds(), 10)})
	if err == nil {
		err = errors.Join(replies[0].Err(), replies[1].Err(), replies[2].Err())
	}
	if err != nil {
		q.close()
		return 0, 0, err
	}
	n, _ := resp.Int(replies[2])
	return int(n), max(int(n), followers(replies[1])), nil // one may have connected in between
}

var errRestarted = errors.New("was restarted")

// runIDOf returns the run id of a node, "" if holdfast's user may not ask. A process that was restarted
// may have lost what the one before had written.
func runIDOf(conn *node.Conn) string {
	info := map[string]string{}
	if reply, err := conn.Ask("INFO", "server"); err == nil {
		_ = reply.Info(info)
	}
	return info["run_id"]
}

// followers returns how many replicas a master names in its reply to ROLE.
func followers(role node.Reply) int {
	all, err := role.List()
	if err != nil || len(all) < 3 {
		return 0
	}
	replicas, _ := all[2].List()
	return len(replicas)
}

func (q *sideline) close() {
	if q.conn != nil {
		q.conn.Close()
		q.conn = nil
	}
}

// heardReplicas gives clients the replies that enough replicas have confirmed. If another node may
// have been promoted by now, they prove nothing: that node may lack the write.
func (l *answers) heardReplicas(site *site, c *confirming, v *sentinel.View, number uint64, got int, err error) {
	c.under = false
	if node.Refused(err) && v == site.view {
		l.seldom(notConfirmed, l.log.Error()).Str("master", site.m.name).Str("node", v.Master).Str("reason", err.Error()).
			Msg("cannot check whether replicas have confirmed writes; holdfast's own user may need +spublish, +wait and &" + replicaChannel)
	}
	valid := err == nil && !site.newest(time.Now()).Overtakes(v, time.Now())
	if !valid {
		c.next = l.now.Add(oneWait)
	}
	l.giveHeld(c, func(w *write) bool {
		return valid && w.question <= number && w.replicas <= got && sameProcess(w.view, v)
	})
}

// onView applies a new View. Nobody will confirm what a former master has written, and what it
// was asked is not waited for.
func (l *answers) onView(site *site) {
	for _, c := range site.confirming {
		if c.under && site.view.Serving() && otherProcess(site.view, c.view) {
			c.side, c.under = nil, false
		}
		c.next = time.Time{}
		l.giveHeld(c, func(*write) bool { return false })
	}
}
