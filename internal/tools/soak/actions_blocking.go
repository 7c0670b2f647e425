package soak

import (
	"errors"
	"slices"
	"strings"
	"time"

	"holdfast/internal/testkit/respclient"
)

// This file has the actions that block or receive push messages.

const slowReadDelay = 5 * time.Millisecond

// doBlockingRead blocks on one of the client's lists or streams. The element is pushed beforehand
// or by a second connection.
func (c *conn) doBlockingRead() error {
	key, token := c.freshKey("q"), c.token()
	pop := step{request: request(c.pick("BLPOP", "BRPOP"), key, "20"), want: array(bulk(key), bulk(token)), dependsOnData: true, mayBeNull: true}
	push := step{request: request("RPUSH", key, token), match: func(f string) bool {
		return f == integer(1) || f == integer(0) // some servers return 0 if a blocked client took the element immediately
	}}
	switch c.rng.IntN(4) {
	case 0:
		steps := append(c.randomPipeline(c.rng.IntN(3)), expect(integer(1), "RPUSH", key, token), pop)
		return c.roundTrip(append(steps, c.randomPipeline(c.rng.IntN(3))...)...)
	case 1:
		timedOutPop := step{request: request("BLPOP", key, "0.02"), want: c.nullArray()}
		return c.roundTrip(timedOutPop, expect(bulk(token), "ECHO", token))
	case 2:
		pop = step{request: request("XREAD", "BLOCK", "20000", "STREAMS", key, "0"), want: c.xreadReply(key, token), dependsOnData: true, mayBeNull: true}
		push = expect(bulk("1-1"), "XADD", key, "1-1", "f", token)
	}
	since := c.run.snapshotFaults()
	steps := append(c.randomPipeline(c.rng.IntN(3)), pop)
	steps = append(steps, c.randomPipeline(c.rng.IntN(3))...)
	c.send(steps)
	c.maybePause()
	if err := c.withSecondConn(func(second *conn) error { return second.roundTrip(push) }); err != nil {
		return err
	}
	for _, st := range steps {
		if err := c.checkReply(st, since); err != nil {
			return err
		}
	}
	return nil
}

// xreadReply returns the expected XREAD reply for a single entry.
func (c *conn) xreadReply(key, token string) string {
	entry := array(bulk("1-1"), array(bulk("f"), bulk(token)))
	if c.proto == 3 {
		return "%1\r\n" + bulk(key) + array(entry)
	}
	return array(array(bulk(key), array(entry)))
}

// doStream reads one of the client's streams, with and without blocking.
func (c *conn) doStream() error {
	key, token := c.freshKey("x"), c.token()
	want := c.xreadReply(key, token)
	steps := append(c.randomPipeline(c.rng.IntN(3)), expect(bulk("1-1"), "XADD", key, "1-1", "f", token))
	steps = append(steps, expectStored(want, "XREAD", "BLOCK", "5000", "STREAMS", key, "0"),
		step{request: request("XREAD", "BLOCK", "10", "STREAMS", key, "1-1"), want: c.nullArray()},
		expectStored(want, "XREAD", "STREAMS", key, "0"), expectStored(integer(1), "DEL", key))
	return c.roundTrip(append(steps, c.randomPipeline(c.rng.IntN(3))...)...)
}

// subscriptionReply returns the expected reply to SUBSCRIBE or UNSUBSCRIBE.
func (c *conn) subscriptionReply(kind, channel string, n int) string {
	f := array(bulk(kind), bulk(channel), integer(n))
	if c.proto == 3 {
		return ">" + f[1:]
	}
	return f
}

