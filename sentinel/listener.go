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

// pingEvery is how often a quiet subscription is checked. Without an answer within the timeout
// it is given up, because a half-open connection looks like a quiet one.
const pingEvery = time.Second

// deafness is how long a Sentinel is only polled after it has sent events without end.
const deafness = time.Minute

// listened is the state of the subscription.
type listened struct {
	subscribed bool
	id         string    // the Sentinel that sends the events
	last       time.Time // when the last event came
	events     uint64
	failures   uint64
	err        string
}

// listen keeps a subscription open until ctx ends.
func (w *watcher) listen(ctx context.Context) {
	var pace backoff
	var complaints loglimit.Limit
	for ctx.Err() == nil {
		err := w.subscribe(ctx, &pace, &complaints)
		if ctx.Err() != nil {
			return
		}
		w.unsubscribed(err)
		if w.asked.Load().connected { // otherwise the poller reports the problem
			w.complain(&complaints, "events", fmt.Errorf("the events of the Sentinel do not arrive: %s", explain(err)))
		}
		wait := pace.next(err)
		if errors.Is(err, errEndless) {
			wait = deafness
		}
		pause(ctx, wait, nil)
	}
}

// unsubscribed records why the subscription has ended.
func (w *watcher) unsubscribed(err error) {
	last := *w.heard.Load()
	last.subscribed, last.err = false, explain(err)
	last.failures++
	w.heard.Store(&last)
}

// subscribe receives events over one connection until it breaks.
func (w *watcher) subscribe(ctx context.Context, pace *backoff, complaints *loglimit.Limit) error {
	conf := w.group.conf
	peers := w.group.peers
	peers.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := w.group.peers.Dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return lend(c), nil
	}
	c, err := peers.Connect(ctx, w.addr, conf.Login, time.Duration(conf.Timeout))
	if err != nil {
		return err
	}
	defer c.Close()
	w.ear.Store(earOf(c.Conn))
	defer w.ear.Store(nil)
	began := time.Now()
	id, _, err := w.identify(c)
	if err != nil {
		return err
	}
	if _, err := c.Ask("PSUBSCRIBE", "*"); err != nil {
		return err
	}
	if err := w.matches(id); err != nil {
		return err
	}
	complaints.Over("events")
	w.deliver(ctx, id, subscribed, "")
	for {
		message, err := c.Await(pingEvery)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			message, err = c.Ask("PING") // an event that arrives first proves as much
		}
		if err == nil {
			err = w.matches(id)
		}
		if err != nil {
			return err
		}
		pace.held(began)
		switch words, err := message.Strings(); {
		case err != nil:
			return err
		case len(words) == 4 && words[0] == "pmessage":
			w.deliver(ctx, id, words[2], words[3])
		case len(words) != 2 || words[0] != "pong":
			return fmt.Errorf("malformed message: %q", words)
		}
	}
}

// matches returns an error if the events come from another Sentinel than the one that is
// polled. Behind a balancer, each new connection may lead to a different one.
func (w *watcher) matches(id string) error {
	if polled := w.asked.Load(); polled.connected && polled.id != id {
		return fmt.Errorf("this address leads to several Sentinels: %.8s answers polls, and %.8s sends events", polled.id, id)
	}
	return nil
}

// hears reports whether events of the polled Sentinel arrive.
func (w *watcher) hears() bool {
	heard := w.heard.Load()
	return heard.subscribed && heard.id == w.asked.Load().id
}

// deliver passes an event to the masters that it concerns.
func (w *watcher) deliver(ctx context.Context, id, channel, payload string) {
	e := parse(channel, payload, w.group.book.known)
	e.via, e.id, e.heard = w.addr, id, time.Now()
	last := *w.heard.Load()
	last.subscribed, last.id, last.err = true, id, ""
	if channel != subscribed {
		last.last, last.events = e.heard, last.events+1
	}
	w.heard.Store(&last)
	if e.name != "" {
		if t := w.group.trackers[e.name]; t != nil {
			t.hear(ctx, e)
		}
		return
	}
	for _, t := range w.group.trackers {
		t.hear(ctx, e)
	}
}
