//go:build sim

package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/simnet"
)

// A subscriber has a gap if it receives a message without an earlier one. Each run ends with a message,
// so a subscriber that stays connected shows all its gaps. Subscribers have names, by which their
// connections to the nodes are recognized.

// messageHistory has all messages and subscribers of a run.
type messageHistory struct {
	published   []*command             // on a master, in order
	subscribers map[string]*subscriber // by the name of the client
	unnamed     []unnamedSubscription
}

type subscriber struct {
	subscriptions map[string][]*subscription // by channel, oldest first
	judged        int                        // how many of the published messages
	newest        map[*node]int              // by origin: the sequence of the last message received
	lastNode      *node                      // of its newest subscription
	receivedAt    time.Duration              // of its last message
	receivedFrom  *node                      // lastNode then
}

// subscription is one execution of SUBSCRIBE for a client.
type subscription struct {
	socket    *simnet.Socket // holdfast's end
	node      *node
	at        time.Duration
	published int // how many messages preceded it
}

func (w *world) subscriberNamed(name string) *subscriber {
	if w.pubsub.subscribers == nil {
		w.pubsub.subscribers = map[string]*subscriber{}
	}
	if w.pubsub.subscribers[name] == nil {
		w.pubsub.subscribers[name] = &subscriber{subscriptions: map[string][]*subscription{}, newest: map[*node]int{}}
	}
	return w.pubsub.subscribers[name]
}

// recordPubSub records an execution of PUBLISH or SUBSCRIBE. cmd is nil without a token.
func (w *world) recordPubSub(cmd *command, e *redismodel.Execution) {
	switch {
	case e.Args[0] == "PUBLISH" && cmd != nil && len(cmd.runs) == 0 && e.Node.IsMaster() && !cmd.client.replicaOnly():
		w.pubsub.published = append(w.pubsub.published, cmd)
	case strings.EqualFold(e.Args[0], "SUBSCRIBE") && !e.Conn.Socket.Peer().Closed():
		name, _, _ := strings.Cut(e.Conn.Name, "-")
		w.net.Logf(e.Node.Host.Name, "subscribes %s to %v on connection %d", name, e.Args[1:], e.Conn.ID)
		s := subscription{e.Conn.Socket.Peer(), w.nodeAt(e.Node.Addr()), w.net.Now(), len(w.pubsub.published)}
		w.pubsub.unnamed = append(w.pubsub.unnamed, unnamedSubscription{s, e.Conn, slices.Clone(e.Args[1:])})
		w.assignSubscriptions()
	}
}

// unnamedSubscription waits for the name of its connection, which a handshake may restore last.
type unnamedSubscription struct {
	subscription
	conn     *redismodel.Conn
	channels []string
}

func (w *world) assignSubscriptions() {
	w.pubsub.unnamed = slices.DeleteFunc(w.pubsub.unnamed, func(u unnamedSubscription) bool {
		name, _, _ := strings.Cut(u.conn.Name, "-")
		if name == "" {
			return u.socket.Closed()
		}
		s := w.subscriberNamed(name)
		s.lastNode = u.node
		for _, channel := range u.channels {
			s.subscriptions[channel] = append(s.subscriptions[channel], &u.subscription)
		}
		return true
	})
}

// checkGap checks that a message is new and in order, and that the client has the earlier ones.
func (w *world) checkGap(c *client, channel, text string) {
	w.assignSubscriptions()
	s, published, sequence := w.subscriberNamed(c.name), w.pubsub.published, w.executions
	if c.replicaOnly() && s.lastNode != s.receivedFrom && c.subscribedAt[channel] >= s.receivedAt {
		clear(s.newest) // the client itself has subscribed on another replica, which may be behind
	}
	s.receivedFrom, s.receivedAt = s.lastNode, w.net.Now()
	if publish := w.commandOf(text); publish != nil && len(publish.runs) > 0 {
		run := publish.runs[0]
		if run.sequence <= s.newest[run.node] {
			if c.received[text] && s.nodeMayRepeat(channel, run) {
				w.exempt("same-as-direct", publish)
				return
			}
			w.violate("message", "%s gets %s on %s twice or out of order", c.name, text, channel)
		}
		if c.received[text], s.newest[run.node], sequence = true, run.sequence, run.sequence; !run.onMaster {
			return // it may overtake the messages of the master
		}
	}
	for ; s.judged < len(published) && published[s.judged].runs[0].sequence <= sequence; s.judged++ {
		publish := published[s.judged]
		if !c.subscribedSince(publish.args[1], publish.runs[0].at) {
			continue
		}
		if w.count("messages due"); c.received[publish.token()] {
			w.count("messages due and received")
		} else {
			w.judgeGap(s.gapAt(c, publish))
		}
	}
}

