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

// handleMaintNotifications answers CLIENT MAINT_NOTIFICATIONS, whatever the state of the connection: after
// one error go-redis does not ask again, on any connection, until its process ends. In a
// transaction Redis refuses it like any unknown command.
func (l *localHandler) handleMaintNotifications(s *session, frame []byte) (handled, ok bool) {
	endpoint, isNotify, valid := command.ParseNotify(frame)
	if !isNotify {
		return false, false
	}
	if s.stallIfPending() {
		return true, false
	}
	if s.state.InMulti() {
		return false, false
	}
	if !s.state.RESP3() {
		return true, l.replyAsServer(s, textNotifyProto)
	}
	if !valid {
		return true, l.replyAsServer(s, textNotifyUsage)
	}
	if endpoint == command.EndpointUnasked && !l.notifyFailoverEnd(s) {
		return true, false
	}
	s.state.Notify(endpoint)
	return true, l.replyAsServer(s, "+OK\r\n") && (l.notifyFailover(s) || s.phase != phaseClosed)
}

// Clients that have asked for maintenance notifications are told when a failover
// begins and when commands go on, in the frames that Redis Software has for it.

// failoverNotice is what clients are told about one failover. It is immutable.
type failoverNotice struct {
	active             bool   // not yet over
	shortWait          bool   // the wait is known to be short, see sentinel.Alert
	beginPush, endPush []byte // the pushes
}

// timeoutExtendingLibraries are libraries for which a notification never shortens a timeout. go-redis, node-redis
// and redis-py replace theirs by 10 s, and an unknown library may do so, too.
var timeoutExtendingLibraries = [][]byte{[]byte("lettuce"), []byte("ioredis"), []byte("jedis"), []byte("se.redis")}

// usesLibrary reports whether the client has named one of these libraries with CLIENT SETINFO.
func (s *session) usesLibrary(libraries [][]byte) bool {
	library := s.state.Library()
	return slices.ContainsFunc(libraries, func(prefix []byte) bool {
		return len(library) >= len(prefix) && bytes.EqualFold(library[:len(prefix)], prefix)
	})
}

// appliesTo reports whether a client should use its timeouts for a failover now.
func (notice *failoverNotice) appliesTo(s *session) bool {
	return notice.active && (notice.shortWait || s.usesLibrary(timeoutExtendingLibraries))
}

// watchFailoverAlerts tells the loops of each failover of a master: when its first sign appears, before
// anything waits, and when commands continue or the failover is called off.
func (p *Proxy) watchFailoverAlerts(ctx context.Context, m *master) {
	for last := (&failoverNotice{endPush: p.newFailoverNotice(m).endPush}); ; { // a predecessor may have told a beginning
		a, notice := m.tracker.Alert(), last
		switch {
		case a.On && !last.active, a.Short && !last.shortWait:
			notice = p.newFailoverNotice(m)
			notice.shortWait = a.Short
		case a.On != last.active, a.Short != last.shortWait:
			notice = &failoverNotice{active: a.On, beginPush: last.beginPush, endPush: last.endPush}
		}
		last = notice
		for _, l := range p.loops {
			l.post(func(l *loop) {
				l.backends[m.index].failoverNotice = notice
				l.local.broadcastFailover(m.index, notice, 0)
			})
		}
		select {
		case <-a.Superseded():
		case <-ctx.Done():
			return
		}
	}
}

// newFailoverNotice numbers the two events. Clients ignore a number that they have seen, so numbers
// increase, even across restarts. The time is how long commands may wait, in seconds.
func (p *Proxy) newFailoverNotice(m *master) *failoverNotice {
	eventID := p.lastEventID.Add(2)
	return &failoverNotice{
		active:    true,
		beginPush: fmt.Appendf(nil, ">4\r\n$12\r\nFAILING_OVER\r\n:%d\r\n:%d\r\n$5\r\n[\"1\"]\r\n", eventID-1, p.maxWait(m)/time.Second),
		endPush:   fmt.Appendf(nil, ">3\r\n$11\r\nFAILED_OVER\r\n:%d\r\n$5\r\n[\"1\"]\r\n", eventID),
	}
}

// notifyBatchSize is how many clients a loop tells before it handles other work.
const notifyBatchSize = 256

