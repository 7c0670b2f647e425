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

	"holdfast/internal/testkit/redistest"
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
	c := &client{}
	c.Client = redis.NewClient(&redis.Options{
		Addr: address, PoolSize: 1, MaxRetries: -1, ReadTimeout: clientTimeout, WriteTimeout: clientTimeout,
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			c.dials.Add(1)
			return new(net.Dialer).DialContext(ctx, network, addr)
		},
	})
	return c
}

// reconnects returns how often the client had to reconnect.
func (c *client) reconnects() int { return max(int(c.dials.Load())-1, 0) }

// startWorkload starts all clients and waits until they are running.
func startWorkload(ctx context.Context, address string) (*workload, error) {
	ctx, cancel := context.WithCancel(ctx)
	load := &workload{subscriber: newClient(address), idle: newClient(address), cancel: cancel}
	if err := load.idle.Do(ctx, "CLIENT", "SETNAME", idleName).Err(); err != nil {
		load.stop()
		return nil, fmt.Errorf("idle client: %w", err)
	}
	sub := load.subscriber.Subscribe(ctx, channel)
	if _, err := sub.Receive(ctx); err != nil {
		load.stop()
		return nil, fmt.Errorf("subscriber: %w", err)
	}
	load.running.Go(func() { load.countMessages(ctx, sub) })
	for i := range numWriters {
		w := &writer{client: newClient(address), key: "demo:" + strconv.Itoa(i)}
		load.writers = append(load.writers, w)
		load.running.Go(func() { w.run(ctx) })
	}
	return load, load.awaitProgress(ctx)
}

// stop stops all clients and waits for them. It may be called twice.
func (load *workload) stop() {
	load.cancel()
	_ = load.subscriber.Close() // the subscriber blocks on its next message and ignores ctx
	_ = load.idle.Close()
	for _, w := range load.writers {
		_ = w.Close()
	}
	load.running.Wait()
}

// countMessages counts the subscriber's messages until ctx is done.
func (load *workload) countMessages(ctx context.Context, sub *redis.PubSub) {
	defer sub.Close()
	incoming := sub.Channel()
	for {
		select {
		case <-ctx.Done():
			return
		case m := <-incoming:
			if m != nil {
				load.messages.Add(1)
			}
		}
	}
}

// checkIdleClient checks that the connection that was idle during all failovers still has the name
// set at the start.
func (load *workload) checkIdleClient(ctx context.Context) error {
	name, err := load.idle.ClientGetName(ctx).Result()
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
	maxReplyGap time.Duration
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
		w.maxReplyGap = max(w.maxReplyGap, now.Sub(w.lastReplyAt))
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

func (load *workload) stats() clientStats {
	stats := clientStats{
		connections: len(load.writers) + 2, reconnects: load.subscriber.reconnects() + load.idle.reconnects(),
		messages: load.messages.Load(),
	}
	for _, w := range load.writers {
		w.mu.Lock()
		stats.replies += w.replies
		stats.errors += w.errors
		stats.maxGap = max(stats.maxGap, w.maxReplyGap)
		w.mu.Unlock()
		stats.reconnects += w.reconnects()
	}
	return stats
}

// resetGap resets every writer's maxGap.
func (load *workload) resetGap() {
	for _, w := range load.writers {
		w.mu.Lock()
		w.maxReplyGap = 0
		w.mu.Unlock()
	}
}

// lastError returns the last error of the first writer that had one.
func (load *workload) lastError() (last string) {
	for _, w := range load.writers {
		w.mu.Lock()
		last = cmp.Or(last, w.lastError)
		w.mu.Unlock()
	}
	return last
}

// awaitProgress waits until every writer has received another successful reply.
func (load *workload) awaitProgress(ctx context.Context) error {
	tick := time.NewTicker(writeInterval)
	defer tick.Stop()
	since := time.Now()
	for _, w := range load.writers {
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
func (load *workload) verifyWrites(ctx context.Context, node *redistest.Node) (check writeCheck, err error) {
	for _, w := range load.writers {
		w.mu.Lock()
		acked := w.acked[:len(w.acked):len(w.acked)]
		w.mu.Unlock()
		reply, err := node.Do(ctx, "LRANGE", w.key, 0, -1)
		if err != nil {
			return check, err
		}
		list, _ := reply.([]any)
		counts := make(map[string]int, len(list))
		for _, e := range list {
			counts[fmt.Sprint(e)]++
		}
		for _, n := range counts {
			if n > 1 {
				check.duplicates++
			}
		}
		for _, n := range acked {
			if counts[strconv.Itoa(n)] == 0 {
				check.missing++
			}
		}
		check.acknowledged += len(acked)
	}
	return check, nil
}
