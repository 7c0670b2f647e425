package chaos

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// DefaultClients is the number of clients of which every kind has at least one.
const DefaultClients = 31

// workload is all clients of a run.
type workload struct {
	*runState
	workers []worker
	counts  map[string]int // clients so far, by kind

	producers, consumers sync.WaitGroup
}

// newWorkload makes at least n clients: a troupe, then more of the same, in groups
// that belong together.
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

// newClient makes the next client of a kind.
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
	f := c.newClient("feeder")
	key := "queue:" + f.name
	c.add(newQueueProducer(f, key), newQueueConsumer(c.newClient("waiter"), key))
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
	w := c.newClient("changer")
	key, lastAcked := "cached:"+w.name, new(atomic.Int64)
	c.add(newCacheWriter(w, key, lastAcked), newCacheReader(c.newClient("cacher"), key, lastAcked))
}

func (c *workload) addStandaloneClients() {
	c.add(newIdleClient(c.newClient("idler")), newIdleClient(c.newClient("idler")),
		newPipeliner(c.newClient("pipeliner")), newPipeliner(c.newClient("pipeliner")),
		newSelectClient(c.newClient("selector")), newNamedClient(c.newClient("namer")),
		newOneShotClient(c.newClient("newcomer")), newScriptClient(c.newClient("scripter")))
}

// start sets all clients going. The crew must be finished.
func (c *workload) start() {
	for _, p := range c.workers {
		if p.isProducer() {
			c.producers.Go(p.run)
		} else {
			c.consumers.Go(p.run)
		}
	}
}

// warmUpTimeout bounds the time until every client has had its first right reply; only
// subscribers and waiters may need somebody else for that.
const warmUpTimeout = 20 * time.Second

// awaitWarmUp waits until every client has had its first right reply.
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
		return fmt.Errorf("the endpoint does not serve everybody, even without a fault: %s", strings.Join(notReady, ", "))
	}
	return nil
}

// stopAndWait tells the clients to stop, sources before sinks, and waits for them: no
// longer than their patience for one reply, twice.
func (c *workload) stopAndWait() {
	close(c.stop)
	c.producers.Wait()
	close(c.drain)
	c.consumers.Wait()
	for _, p := range c.workers {
		p.base().disconnect()
	}
}

// clients returns all clients, and so all evidence.
func (c *workload) clients() []*client {
	all := make([]*client, len(c.workers))
	for i, p := range c.workers {
		all[i] = p.base()
	}
	return all
}
