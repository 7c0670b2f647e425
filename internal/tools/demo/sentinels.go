package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"holdfast/internal/testkit/redistest"
)

// eventDescriptions lists the Sentinel events that the demo prints. It ignores all others.
var eventDescriptions = map[string]string{
	"+sdown":          "one Sentinel considers the master down",
	"+odown":          "a quorum agrees that the master is down",
	"+try-failover":   "failover started",
	"+elected-leader": "this Sentinel leads the failover",
	"+selected-slave": "replica selected for promotion",
	"+promoted-slave": "replica promoted to master",
	"+switch-master":  "this Sentinel switched to the new master",
}

// watcher prints Sentinel events as they arrive.
type watcher struct {
	cluster   *redistest.Cluster
	startedAt time.Time
	cancel    context.CancelFunc
	running   sync.WaitGroup

	mu   sync.Mutex // guards the fields below
	out  io.Writer
	seen map[string]bool
}

// watchSentinels prints the events of all Sentinels until stop is called. It returns once all
// subscriptions are active, so that no event is missed. Printed times are relative to that moment.
func watchSentinels(ctx context.Context, c *redistest.Cluster, out io.Writer) *watcher {
	ctx, cancel := context.WithCancel(ctx)
	w := &watcher{cluster: c, cancel: cancel, out: out, seen: make(map[string]bool)}
	clients := make([]*redis.SentinelClient, len(c.Sentinels))
	events := make([]*redis.PubSub, len(c.Sentinels))
	for i, s := range c.Sentinels {
		clients[i] = redis.NewSentinelClient(&redis.Options{Addr: s.Addr})
		events[i] = clients[i].PSubscribe(ctx, "*")
		_, _ = events[i].Receive(ctx) // ignore an unreachable Sentinel; the others still report events
	}
	w.startedAt = time.Now()
	for i, s := range c.Sentinels {
		w.running.Go(func() { w.follow(ctx, s.Name, clients[i], events[i]) })
	}
	return w
}

// follow handles one subscription until ctx is done.
func (w *watcher) follow(ctx context.Context, name string, client *redis.SentinelClient, events *redis.PubSub) {
	defer client.Close()
	defer events.Close()
	incoming := events.Channel()
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-incoming:
			if e != nil {
				w.printEvent(name, e.Channel, e.Payload)
			}
		}
	}
}

// printEvent prints the first event of each kind, and every Sentinel's +switch-master.
func (w *watcher) printEvent(sentinel, kind, payload string) {
	fields := strings.Fields(payload)
	if kind == "+sdown" && fields[0] != "master" {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if eventDescriptions[kind] == "" || w.seen[kind] && kind != "+switch-master" {
		return
	}
	w.seen[kind] = true
	fmt.Fprintf(w.out, "   %6d ms  %-10s  %-15s  %s%s\n",
		time.Since(w.startedAt).Milliseconds(), sentinel, kind, eventDescriptions[kind], w.nodeSuffix(kind, fields))
}

// nodeSuffix returns ": " and the name of the node that an event refers to, or "" if there is none.
func (w *watcher) nodeSuffix(kind string, fields []string) string {
	at := -1
	switch kind { // slave <name> <host> <port> ..., or <master> <old host> <old port> <new host> <new port>
	case "+selected-slave", "+promoted-slave":
		at = 2
	case "+switch-master":
		at = 3
	}
	if at < 0 || len(fields) < at+2 {
		return ""
	}
	if n := w.cluster.NodeAt(fields[at] + ":" + fields[at+1]); n != nil {
		return ": " + n.Name
	}
	return ""
}

// stop closes all subscriptions. It may be called twice.
func (w *watcher) stop() {
	w.cancel()
	w.running.Wait()
}
