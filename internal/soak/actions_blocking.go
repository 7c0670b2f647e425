package soak

import (
	"errors"
	"slices"
	"strings"
	"time"

	"holdfast/internal/respclient"
)

// This file has the actions that block or receive push messages.

const slowReadDelay = 5 * time.Millisecond

// doBlockingRead blocks on one of the client's lists or streams. The element is pushed beforehand
// or by a second connection.
func (k *conn) doBlockingRead() error {
	key, t := k.freshKey("q"), k.token()
	pop := step{request: request(k.pick("BLPOP", "BRPOP"), key, "20"), want: array(bulk(key), bulk(t)), dependsOnData: true, mayBeNull: true}
	push := step{request: request("RPUSH", key, t), match: func(f string) bool {
		return f == integer(1) || f == integer(0) // some servers return 0 if a blocked client took the element immediately
	}}
	switch k.rng.IntN(4) {
	case 0:
		steps := append(k.randomPipeline(k.rng.IntN(3)), expect(integer(1), "RPUSH", key, t), pop)
		return k.roundTrip(append(steps, k.randomPipeline(k.rng.IntN(3))...)...)
	case 1:
		timedOutPop := step{request: request("BLPOP", key, "0.02"), want: k.nullArray()}
		return k.roundTrip(timedOutPop, expect(bulk(t), "ECHO", t))
	case 2:
		pop = step{request: request("XREAD", "BLOCK", "20000", "STREAMS", key, "0"), want: k.xreadReply(key, t), dependsOnData: true, mayBeNull: true}
		push = expect(bulk("1-1"), "XADD", key, "1-1", "f", t)
	}
	since := k.run.snapshotFaults()
	steps := append(k.randomPipeline(k.rng.IntN(3)), pop)
	steps = append(steps, k.randomPipeline(k.rng.IntN(3))...)
	k.send(steps)
	k.maybePause()
	if err := k.withSecondConn(func(o *conn) error { return o.roundTrip(push) }); err != nil {
		return err
	}
	for _, t := range steps {
		if err := k.checkReply(t, since); err != nil {
			return err
		}
	}
	return nil
}

// xreadReply returns the expected XREAD reply for a single entry.
func (k *conn) xreadReply(key, t string) string {
	entry := array(bulk("1-1"), array(bulk("f"), bulk(t)))
	if k.proto == 3 {
		return "%1\r\n" + bulk(key) + array(entry)
	}
	return array(array(bulk(key), array(entry)))
}

// doStream reads one of the client's streams, with and without blocking.
func (k *conn) doStream() error {
	key, t := k.freshKey("x"), k.token()
	want := k.xreadReply(key, t)
	steps := append(k.randomPipeline(k.rng.IntN(3)), expect(bulk("1-1"), "XADD", key, "1-1", "f", t))
	steps = append(steps, expectStored(want, "XREAD", "BLOCK", "5000", "STREAMS", key, "0"),
		step{request: request("XREAD", "BLOCK", "10", "STREAMS", key, "1-1"), want: k.nullArray()},
		expectStored(want, "XREAD", "STREAMS", key, "0"), expectStored(integer(1), "DEL", key))
	return k.roundTrip(append(steps, k.randomPipeline(k.rng.IntN(3))...)...)
}

// subscriptionReply returns the expected reply to SUBSCRIBE or UNSUBSCRIBE.
func (k *conn) subscriptionReply(what, channel string, n int) string {
	f := array(bulk(what), bulk(channel), integer(n))
	if k.proto == 3 {
		return ">" + f[1:]
	}
	return f
}

