package vip

import (
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"github.com/vishvananda/netlink"

	"holdfast/loglimit"
)

// netlinkEvent is a link or address notification from the kernel. It is only a hint: the interface
// may have changed again since.
type netlinkEvent struct {
	kind       eventKind
	ifIndex    int        // not set for eventResync
	addr       netip.Addr // for eventAddrAdded and eventAddrRemoved
	isHostAddr bool       // addr is a /32 or /128
}

type eventKind int

const (
	eventLinkChanged eventKind = iota // an interface has changed
	eventAddrAdded                    // an address was added or refreshed
	eventAddrRemoved                  // an address was removed
	eventResync                       // events may have been lost
)

// netlinkWatcher passes netlink events to all routers.
type netlinkWatcher struct {
	routers  []*router
	log      zerolog.Logger
	logLimit loglimit.Limit
}

// netlinkBufferSize is the size in bytes of the kernel's buffer for unread events.
const netlinkBufferSize = 1 << 20

// resubscribeInterval is the minimum time between two subscriptions.
const resubscribeInterval = 100 * time.Millisecond

// run forwards events until ctx is done, and subscribes again whenever some were lost.
func (w *netlinkWatcher) run(ctx context.Context) {
	resubscribed := false
	for ctx.Err() == nil {
		start := time.Now()
		err := w.subscribe(ctx, resubscribed)
		resubscribed = true
		if ctx.Err() == nil {
			w.logLimit.Event(time.Now(), "lost", err.Error(), w.log.Warn()).Err(err).Msg("lost netlink events about interfaces and addresses; subscribing again")
		}
		select {
		case <-ctx.Done():
		case <-time.After(resubscribeInterval - time.Since(start)):
		}
	}
}

// subscribe forwards events until ctx is done or events are lost. It starts with eventResync,
// because the interface may have changed before the subscription.
func (w *netlinkWatcher) subscribe(ctx context.Context, resubscribed bool) error {
	done := make(chan struct{})
	defer close(done)
	var lastErr atomic.Pointer[error] // the library reports a subscription's final error before it closes the channel
	saveErr := func(err error) { lastErr.Store(&err) }
	addrs := make(chan netlink.AddrUpdate)
	links := make(chan netlink.LinkUpdate)
	if err := netlink.AddrSubscribeWithOptions(addrs, done, netlink.AddrSubscribeOptions{ErrorCallback: saveErr, ReceiveBufferSize: netlinkBufferSize}); err != nil {
		return err
	}
	defer discardAsync(addrs)
	if err := netlink.LinkSubscribeWithOptions(links, done, netlink.LinkSubscribeOptions{ErrorCallback: saveErr, ReceiveBufferSize: netlinkBufferSize}); err != nil {
		return err
	}
	defer discardAsync(links)
	if resubscribed {
		w.log.Info().Msg("receiving netlink events about interfaces and addresses again")
	}
	w.broadcast(ctx, netlinkEvent{kind: eventResync})
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case u, open := <-addrs:
			if !open {
				return *lastErr.Load()
			}
			ev := netlinkEvent{kind: eventAddrRemoved, ifIndex: u.LinkIndex, addr: toAddr(u.LinkAddress.IP), isHostAddr: isHostMask(u.LinkAddress.Mask)}
			if u.NewAddr {
				ev.kind = eventAddrAdded
			}
			w.broadcast(ctx, ev)
		case u, open := <-links:
			if !open {
				return *lastErr.Load()
			}
			w.broadcast(ctx, netlinkEvent{kind: eventLinkChanged, ifIndex: int(u.Index)})
		}
	}
}

// discardAsync discards the remaining updates of a subscription, which could otherwise block on its
// channel forever. The goroutine exits when the channel is closed.
func discardAsync[T any](updates <-chan T) {
	go discard(updates)
}

func discard[T any](updates <-chan T) {
	for range updates {
	}
}

// broadcast passes an event to every router, which normally takes microseconds.
func (w *netlinkWatcher) broadcast(ctx context.Context, ev netlinkEvent) {
	for _, r := range w.routers {
		select {
		case r.events <- ev:
		case <-ctx.Done():
			return
		}
	}
}