// doPubSub subscribes to a private channel and publishes to it on a second connection. Exactly the
// published messages must arrive.
func (c *conn) doPubSub() error {
	channel, since := c.token(), c.run.snapshotFaults()
	if err := c.roundTrip(expect(c.subscriptionReply("subscribe", channel, 1), "SUBSCRIBE", channel)); err != nil {
		return err
	}
	c.subscribed, c.messages = true, nil
	defer func() { c.subscribed = false }()
	c.maybePause()
	var sent []string
	err := c.withSecondConn(func(second *conn) error {
		var steps []step
		for range 1 + c.rng.IntN(10) {
			payload := c.payload(c.randomSize(2 << 10))
			sent = append(sent, channel+" "+payload)
			steps = append(steps, step{request: request("PUBLISH", channel, payload), want: integer(1), dependsOnData: true, match: func(f string) bool {
				return f == integer(1) || !c.run.noFaultSince(since) && f == integer(0)
			}})
		}
		return second.roundTrip(steps...)
	})
	if err != nil {
		return err
	}
	steps := []step{}
	if c.proto == 3 {
		steps = c.randomPipeline(c.rng.IntN(3))
	} else if c.chance(50) {
		payload := c.token()
		steps = append(steps, expect(array(bulk("pong"), bulk(payload)), "PING", payload))
	}
	steps = append(steps, expect(c.subscriptionReply("unsubscribe", channel, 0), "UNSUBSCRIBE", channel))
	if err := c.roundTrip(steps...); err != nil {
		return err
	}
	switch noFault := c.run.noFaultSince(since); {
	case noFault && !slices.Equal(c.messages, sent):
		return c.reportMismatch("received messages %q, want %q", c.messages, sent)
	case !isSubsequence(c.messages, sent):
		return c.reportMismatch("received messages %q, want a subsequence of %q", c.messages, sent)
	}
	return nil
}

// doMonitor runs MONITOR on a second connection. A command sent on this connection must appear
// there exactly once.
func (c *conn) doMonitor() error {
	return c.withSecondConn(func(second *conn) error {
		since, token := c.run.snapshotFaults(), c.token()
		if err := second.roundTrip(expect(okReply, "MONITOR")); err != nil {
			return err
		}
		second.monitoring = true
		c.maybePause()
		if err := c.roundTrip(expect(okReply, "SET", c.freshKey("m"), token, "PX", keyTTL)); err != nil {
			return err
		}
		second.send([]step{expect("+RESET\r\n", "RESET")})
		for seen := 0; ; {
			switch f, err := second.readFrame(); {
			case errors.Is(err, errProxyClosed) && !c.run.noFaultSince(since):
				return nil
			case err != nil:
				return err
			case strings.Contains(f, token):
				seen++
			case f == "+RESET\r\n" && seen != 1 && c.run.noFaultSince(since):
				return second.reportMismatch("MONITOR showed %d lines containing %s, want 1", seen, token)
			case f == "+RESET\r\n":
				return nil
			}
		}
	})
}

// isSubsequence reports whether the elements of sub appear in all in the same order.
func isSubsequence(sub, all []string) bool {
	for _, s := range sub {
		i := slices.Index(all, s)
		if i < 0 {
			return false
		}
		all = all[i+1:]
	}
	return true
}

// doTracking enables client tracking and checks the invalidations for one of the client's keys.
func (c *conn) doTracking() error {
	if c.proto != 3 {
		if err := c.roundTrip(expectPrefix("%7\r\n", "HELLO", "3")); err != nil {
			return err
		}
		c.proto = 3
	}
	since := c.run.snapshotFaults()
	key := c.freshKey("t")
	steps := []step{c.maybeInline(expect(okReply, "CLIENT", "TRACKING", "on")), c.setKey(key, c.token())}
	v := c.values[c.qualifiedKey(key)]
	steps = append(steps, expectStored(bulk(v.text), "GET", key), c.setKey(key, c.token()))
	token := c.token()
	steps = append(steps, expect(bulk(token), "PING", token))
	if err := c.roundTrip(steps...); err != nil {
		return err
	}
	if c.run.noFaultSince(since) && !c.invalidated[key] {
		return c.reportMismatch("no invalidation for %s, only for %v", key, c.invalidated)
	}
	for invalidatedKey := range c.invalidated {
		if !strings.Contains(invalidatedKey, c.marker) {
			return c.reportMismatch("FOREIGN: received an invalidation for another client's key %s", invalidatedKey)
		}
	}
	clear(c.invalidated)
	if c.chance(70) {
		steps = []step{c.maybeInline(expect(okReply, "CLIENT", "TRACKING", "off"))}
		if c.chance(70) {
			steps = append(steps, expect("+RESET\r\n", "RESET"))
			c.proto, c.db, c.user, c.name = 2, 0, 0, ""
		}
		return c.roundTrip(steps...)
	}
	return nil
}

// maybeInline sometimes rewrites the request as an inline command.
func (c *conn) maybeInline(st step) step {
	if c.chance(30) {
		var args []string
		for _, a := range respclient.Decode(st.request).Elems {
			args = append(args, a.Text)
		}
		st.request = strings.Join(args, " ") + "\r\n"
	}
	return st
}
