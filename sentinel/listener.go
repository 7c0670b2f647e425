package sentinel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"holdfast/loglimit"
)

// pingInterval is how often a quiet subscription is checked. Without an answer within the timeout
// it is given up, because a half-open connection looks like a quiet one.
const pingInterval = time.Second

// eventFloodBackoff is how long a Sentinel is only polled after it has sent events without end.
const eventFloodBackoff = time.Minute

// subscriptionState is the state of the subscription.
type subscriptionState struct {
	subscribed  bool
	id          string    // the Sentinel that sends the events
	lastEventAt time.Time // when the last event came
	events      uint64
	failures    uint64
	err         string
}

// subscribeLoop keeps a subscription open until ctx ends.
func (w *watcher) subscribeLoop(ctx context.Context) {
	var retry backoff
	var logLimit loglimit.Limit
	for ctx.Err() == nil {
		err := w.subscribe(ctx, &retry, &logLimit)
		if ctx.Err() != nil {
			return
		}
		w.recordUnsubscribed(err)
		if w.pollState.Load().connected { // otherwise the poller reports the problem
			w.logProblem(&logLimit, "events", fmt.Errorf("the events of the Sentinel do not arrive: %s", describeError(err)))
		}
		wait := retry.next(err)
		if errors.Is(err, errEventFlood) {
			wait = eventFloodBackoff
		}
		sleep(ctx, wait, nil)
	}
}

// recordUnsubscribed records why the subscription has ended.
func (w *watcher) recordUnsubscribed(err error) {
	last := *w.subscription.Load()
	last.subscribed, last.err = false, describeError(err)
	last.failures++
	w.subscription.Store(&last)
}

// subscribe receives events over one connection until it breaks.
func (w *watcher) subscribe(ctx context.Context, retry *backoff, logLimit *loglimit.Limit) error {
	conf := w.group.conf
	peers := w.group.sentinels
	peers.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := w.group.sentinels.Dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return wrapEventConn(c), nil
	}
	c, err := peers.Connect(ctx, w.addr, conf.Login, time.Duration(conf.Timeout))
	if err != nil {
		return err
	}
	defer c.Close()
	w.eventConn.Store(asEventConn(c.Conn))
	defer w.eventConn.Store(nil)
	start := time.Now()
	id, _, err := w.queryID(c)
	if err != nil {
		return err
	}
	if _, err := c.Ask("PSUBSCRIBE", "*"); err != nil {
		return err
	}
	if err := w.checkSameSentinel(id); err != nil {
		return err
	}
	logLimit.Over("events")
	w.dispatchEvent(ctx, id, eventSubscribed, "")
	for {
		message, err := c.Await(pingInterval)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			message, err = c.Ask("PING") // an event that arrives first proves as much
		}
		if err == nil {
			err = w.checkSameSentinel(id)
		}
		if err != nil {
			return err
		}
		retry.resetIfStable(start)
		switch words, err := message.Strings(); {
		case err != nil:
			return err
		case len(words) == 4 && words[0] == "pmessage":
			w.dispatchEvent(ctx, id, words[2], words[3])
		case len(words) != 2 || words[0] != "pong":
			return fmt.Errorf("malformed message: %q", words)
		}
	}
}

// checkSameSentinel returns an error if the events come from another Sentinel than the one that is
// polled. Behind a balancer, each new connection may lead to a different one.
func (w *watcher) checkSameSentinel(id string) error {
	if polled := w.pollState.Load(); polled.connected && polled.id != id {
		return fmt.Errorf("this address leads to several Sentinels: %.8s answers polls, and %.8s sends events", polled.id, id)
	}
	return nil
}

// receivesEvents reports whether events of the polled Sentinel arrive.
func (w *watcher) receivesEvents() bool {
	sub := w.subscription.Load()
	return sub.subscribed && sub.id == w.pollState.Load().id
}

// dispatchEvent passes an event to the masters that it concerns.
func (w *watcher) dispatchEvent(ctx context.Context, id, channel, payload string) {
	e := parseEvent(channel, payload, w.group.resolver.resolveCached)
	e.via, e.id, e.receivedAt = w.addr, id, time.Now()
	last := *w.subscription.Load()
	last.subscribed, last.id, last.err = true, id, ""
	if channel != eventSubscribed {
		last.lastEventAt, last.events = e.receivedAt, last.events+1
	}
	w.subscription.Store(&last)
	if e.name != "" {
		if t := w.group.trackers[e.name]; t != nil {
			t.sendEvent(ctx, e)
		}
		return
	}
	for _, t := range w.group.trackers {
		t.sendEvent(ctx, e)
	}
}
