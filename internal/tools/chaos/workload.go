package chaos

import (
	"context"
	"fmt"
	"net"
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
func newWorkload(state *runState, n int) *workload {
	load := &workload{runState: state, counts: make(map[string]int)}
	state.slowdown *= max(1, (n+DefaultClients-1)/DefaultClients)
	for len(load.workers) < n {
		for _, group := range []func(){
			load.addWriters, load.addReaders, load.addPubSubClients, load.addQueueClients, load.addTransferClients, load.addIncrementers, load.addCacheClients, load.addStandaloneClients,
		} {
			if len(load.workers) < n {
				group()
			}
		}
	}
	return load
}

// newClient creates the next client of a kind.
func (load *workload) newClient(kind string) *client {
	load.counts[kind]++
	return &client{
		runState: load.runState,
		name:     fmt.Sprintf("%s-%d", kind, load.counts[kind]),
		warm:     make(chan struct{}),
		history:  history{errors: make(map[string]int), stateLost: make(map[string]int)},
	}
}

func (load *workload) add(workers ...worker) { load.workers = append(load.workers, workers...) }

func (load *workload) addWriters() {
	for range 8 {
		load.add(newWriter(load.newClient("writer")))
	}
}

// addWritersOfEachKind adds clients that write in different ways, and all connect with dial.
func (load *workload) addWritersOfEachKind(dial func(context.Context) (net.Conn, error)) {
	client := func(kind string) *client {
		c := load.newClient(kind)
		c.ownDial = dial
		return c
	}
	watcher := client("increment")
	load.add(newWriter(client("writer")), newWriter(client("writer")), newPipeliner(client("pipeliner")), newScriptClient(client("script")),
		newTransferClient(client("transfer")), newIncrementer(watcher, &sharedCounter{key: "counter:" + watcher.name}))
}

func (load *workload) addReaders() {
	a, b, c := newReader(load.newClient("reader")), newReader(load.newClient("reader")), newReader(load.newClient("reader"))
	a.peer, b.peer, c.peer = b, c, a
	load.add(a, b, c)
}

func (load *workload) addPubSubClients() {
	p := load.newClient("publisher")
	topic := "news:" + p.name
	load.add(newPublisher(p, topic),
		newSubscriber(load.newClient("subscriber"), topic, false),
		newSubscriber(load.newClient("psubscriber"), topic, true))
}

func (load *workload) addQueueClients() {
	producer := load.newClient("producer")
	key := "queue:" + producer.name
	load.add(newQueueProducer(producer, key), newQueueConsumer(load.newClient("consumer"), key))
}

func (load *workload) addTransferClients() {
	load.add(newTransferClient(load.newClient("transfer")), newTransferClient(load.newClient("transfer")))
}

func (load *workload) addIncrementers() {
	first := load.newClient("increment")
	shared := &sharedCounter{key: "counter:" + first.name}
	load.add(newIncrementer(first, shared), newIncrementer(load.newClient("increment"), shared), newIncrementer(load.newClient("increment"), shared))
}

func (load *workload) addCacheClients() {
	writer := load.newClient("cache-writer")
	key, lastAcked := "cached:"+writer.name, new(atomic.Int64)
	load.add(newCacheWriter(writer, key, lastAcked), newCacheReader(load.newClient("cache-reader"), key, lastAcked))
}

func (load *workload) addStandaloneClients() {
	load.add(newIdleClient(load.newClient("idle")), newIdleClient(load.newClient("idle")),
		newPipeliner(load.newClient("pipeliner")), newPipeliner(load.newClient("pipeliner")),
		newSelectClient(load.newClient("select")), newNamedClient(load.newClient("named")),
		newOneShotClient(load.newClient("one-shot")), newScriptClient(load.newClient("script")))
}

// start starts all clients. The caller must call stopAndWait.
func (load *workload) start() {
	for _, w := range load.workers {
		if w.isProducer() {
			load.producers.Go(w.run)
		} else {
			load.consumers.Go(w.run)
		}
	}
}

// warmUpTimeout limits the wait for every client's first correct reply. Only subscribers and queue
// consumers may depend on another client for theirs.
const warmUpTimeout = 20 * time.Second

// awaitWarmUp waits until every client has received a correct reply.
func (load *workload) awaitWarmUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, warmUpTimeout)
	defer cancel()
	var notReady []string
	for _, w := range load.workers {
		select {
		case <-w.base().warm:
			continue
		case <-ctx.Done():
		}
		select {
		case <-w.base().warm:
		default:
			notReady = append(notReady, w.base().name)
		}
	}
	if notReady != nil {
		return fmt.Errorf("clients got no correct reply before the fault was injected: %s", strings.Join(notReady, ", "))
	}
	return nil
}

// stopAndWait stops the producers, then the consumers, and waits for them. It takes at most twice
// the reply timeout.
func (load *workload) stopAndWait() {
	close(load.stop)
	load.producers.Wait()
	close(load.drain)
	load.consumers.Wait()
	for _, w := range load.workers {
		w.base().disconnect()
	}
}

// clients returns all clients with their histories.
func (load *workload) clients() []*client {
	all := make([]*client, len(load.workers))
	for i, w := range load.workers {
		all[i] = w.base()
	}
	return all
}
