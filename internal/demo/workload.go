package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"holdfast/internal/redistest"
)

const (
	numWriters       = 4
	writeInterval    = 2 * time.Millisecond
	idleName         = "idle-client"
	channel          = "news"
	writesPerPublish = 10 // a writer publishes one message per this many writes
	// clientTimeout is longer than holdfast's hold.max_wait, so that a client sees holdfast's reply
	// instead of timing out.
	clientTimeout = 40 * time.Second
)

// workload is the set of all clients. They are plain go-redis clients with one connection each,
// know a single Redis address, and never retry a command.
type workload struct {
	writers    []*writer
	subscriber *client
	messages   atomic.Int64
	idle       *client
	cancel     context.CancelFunc
	running    sync.WaitGroup
}

// client is a Redis client that counts its connections.
type client struct {
	*redis.Client
	dials atomic.Int64
}

func newClient(address string) *client {
	m := &client{}
	m.Client = redis.NewClient(&redis.Options{
		Addr: address, PoolSize: 1, MaxRetries: -1, ReadTimeout: clientTimeout, WriteTimeout: clientTimeout,
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			m.dials.Add(1)
			return new(net.Dialer).DialContext(ctx, network, addr)
		},
	})
	return m
}

// reconnects returns how often the client had to reconnect.
func (m *client) reconnects() int { return max(int(m.dials.Load())-1, 0) }

// startWorkload starts all clients and waits until they are running.
func startWorkload(ctx context.Context, address string) (*workload, error) {
	ctx, cancel := context.WithCancel(ctx)
	c := &workload{subscriber: newClient(address), idle: newClient(address), cancel: cancel}
	if err := c.idle.Do(ctx, "CLIENT", "SETNAME", idleName).Err(); err != nil {
		c.stop()
		return nil, fmt.Errorf("idle client: %w", err)
	}
	sub := c.subscriber.Subscribe(ctx, channel)
	if _, err := sub.Receive(ctx); err != nil {
		c.stop()
		return nil, fmt.Errorf("subscriber: %w", err)
	}
	c.running.Go(func() { c.countMessages(ctx, sub) })
	for i := range numWriters {
		w := &writer{client: newClient(address), key: "demo:" + strconv.Itoa(i)}
		c.writers = append(c.writers, w)
		c.running.Go(func() { w.run(ctx) })
	}
	return c, c.awaitProgress(ctx)
}

// stop stops all clients and waits for them. It may be called twice.
func (c *workload) stop() {
	c.cancel()
	_ = c.subscriber.Close() // the subscriber blocks on its next message and ignores ctx
	_ = c.idle.Close()
	for _, w := range c.writers {
		_ = w.Close()
	}
	c.running.Wait()
}

// countMessages counts the subscriber's messages until ctx is done.
func (c *workload) countMessages(ctx context.Context, sub *redis.PubSub) {
	defer sub.Close()
	incoming := sub.Channel()
	for {
		select {
		case <-ctx.Done():
			return
		case m := <-incoming:
			if m != nil {
				c.messages.Add(1)
			}
		}
	}
}

// checkIdleClient checks that the connection that was idle during all failovers still has the name
// set at the start.
func (c *workload) checkIdleClient(ctx context.Context) error {
	name, err := c.idle.ClientGetName(ctx).Result()
	switch {
	case err != nil:
		return fmt.Errorf("idle client: %w", err)
	case name != idleName:
		return fmt.Errorf("idle client: connection name changed from %q to %q", idleName, name)
	}
	return nil
}

// writer appends numbers to its own list, one at a time.
type writer struct {
	*client
	key string

	mu          sync.Mutex // guards the fields below
	acked       []int
	replies     int
	errors      int
	lastError   string
	lastReplyAt time.Time // time of the last successful reply
	maxGap      time.Duration
}

// run writes until ctx is done.
func (w *writer) run(ctx context.Context) {
	tick := time.NewTicker(writeInterval)
	defer tick.Stop()
	for n := 0; ; n++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		w.recordReply(ctx, n, w.RPush(ctx, w.key, n).Err())
		if n%writesPerPublish == 0 {
			w.recordReply(ctx, -1, w.Publish(ctx, channel, n).Err())
		}
	}
}

// recordReply records the result of one command. n is the number written, or -1 for PUBLISH.
func (w *writer) recordReply(ctx context.Context, n int, err error) {
	if ctx.Err() != nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if err != nil {
		w.errors++
		w.lastError = err.Error()
		return
	}
	w.replies++
	if n >= 0 {
		w.acked = append(w.acked, n)
	}
	if !w.lastReplyAt.IsZero() {
		w.maxGap = max(w.maxGap, now.Sub(w.lastReplyAt))
	}
	w.lastReplyAt = now
}

// clientStats summarizes what the clients have seen so far.
type clientStats struct {
	replies, errors         int
	maxGap                  time.Duration // longest time between two successful replies to one writer
	connections, reconnects int
	messages                int64
}

func (c *workload) stats() clientStats {
	t := clientStats{
		connections: len(c.writers) + 2, reconnects: c.subscriber.reconnects() + c.idle.reconnects(),
		messages: c.messages.Load(),
	}
	for _, w := range c.writers {
		w.mu.Lock()
		t.replies += w.replies
		t.errors += w.errors
		t.maxGap = max(t.maxGap, w.maxGap)
		w.mu.Unlock()
		t.reconnects += w.reconnects()
	}
	return t
}

// resetGap resets every writer's maxGap.
func (c *workload) resetGap() {
	for _, w := range c.writers {
		w.mu.Lock()
		w.maxGap = 0
		w.mu.Unlock()
	}
}

// lastError returns the last error of the first writer that had one.
func (c *workload) lastError() (last string) {
	for _, w := range c.writers {
		w.mu.Lock()
		last = cmp.Or(last, w.lastError)
		w.mu.Unlock()
	}
	return last
}

// awaitProgress waits until every writer has received another successful reply.
func (c *workload) awaitProgress(ctx context.Context) error {
	tick := time.NewTicker(writeInterval)
	defer tick.Stop()
	since := time.Now()
	for _, w := range c.writers {
		for !w.repliedSince(since) {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return fmt.Errorf("writer %s is not getting replies: %w", w.key, ctx.Err())
			}
		}
	}
	return nil
}

func (w *writer) repliedSince(t time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lastReplyAt.After(t)
}

// writeCheck is the result of verifyWrites.
type writeCheck struct{ acknowledged, missing, duplicates int }

// verifyWrites looks up every write acknowledged so far. It queries the node directly, not through
// holdfast.
func (c *workload) verifyWrites(ctx context.Context, node *redistest.Node) (f writeCheck, err error) {
	for _, w := range c.writers {
		w.mu.Lock()
		acked := w.acked[:len(w.acked):len(w.acked)]
		w.mu.Unlock()
		reply, err := node.Do(ctx, "LRANGE", w.key, 0, -1)
		if err != nil {
			return f, err
		}
		list, _ := reply.([]any)
		counts := make(map[string]int, len(list))
		for _, e := range list {
			counts[fmt.Sprint(e)]++
		}
		for _, n := range counts {
			if n > 1 {
				f.duplicates++
			}
		}
		for _, n := range acked {
			if counts[strconv.Itoa(n)] == 0 {
				f.missing++
			}
		}
		f.acknowledged += len(acked)
	}
	return f, nil
}
