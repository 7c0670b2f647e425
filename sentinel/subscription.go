package sentinel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"holdfast/loglimit"
	"holdfast/sentinel/internal/machine"
)

// pingInterval is how often an idle subscription is pinged, because a half-open connection looks
// just like an idle one. The connection is closed if the ping times out.
const pingInterval = time.Second

// eventFloodBackoff is how long to wait before resubscribing to a Sentinel that flooded events. It
// is still polled in the meantime.
const eventFloodBackoff = time.Minute

// subscriptionState is a snapshot of the state of a watcher's subscription.
type subscriptionState struct {
	subscribed  bool
	id          string // id of the Sentinel that sends the events
	lastEventAt time.Time
	events      uint64
	failures    uint64
	err         string
}

// subscribeLoop keeps a subscription open until ctx is done.
func (w *watcher) subscribeLoop(ctx context.Context) {
	var retry backoff
	var logLimit loglimit.Limit
	for ctx.Err() == nil {
		err := w.subscribe(ctx, &retry, &logLimit)
		if ctx.Err() != nil {
			return
		}
		w.recordUnsubscribed(err)
		if w.pollState.Load().connected { // otherwise pollLoop logs the problem
			text := describeError(err)
			logLimit.Event(time.Now(), "events", text, w.log.Warn()).Str("error", text).Msg("cannot receive events from the Sentinel")
		}
		wait := retry.next(err)
		if errors.Is(err, errEventFlood) {
			wait = eventFloodBackoff
		}
		sleep(ctx, wait, nil)
	}
}

// recordUnsubscribed records the error that ended the subscription.
func (w *watcher) recordUnsubscribed(err error) {
	last := *w.subscription.Load()
	last.subscribed, last.err = false, describeError(err)
	last.failures++
	w.subscription.Store(&last)
}

// subscribe receives events on one connection until it fails.
func (w *watcher) subscribe(ctx context.Context, retry *backoff, logLimit *loglimit.Limit) error {
	conf := w.group.conf
	servers := w.dialPolled()
	servers.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := w.group.sentinels.Dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return wrapEventConn(c), nil
	}
	c, err := w.connect(ctx, servers, time.Duration(conf.Timeout))
	if err != nil {
		return err
	}
	defer c.Close()
	w.eventConn.Store(asEventConn(c.Conn.Conn))
	defer w.eventConn.Store(nil)
	start := time.Now()
	if _, err := c.Do("PSUBSCRIBE", "*"); err != nil {
		return err
	}
	if err := w.checkSameSentinel(c); err != nil {
		return err
	}
	logLimit.Reset("events")
	w.dispatchEvent(ctx, c.id, machine.EventSubscribed, "")
	for {
		message, err := c.Await(pingInterval)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			message, err = c.Do("PING") // an event that arrives before the pong also shows that the connection is alive
		}
		if err == nil {
			err = w.checkSameSentinel(c)
		}
		if err != nil {
			return err
		}
		retry.resetIfStable(start)
		switch words, err := message.Strings(); {
		case err != nil:
			return err
		case len(words) == 4 && words[0] == "pmessage":
			w.dispatchEvent(ctx, c.id, words[2], words[3])
		case len(words) != 2 || words[0] != "pong":
			return fmt.Errorf("malformed message: %q", words)
		}
	}
}

// checkSameSentinel returns an error if c leads to a different Sentinel than the polls. Behind a
// load balancer, each new connection may reach a different one.
func (w *watcher) checkSameSentinel(c *sentinelConn) error {
	switch polled := w.pollState.Load(); {
	case !polled.connected:
	case polled.id != c.id:
		return fmt.Errorf("several Sentinels share this address (a load balancer?): %.8s replies to polls, but %.8s sends events", polled.id, c.id)
	case c.id == w.addr && polled.remote != c.remote: // they have no ids
		return fmt.Errorf("several Sentinels share this name: %s replies to polls, but %s sends events", polled.remote, c.remote)
	}
	return nil
}

// receivesEvents reports whether the watcher is subscribed to the Sentinel that it polls.
func (w *watcher) receivesEvents() bool {
	sub := w.subscription.Load()
	return sub.subscribed && sub.id == w.pollState.Load().id
}

// dispatchEvent sends an event to the tracker of its master, or to all trackers if it names no
// master.
func (w *watcher) dispatchEvent(ctx context.Context, id, channel, payload string) {
	e := machine.ParseEvent(channel, payload, w.group.resolver.Cached)
	e.Via, e.ID, e.ReceivedAt = w.addr, id, time.Now()
	last := *w.subscription.Load()
	last.subscribed, last.id, last.err = true, id, ""
	if channel != machine.EventSubscribed {
		last.lastEventAt, last.events = e.ReceivedAt, last.events+1
	}
	w.subscription.Store(&last)
	if e.Name != "" {
		if t := w.group.trackers[e.Name]; t != nil {
			t.sendAndWait(ctx, e)
		}
		return
	}
	for _, t := range w.group.trackers {
		t.sendAndWait(ctx, e)
	}
}