// broadcastFailover tells the clients from descriptor fd on what they do not know yet.
func (l *localHandler) broadcastFailover(index int, notice *failoverNotice, fd int) {
	backend := l.backends[index]
	for notified := 0; fd < len(l.slots) && backend.failoverNotice == notice; fd++ {
		if notified == notifyBatchSize {
			l.post(func(l *loop) { l.local.broadcastFailover(index, notice, fd) })
			return
		}
		if s := l.slots[fd].session; s != nil && s.backend == backend && l.notifyFailover(s) {
			notified++
		}
	}
}

// notifyFailover tells a client what it does not know yet about a failover, if it has asked for
// notifications: the beginning once, and then the end once. In the middle of a reply, or while
// the protocol may be changing, this is postponed until the reply ends.
func (l *localHandler) notifyFailover(s *session) (notified bool) {
	notice := s.backend.failoverNotice
	if s.out.notificationPending = false; notice == nil || s.closure.closing || s.state.Notified() == command.EndpointUnasked || notice.appliesTo(s) == s.out.failoverNotified {
		return false
	}
	if s.out.notificationPending = s.pending.blocksPipeline() || s.midReply() || s.readPos.batch != nil; s.out.notificationPending {
		return false
	}
	if s.out.failoverNotified = !s.out.failoverNotified; !s.out.failoverNotified {
		return l.replies.send(s, notice.endPush)
	}
	return l.replies.send(s, notice.beginPush)
}

// notifyFailoverEnd tells a client the end of a failover whose beginning it was told, before it can no
// longer receive or no longer wants notifications. It returns false if the session is closed.
func (l *localHandler) notifyFailoverEnd(s *session) bool {
	if !s.out.failoverNotified {
		return true
	}
	s.out.failoverNotified, s.out.notificationPending = false, true // in case the command fails and the client still wants notifications
	return l.replies.send(s, s.backend.failoverNotice.endPush)
}

// Clients that have asked for maintenance notifications are told when this process ends, so
// that they reconnect between two commands. Other clients may be sending a command just when
// their connection ends.

const (
	// movingGracePeriod is how long they are said to have. Libraries reconnect after half of it; those
	// that count in whole seconds, at once.
	movingGracePeriod = time.Second
	// drainQuietPeriod is how long such a client must have sent nothing before its connection is
	// closed.
	drainQuietPeriod = 100 * time.Millisecond
)

// movingPush names no new address: the present one will lead to another process, directly or
// through a balancer.
func (p *Proxy) movingPush() []byte {
	return fmt.Appendf(nil, ">4\r\n$6\r\nMOVING\r\n:%d\r\n:%d\r\n_\r\n", p.lastEventID.Add(1), movingGracePeriod/time.Second)
}

// movingAwareLibraries are libraries that accept a MOVING without an address, whatever they have asked for.
// node-redis does not: it would end its whole program.
var movingAwareLibraries = [][]byte{[]byte("go-redis"), []byte("redis-py"), []byte("lettuce"), []byte("ioredis"), []byte("jedis"), []byte("se.redis")}

// sendMovingPush tells a client to reconnect, if that helps the client.
func (l *localHandler) sendMovingPush(s *session, push []byte) {
	switch endpoint := s.state.Notified(); {
	case endpoint == command.EndpointUnasked || s.state.ReceivesPushes() || s.closure.closing || !s.closure.movingSentAt.IsZero() || s.pending.blocksPipeline() || s.midReply():
		return
	case s.readPos.batch != nil && s.readPos.batch.replica.streamingSession() == s:
		return
	case endpoint != command.EndpointNone && !s.usesLibrary(movingAwareLibraries):
		return
	case !s.backend.view.Serving() && !s.usesLibrary(timeoutExtendingLibraries):
		return // go-redis would use its 10 s on the next connection, where commands wait, too
	}
	if l.replies.send(s, push) {
		s.closure.movingSentAt = l.now
	}
}

// mayBeReconnecting reports whether a client that was told to reconnect may be about to do so. sent is
// when its last command was sent.
func (c *closeState) mayBeReconnecting(sentAt, now time.Time) bool {
	last := c.movingSentAt
	if sentAt.After(last) {
		last = sentAt
	}
	return now.Sub(c.movingSentAt) < movingGracePeriod && now.Sub(last) < drainQuietPeriod
}