// nodeMayRepeat reports whether the subscriber still has the connection on which it got a message, to a
// master that has since been demoted. After a full sync from its own replica, that node applies its own
// messages again.
func (s *subscriber) nodeMayRepeat(channel string, run *execution) bool {
	all := s.subscriptions[channel]
	return run.onMaster && run.node.wasReplica(run.at+sampleInterval) && slices.ContainsFunc(all, func(sub *subscription) bool {
		return sub.node == run.node && sub.at <= run.at && sub.socket == all[len(all)-1].socket
	})
}

// subscribedSince reports whether the client has had a confirmed subscription from then until now.
func (c *client) subscribedSince(channel string, then time.Duration) bool {
	return c.channels[channel] && c.subscribedAt[channel] < then
}

// gap is a message that a subscriber has missed.
type gap struct {
	c             *client
	publish       *command
	run           *execution
	before, after *subscription // the last before the message, and the next on another connection, if any
}

func (s *subscriber) gapAt(c *client, publish *command) gap {
	g := gap{c: c, publish: publish, run: publish.runs[0]}
	for _, sub := range s.subscriptions[publish.args[1]] {
		if c.holdfast.bySocket[sub.socket] == nil {
			continue // holdfast gave up this connection during its handshake
		}
		if sub.published <= s.judged {
			g.before = sub
		} else if g.after == nil && g.before != nil && sub.socket != g.before.socket {
			g.after = sub
		}
	}
	return g
}

func (g gap) String() string { return fmt.Sprintf("%s has missed %v", g.c.name, g.publish) }

func (w *world) judgeGap(g gap) {
	switch {
	case g.before == nil:
		w.violate("subscription", "%v: no node had its subscription", g)
	case w.ranOnOtherMaster(g):
		w.exempt("message-on-replaced-master", g)
	case g.c.replicaOnly():
		w.expectCloseForGap(g)
	case g.after == nil && g.before.node != g.run.node: // its process has not learned of the failover yet
		w.judgeGapInFailover(g)
	case g.after == nil:
		w.violate("subscription", "%v on a connection that still works", g)
	case w.failedOverBetween(g.before, g.after), w.promotedAgain(g):
		w.judgeGapInFailover(g)
	default:
		w.violate("subscription", "%v, and was subscribed again without a failover", g)
	}
}

// promotionGrace is how long holdfast takes a promotion for a part of the last failover.
const promotionGrace = 3 * time.Second

// promotedAgain reports whether a new master was demoted and promoted between two probes. That looks
// like the promotion of the failover itself.
func (w *world) promotedAgain(g gap) bool {
	return w.promotedWithin(g.before, promotionGrace) && g.before.node.wasReplica(g.before.at+sampleInterval)
}

// promotedWithin reports whether a subscription has ended within d of a failover to its node.
func (w *world) promotedWithin(s *subscription, d time.Duration) bool {
	return slices.ContainsFunc(w.failovers, func(f *failover) bool {
		return f.New == s.node && f.promotedAt < s.endedAt() && s.endedAt() < min(f.switchedAt, f.promotedAt+w.sentinel.FailoverTimeout)+d+time.Second
	})
}

