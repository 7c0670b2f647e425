package redistest

import (
	"context"
	"path"
	"strings"
	"time"

	"github.com/tidwall/redcon"
)

// publishTimeout limits a write to a subscriber that does not read.
const publishTimeout = 5 * time.Second

// pubsubHandlers are installed in every ScriptedServer.
var pubsubHandlers = map[string]Handler{
	"SUBSCRIBE":    (*Conn).handleSubscribe,
	"PSUBSCRIBE":   (*Conn).handleSubscribe,
	"UNSUBSCRIBE":  (*Conn).handleUnsubscribe,
	"PUNSUBSCRIBE": (*Conn).handleUnsubscribe,
}

// subscriptions returns the set that a command changes (channels or patterns), and the command's
// name as it appears in the confirmation.
func (c *Conn) subscriptions(command string) (set map[string]bool, name string) {
	name = strings.ToLower(command)
	if name[0] == 'p' {
		return c.patterns, name
	}
	return c.channels, name
}

// handleSubscribe sends the confirmation before it registers the subscription, so that no message
// overtakes the confirmation.
func (c *Conn) handleSubscribe(args []string) {
	set, name := c.subscriptions(args[0])
	for _, channel := range args[1:] {
		c.server.mu.Lock()
		count := len(c.channels) + len(c.patterns)
		if !set[channel] {
			count++
		}
		c.server.mu.Unlock()
		c.writeConfirmation(name, channel, count)
		if c.Flush() != nil {
			return
		}
		c.server.mu.Lock()
		set[channel] = true
		c.server.notifyChanged()
		c.server.mu.Unlock()
	}
}

// handleUnsubscribe removes the named subscriptions, or all of that kind if none is named.
func (c *Conn) handleUnsubscribe(args []string) {
	set, name := c.subscriptions(args[0])
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	channels := args[1:]
	if len(channels) == 0 {
		for channel := range set {
			channels = append(channels, channel)
		}
	}
	for _, channel := range channels {
		delete(set, channel)
		c.writeConfirmation(name, channel, len(c.channels)+len(c.patterns))
	}
	c.server.notifyChanged()
}

func (c *Conn) writeConfirmation(name, channel string, count int) {
	c.WriteRaw(c.pushHeader(3))
	c.WriteBulkString(name)
	c.WriteBulkString(channel)
	c.WriteInt(count)
}

// pushHeader returns the header of a push with n elements. In RESP2 it is an array.
func (c *Conn) pushHeader(n int) []byte {
	if c.proto == 3 {
		return aggregateHeader('>', n)
	}
	return aggregateHeader('*', n)
}

// Publish sends a message to all subscribers of the channel, including pattern subscribers, and
// returns the number of deliveries. It gives up on a subscriber after a write has blocked for 5 s.
func (s *ScriptedServer) Publish(channel, payload string) (receivers int) {
	type message struct {
		c     *Conn
		frame []byte
	}
	var messages []message
	s.mu.Lock()
	for c := range s.conns {
		if c.channels[channel] {
			messages = append(messages, message{c, c.encodeMessage("message", channel, payload)})
		}
		for pattern := range c.patterns {
			if ok, _ := path.Match(pattern, channel); ok {
				messages = append(messages, message{c, c.encodeMessage("pmessage", pattern, channel, payload)})
			}
		}
	}
	s.mu.Unlock()
	for _, m := range messages {
		if m.c.sendFrame(m.frame) == nil {
			receivers++
		}
	}
	return receivers
}

func (c *Conn) encodeMessage(elems ...string) []byte {
	frame := c.pushHeader(len(elems))
	for _, elem := range elems {
		frame = redcon.AppendBulkString(frame, elem)
	}
	return frame
}

func (c *Conn) sendFrame(frame []byte) error {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	_ = c.stream.SetWriteDeadline(time.Now().Add(publishTimeout)) // fails only on a closed connection
	defer func() { _ = c.stream.SetWriteDeadline(time.Time{}) }()
	_, err := c.stream.Write(frame)
	return err
}

// AwaitSubscriber waits until a connection has subscribed to a channel or pattern with exactly this
// name.
func (s *ScriptedServer) AwaitSubscriber(ctx context.Context, channel string) error {
	return s.await(ctx, "a subscriber of "+channel, func() bool {
		for c := range s.conns {
			if c.channels[channel] || c.patterns[channel] {
				return true
			}
		}
		return false
	})
}
