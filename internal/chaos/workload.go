package chaos

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// DefaultClients is the smallest number of clients that includes every kind.
const DefaultClients = 31

// workload is the set of all clients of a run.
type workload struct {
	*runState
	workers []worker
	counts  map[string]int // number of clients created, by kind

	producers, consumers sync.WaitGroup
}

// newWorkload creates at least n clients. It adds them in groups that work together, cycling
// through all kinds.
func newWorkload(a *runState, n int) *workload {
	c := &workload{runState: a, counts: make(map[string]int)}
	a.slowdown = max(1, (n+DefaultClients-1)/DefaultClients)
	for len(c.workers) < n {
		for _, group := range []func(){
			c.addWriters, c.addReaders, c.addPubSubClients, c.addQueueClients, c.addTransferClients, c.addIncrementers, c.addCacheClients, c.addStandaloneClients,
		} {
			if len(c.workers) < n {
				group()
			}
		}
	}
	return c
}

// newClient creates the next client of a kind.
func (c *workload) newClient(kind string) *client {
	c.counts[kind]++
	return &client{
		runState: c.runState,
		name:     fmt.Sprintf("%s-%d", kind, c.counts[kind]),
		warm:     make(chan struct{}),
		history:  history{errors: make(map[string]int), stateLost: make(map[string]int)},
	}
}

func (c *workload) add(workers ...worker) { c.workers = append(c.workers, workers...) }

func (c *workload) addWriters() {
	for range 8 {
		c.add(newWriter(c.newClient("writer")))
	}
}

func (c *workload) addReaders() {
	a, b, d := newReader(c.newClient("reader")), newReader(c.newClient("reader")), newReader(c.newClient("reader"))
	a.peer, b.peer, d.peer = b, d, a
	c.add(a, b, d)
}

func (c *workload) addPubSubClients() {
	p := c.newClient("publisher")
	topic := "news:" + p.name
	c.add(newPublisher(p, topic),
		newSubscriber(c.newClient("subscriber"), topic, false),
		newSubscriber(c.newClient("psubscriber"), topic, true))
}

func (c *workload) addQueueClients() {
	f := c.newClient("producer")
	key := "queue:" + f.name
	c.add(newQueueProducer(f, key), newQueueConsumer(c.newClient("consumer"), key))
}

func (c *workload) addTransferClients() {
	c.add(newTransferClient(c.newClient("transfer")), newTransferClient(c.newClient("transfer")))
}

func (c *workload) addIncrementers() {
	first := c.newClient("increment")
	shared := &sharedCounter{key: "contest:" + first.name}
	c.add(newIncrementer(first, shared), newIncrementer(c.newClient("increment"), shared), newIncrementer(c.newClient("increment"), shared))
}

func (c *workload) addCacheClients() {
	w := c.newClient("cache-writer")
	key, lastAcked := "cached:"+w.name, new(atomic.Int64)
	c.add(newCacheWriter(w, key, lastAcked), newCacheReader(c.newClient("cache-reader"), key, lastAcked))
}

func (c *workload) addStandaloneClients() {
	c.add(newIdleClient(c.newClient("idle")), newIdleClient(c.newClient("idle")),
		newPipeliner(c.newClient("pipeliner")), newPipeliner(c.newClient("pipeliner")),
		newSelectClient(c.newClient("select")), newNamedClient(c.newClient("named")),
		newOneShotClient(c.newClient("one-shot")), newScriptClient(c.newClient("script")))
}

// start starts all clients. The caller must call stopAndWait.
func (c *workload) start() {
	for _, p := range c.workers {
		if p.isProducer() {
			c.producers.Go(p.run)
		} else {
			c.consumers.Go(p.run)
		}
	}
}

// warmUpTimeout limits the wait for every client's first correct reply. Only subscribers and queue
// consumers may depend on another client for theirs.
const warmUpTimeout = 20 * time.Second

// awaitWarmUp waits until every client has received a correct reply.
func (c *workload) awaitWarmUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, warmUpTimeout)
	defer cancel()
	var notReady []string
	for _, p := range c.workers {
		select {
		case <-p.base().warm:
			continue
		case <-ctx.Done():
		}
		select {
		case <-p.base().warm:
		default:
			notReady = append(notReady, p.base().name)
		}
	}
	if notReady != nil {
		return fmt.Errorf("clients got no correct reply before the fault was injected: %s", strings.Join(notReady, ", "))
	}
	return nil
}

// stopAndWait stops the producers, then the consumers, and waits for them. It takes at most twice
// the reply timeout.
func (c *workload) stopAndWait() {
	close(c.stop)
	c.producers.Wait()
	close(c.drain)
	c.consumers.Wait()
	for _, p := range c.workers {
		p.base().disconnect()
	}
}

// clients returns all clients with their histories.
func (c *workload) clients() []*client {
	all := make([]*client, len(c.workers))
	for i, p := range c.workers {
		all[i] = p.base()
	}
	return all
}