// ranOnOtherMaster reports whether a message ran on a node that had been replaced, or whose promotion
// was not kept, while the subscriber used another.
func (w *world) ranOnOtherMaster(g gap) bool {
	promotedLater := func(f *failover) bool {
		return f.New == g.run.node && g.run.at < f.promotedAt && f.promotedAt <= g.after.at
	}
	if g.before.node == g.run.node || g.after != nil && g.after.node == g.run.node && !slices.ContainsFunc(w.failovers, promotedLater) {
		return false
	}
	for _, f := range slices.Backward(w.failovers) {
		if f.promotedAt <= g.run.at {
			return f.New != g.run.node || f.switchedAt == never && f.end == nil
		}
	}
	return false
}

// endedAt returns when the subscription's connection broke or was closed, or never.
func (s *subscription) endedAt() time.Duration {
	return cmp.Or(s.socket.BrokeAt(), s.socket.ClosedAt(), never)
}

// failedOverBetween reports whether a failover explains the step from one connection to the next.
func (w *world) failedOverBetween(before, after *subscription) bool {
	return before.node != after.node || slices.ContainsFunc(w.failovers, func(f *failover) bool {
		return f.electedAt < after.at && (f.Old == before.node || f.promotedAt > before.at) &&
			min(before.endedAt(), after.at) < min(f.switchedAt, f.electedAt+w.fenceTimeout())+time.Second
	})
}

// deliveryTime is how long a message takes from a node to a holdfast that is not stalled.
const deliveryTime = 15 * ms

func (w *world) judgeGapInFailover(g gap) {
	c, n, sent, leftAt := g.c, g.run.node, g.publish.lastAttempts()[0], g.before.endedAt()
	onOldMaster := n == g.before.node && (n != g.after.node || sent.at < leftAt)
	switch {
	case onOldMaster && (leftAt < g.run.at+deliveryTime || c.wasCutOff(n, g.run.at)):
		w.exempt("message-lost-with-connection", g)
	case onOldMaster:
		w.violate("subscription", "%v, which the old master had sent", g)
	case sent.by.owner != c.holdfast:
		w.exempt("message-through-other-holdfast", g)
	default:
		w.violate("subscription", "%v, which was sent before its subscription was restored", g)
	}
}

// wasCutOff reports whether the client's holdfast may have had no answer from n since the given time.
func (c *client) wasCutOff(n *node, since time.Duration) bool {
	return max(c.process.sim.StalledUntil(), c.holdfast.host.DelayedUntil(n.Host)) > since ||
		n.was(since, func(c condition) bool { return c.silent || c.full })
}

// gapNoticeTime is how long holdfast may take to probe a replica and close its subscribers.
const gapNoticeTime = 600 * ms

// expectCloseForGap checks that a subscriber of role: replica is closed once its replica can be probed.
func (w *world) expectCloseForGap(g gap) {
	w.count("gaps on replicas")
	c, n, start := g.c, g.before.node, w.net.Now()
	refused := w.hasOutdatedLogin(c.holdfast)
	w.poll(func() bool {
		since := w.net.Now() - gapNoticeTime
		switch {
		case c.closeReason != "" || c.left || c.received[g.publish.token()] || !c.subscribedSince(g.publish.args[1], g.run.at):
		case start > since || c.wasCutOff(n, since):
			return false
		case refused || w.hasOutdatedLogin(c.holdfast):
			w.exempt("replica-gap-without-login", g)
		default:
			w.violate("subscription", "%v, and is still connected", g)
		}
		return true
	})
}

// retryWouldEndSubscription reports whether a subscriber's refused command could be sent again only on
// a new connection.
func (cmd *command) retryWouldEndSubscription(refused *attempt) bool {
	c := cmd.client
	return len(c.subscribedAt) > 0 && (cmd.tx != nil || refused.upstream.partial != nil || slices.ContainsFunc(c.pending, func(later *command) bool {
		return later.tx != nil || later.setsState() || later.large || slices.ContainsFunc(later.attempts, func(a *attempt) bool {
			return a.at <= refused.repliedAt && a.completeAt > refused.repliedAt
		})
	}))
}
