package proxy

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast/proxy/command"
)

// Maintenance notifications: on each connection, most client libraries ask to be told about
// planned maintenance and failovers, so that they can extend their timeouts. Redis does not
// know them; holdfast answers.

const (
	textNotifyProto = "-ERR maintenance notifications need RESP3 (HELLO 3)\r\n"
	textNotifyUsage = "-ERR syntax error, expected CLIENT MAINT_NOTIFICATIONS ON|OFF [MOVING-ENDPOINT-TYPE none|internal-ip|internal-fqdn|external-ip|external-fqdn]\r\n"
)

// admitNotify answers CLIENT MAINT_NOTIFICATIONS, whatever the state of the connection: after
// one error go-redis does not ask again, on any connection, until its process ends. In a
// transaction Redis refuses it like any unknown command.
func (l *local) admitNotify(s *session, frame []byte) (done, ok bool) {
	to, asks, known := command.ParseNotify(frame)
	if !asks {
		return false, false
	}
	if s.busy() {
		return true, false
	}
	if s.state.InMulti() {
		return false, false
	}
	if !s.state.RESP3() {
		return true, l.tell(s, textNotifyProto)
	}
	if !known {
		return true, l.tell(s, textNotifyUsage)
	}
	if to == command.EndpointUnasked && !l.relax(s) {
		return true, false
	}
	s.state.Notify(to)
	return true, l.tell(s, "+OK\r\n") && (l.notify(s) || s.phase != phaseClosed)
}

// Clients that have asked for maintenance notifications are told when a failover
// begins and when commands go on, in the frames that Redis Software has for it.

// failover is what clients are told about one failover. It is immutable.
type failover struct {
	on         bool   // not yet over
	short      bool   // the wait is known to be short, see sentinel.Alert
	begin, end []byte // the pushes
}

// extenders are libraries for which a notification never shortens a timeout. go-redis, node-redis
// and redis-py replace theirs by 10 s, and an unknown library may do so, too.
var extenders = [][]byte{[]byte("lettuce"), []byte("ioredis"), []byte("jedis"), []byte("se.redis")}

// usesOneOf reports whether the client has named one of these libraries with CLIENT SETINFO.
func (s *session) usesOneOf(libraries [][]byte) bool {
	library := s.state.Library()
	return slices.ContainsFunc(libraries, func(known []byte) bool {
		return len(library) >= len(known) && bytes.EqualFold(library[:len(known)], known)
	})
}

// concerns reports whether a client should use its timeouts for a failover now.
func (f *failover) concerns(s *session) bool { return f.on && (f.short || s.usesOneOf(extenders)) }

// announce tells the loops of each failover of a master: when its first sign appears, before
// anything waits, and when commands continue or the failover is called off.
func (p *Proxy) announce(ctx context.Context, m *master) {
	for last := (&failover{end: p.newFailover(m).end}); ; { // a predecessor may have told a beginning
		a, f := m.tracker.Alert(), last
		switch {
		case a.On && !last.on, a.Short && !last.short:
			f = p.newFailover(m)
			f.short = a.Short
		case a.On != last.on, a.Short != last.short:
			f = &failover{on: a.On, begin: last.begin, end: last.end}
		}
		last = f
		for _, l := range p.loops {
			l.post(func(l *loop) {
				l.sites[m.index].failover = f
				l.local.spread(m.index, f, 0)
			})
		}
		select {
		case <-a.Superseded():
		case <-ctx.Done():
			return
		}
	}
}

// newFailover numbers the two events. Clients ignore a number that they have seen, so numbers
// increase, even across restarts. The time is how long commands may wait, in seconds.
func (p *Proxy) newFailover(m *master) *failover {
	no := p.events.Add(2)
	return &failover{
		on:    true,
		begin: fmt.Appendf(nil, ">4\r\n$12\r\nFAILING_OVER\r\n:%d\r\n:%d\r\n$5\r\n[\"1\"]\r\n", no-1, p.maxWait(m)/time.Second),
		end:   fmt.Appendf(nil, ">3\r\n$11\r\nFAILED_OVER\r\n:%d\r\n$5\r\n[\"1\"]\r\n", no),
	}
}