// doPubSub subscribes to a private channel and publishes to it on a second connection. Exactly the
// published messages must arrive.
func (k *conn) doPubSub() error {
	channel, since := k.token(), k.run.snapshotFaults()
	if err := k.roundTrip(expect(k.subscriptionReply("subscribe", channel, 1), "SUBSCRIBE", channel)); err != nil {
		return err
	}
	k.subscribed, k.messages = true, nil
	defer func() { k.subscribed = false }()
	k.maybePause()
	var sent []string
	err := k.withSecondConn(func(o *conn) error {
		var steps []step
		for range 1 + k.rng.IntN(10) {
			t := k.payload(k.randomSize(2 << 10))
			sent = append(sent, channel+" "+t)
			steps = append(steps, step{request: request("PUBLISH", channel, t), want: integer(1), dependsOnData: true, match: func(f string) bool {
				return f == integer(1) || !k.run.noFaultSince(since) && f == integer(0)
			}})
		}
		return o.roundTrip(steps...)
	})
	if err != nil {
		return err
	}
	steps := []step{}
	if k.proto == 3 {
		steps = k.randomPipeline(k.rng.IntN(3))
	} else if k.chance(50) {
		t := k.token()
		steps = append(steps, expect(array(bulk("pong"), bulk(t)), "PING", t))
	}
	steps = append(steps, expect(k.subscriptionReply("unsubscribe", channel, 0), "UNSUBSCRIBE", channel))
	if err := k.roundTrip(steps...); err != nil {
		return err
	}
	switch noFault := k.run.noFaultSince(since); {
	case noFault && !slices.Equal(k.messages, sent):
		return k.reportMismatch("received messages %q, want %q", k.messages, sent)
	case !isSubsequence(k.messages, sent):
		return k.reportMismatch("received messages %q, want a subsequence of %q", k.messages, sent)
	}
	return nil
}

// doMonitor runs MONITOR on a second connection. A command sent on this connection must appear
// there exactly once.
func (k *conn) doMonitor() error {
	return k.withSecondConn(func(o *conn) error {
		since, t := k.run.snapshotFaults(), k.token()
		if err := o.roundTrip(expect(okReply, "MONITOR")); err != nil {
			return err
		}
		o.monitoring = true
		k.maybePause()
		if err := k.roundTrip(expect(okReply, "SET", k.freshKey("m"), t, "PX", keyTTL)); err != nil {
			return err
		}
		o.send([]step{expect("+RESET\r\n", "RESET")})
		for seen := 0; ; {
			switch f, err := o.readFrame(); {
			case errors.Is(err, errProxyClosed) && !k.run.noFaultSince(since):
				return nil
			case err != nil:
				return err
			case strings.Contains(f, t):
				seen++
			case f == "+RESET\r\n" && seen != 1 && k.run.noFaultSince(since):
				return o.reportMismatch("MONITOR showed %d lines containing %s, want 1", seen, t)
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
func (k *conn) doTracking() error {
	if k.proto != 3 {
		if err := k.roundTrip(expectPrefix("%7\r\n", "HELLO", "3")); err != nil {
			return err
		}
		k.proto = 3
	}
	since := k.run.snapshotFaults()
	key := k.freshKey("t")
	steps := []step{k.maybeInline(expect(okReply, "CLIENT", "TRACKING", "on")), k.setKey(key, k.token())}
	v := k.values[k.qualifiedKey(key)]
	steps = append(steps, expectStored(bulk(v.text), "GET", key), k.setKey(key, k.token()))
	t := k.token()
	steps = append(steps, expect(bulk(t), "PING", t))
	if err := k.roundTrip(steps...); err != nil {
		return err
	}
	if k.run.noFaultSince(since) && !k.invalidated[key] {
		return k.reportMismatch("no invalidation for %s, only for %v", key, k.invalidated)
	}
	for invalidatedKey := range k.invalidated {
		if !strings.Contains(invalidatedKey, k.marker) {
			return k.reportMismatch("FOREIGN: received an invalidation for %s", invalidatedKey)
		}
	}
	clear(k.invalidated)
	if k.chance(70) {
		steps = []step{k.maybeInline(expect(okReply, "CLIENT", "TRACKING", "off"))}
		if k.chance(70) {
			steps = append(steps, expect("+RESET\r\n", "RESET"))
			k.proto, k.db, k.user, k.name = 2, 0, 0, ""
		}
		return k.roundTrip(steps...)
	}
	return nil
}

// maybeInline sometimes rewrites the request as an inline command.
func (k *conn) maybeInline(t step) step {
	if k.chance(30) {
		var args []string
		for _, a := range respclient.Decode(t.request).Elems {
			args = append(args, a.Text)
		}
		t.request = strings.Join(args, " ") + "\r\n"
	}
	return t
}
