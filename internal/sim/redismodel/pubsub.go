package redismodel

import "slices"

// subscriptionKind is an index of Conn.subscriptions.
type subscriptionKind int

const (
	channels subscriptionKind = iota
	patterns
	shardChannels
)

// subscriptionKinds has the prefix that each kind adds to "subscribe" and "message".
var subscriptionKinds = [...]string{channels: "", patterns: "p", shardChannels: "s"}

type message struct {
	kind          subscriptionKind
	channel, text string
}

// Subscribed reports whether the connection has any subscription.
func (c *Conn) Subscribed() bool { return channels.count(c)+shardChannels.count(c) > 0 }

func (c *Conn) inSubscriberMode() bool { return c.Proto == 2 && c.Subscribed() }

// count returns the number in a confirmation. Shard channels are counted separately.
func (k subscriptionKind) count(c *Conn) int {
	if k == shardChannels {
		return len(c.subscriptions[shardChannels])
	}
	return len(c.subscriptions[channels]) + len(c.subscriptions[patterns])
}

func (k subscriptionKind) confirmation(c *Conn, verb, name string) string {
	return c.push(bulk(subscriptionKinds[k]+verb), name, integer(k.count(c)))
}

func (k subscriptionKind) subscribe(c *Conn, args []string) (reply string) {
	if k == shardChannels && c.node.tx != 0 {
		return failure("SSUBSCRIBE isn't allowed for a DENY BLOCKING client")
	}
	if !c.Subscribed() {
		c.node.subscribed = append(c.node.subscribed, c)
	}
	for _, name := range args[1:] {
		if !slices.Contains(c.subscriptions[k], name) {
			c.subscriptions[k] = append(c.subscriptions[k], name)
		}
		reply += k.confirmation(c, "subscribe", bulk(name))
	}
	return reply
}

func (k subscriptionKind) unsubscribe(c *Conn, args []string) (reply string) {
	names := args[1:]
	if len(names) == 0 {
		names = slices.Clone(c.subscriptions[k])
	}
	if len(names) == 0 {
		return k.confirmation(c, "unsubscribe", c.null())
	}
	for _, name := range names {
		c.subscriptions[k] = without(c.subscriptions[k], name)
		reply += k.confirmation(c, "unsubscribe", bulk(name))
	}
	if !c.Subscribed() {
		c.unsubscribeAll()
	}
	return reply
}

func (c *Conn) unsubscribeAll() {
	clear(c.subscriptions[:])
	c.node.subscribed = without(c.node.subscribed, c)
}

func (k subscriptionKind) publish(c *Conn, args []string) string {
	n, m := c.node, message{k, args[1], args[2]}
	if n.IsMaster() {
		n.effects.messages = append(n.effects.messages, m)
		c.replicate(args...)
	}
	return integer(n.deliver(m))
}

func (c *Conn) numSub(args []string) string {
	var reply []string
	for _, name := range args[2:] {
		count := 0
		for _, other := range c.node.subscribed {
			if slices.Contains(other.subscriptions[channels], name) {
				count++
			}
		}
		reply = append(reply, bulk(name), integer(count))
	}
	return array(reply...)
}

// deliver sends a message to the node's subscribers, and returns the number of receivers.
func (n *Node) deliver(m message) (receivers int) {
	send := func(c *Conn, elements ...string) {
		if receivers++; c == n.current {
			c.ownPushes += c.push(elements...)
		} else {
			c.write(c.push(elements...))
		}
	}
	for _, c := range n.subscribed {
		if slices.Contains(c.subscriptions[m.kind], m.channel) {
			send(c, bulk(subscriptionKinds[m.kind]+"message"), bulk(m.channel), bulk(m.text))
		}
		for _, pattern := range c.subscriptions[patterns] {
			if m.kind == channels && matches(pattern, m.channel) {
				send(c, bulk("pmessage"), bulk(pattern), bulk(m.channel), bulk(m.text))
			}
		}
	}
	return receivers
}

// takeOwnPushes returns the messages that the client has published to itself. Redis 7.0 sends them
// before the reply to PUBLISH, even inside the reply to EXEC, and later versions after the reply.
func (c *Conn) takeOwnPushes() string {
	pushes := c.ownPushes
	c.ownPushes = ""
	return pushes
}