// toldAtOnce is how many clients a loop tells before it handles other work.
const toldAtOnce = 256

// spread tells the clients from descriptor fd on what they do not know yet.
func (l *local) spread(index int, f *failover, fd int) {
	site := l.sites[index]
	for told := 0; fd < len(l.slots) && site.failover == f; fd++ {
		if told == toldAtOnce {
			l.post(func(l *loop) { l.local.spread(index, f, fd) })
			return
		}
		if s := l.slots[fd].s; s != nil && s.site == site && l.notify(s) {
			told++
		}
	}
}

// notify tells a client what it does not know yet about a failover, if it has asked for
// notifications: the beginning once, and then the end once. In the middle of a reply, or while
// the protocol may be changing, this is postponed until the reply ends.
func (l *local) notify(s *session) (told bool) {
	f := s.site.failover
	if s.out.untold = false; f == nil || s.end.closing || s.state.Notified() == command.EndpointUnasked || f.concerns(s) == s.out.braced {
		return false
	}
	if s.out.untold = s.pend.alone() || s.midReply() || s.sight.batch != nil; s.out.untold {
		return false
	}
	if s.out.braced = !s.out.braced; !s.out.braced {
		return l.answers.send(s, f.end)
	}
	return l.answers.send(s, f.begin)
}

// relax tells a client the end of a failover whose beginning it was told, before it can no
// longer receive or no longer wants notifications. It returns false if the session is closed.
func (l *local) relax(s *session) bool {
	if !s.out.braced {
		return true
	}
	s.out.braced, s.out.untold = false, true // in case the command fails and the client still wants notifications
	return l.answers.send(s, s.site.failover.end)
}

// Clients that have asked for maintenance notifications are told when this process ends, so
// that they reconnect between two commands. Other clients may be sending a command just when
// their connection ends.

const (
	// movingTime is how long they are said to have. Libraries reconnect after half of it; those
	// that count in whole seconds, at once.
	movingTime = time.Second
	// quietTime is how long such a client must have sent nothing before its connection is
	// closed.
	quietTime = 100 * time.Millisecond
)

// movingPush names no new address: the present one will lead to another process, directly or
// through a balancer.
func (p *Proxy) movingPush() []byte {
	return fmt.Appendf(nil, ">4\r\n$6\r\nMOVING\r\n:%d\r\n:%d\r\n_\r\n", p.events.Add(1), movingTime/time.Second)
}

// movers are libraries that accept a MOVING without an address, whatever they have asked for.
// node-redis does not: it would end its whole program.
var movers = [][]byte{[]byte("go-redis"), []byte("redis-py"), []byte("lettuce"), []byte("ioredis"), []byte("jedis"), []byte("se.redis")}

// move tells a client to reconnect, if that helps the client.
func (l *local) move(s *session, push []byte) {
	switch to := s.state.Notified(); {
	case to == command.EndpointUnasked || s.state.Listens() || s.end.closing || !s.end.told.IsZero() || s.pend.alone() || s.midReply():
		return
	case s.sight.batch != nil && s.sight.batch.r.streamsTo() == s:
		return
	case to != command.EndpointNone && !s.usesOneOf(movers):
		return
	case !s.site.view.Serving() && !s.usesOneOf(extenders):
		return // go-redis would use its 10 s on the next connection, where commands wait, too
	}
	if l.answers.send(s, push) {
		s.end.told = l.now
	}
}

// leaves reports whether a client that was told to reconnect may be about to do so. sent is
// when its last command was sent.
func (e *ending) leaves(sent, now time.Time) bool {
	last := e.told
	if sent.After(last) {
		last = sent
	}
	return now.Sub(e.told) < movingTime && now.Sub(last) < quietTime
}
