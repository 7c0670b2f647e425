package chaos

import "time"

const (
	queueProducerInterval = 100 * time.Millisecond
	popTimeoutArg         = "1" // seconds
	popTimeout            = time.Second
)

// queueProducer pushes to a queue that a queueConsumer pops from. It is slow, so the consumer is
// almost always blocked.
type queueProducer struct {
	*client
	ids   idGenerator
	queue *series
}

func newQueueProducer(c *client, key string) worker {
	f := &queueProducer{client: c, ids: idGenerator{owner: c.name}, queue: c.newSeries(key)}
	f.queue.isQueue = true
	return f
}

func (f *queueProducer) run() { f.runEvery(queueProducerInterval, f.step) }

func (f *queueProducer) step() {
	id := f.ids.next()
	f.trackedWrite(f.queue, id, isInteger, "RPUSH", f.queue.key, id)
}

// queueConsumer blocks in BLPOP.
type queueConsumer struct {
	*client
	key string
}

func newQueueConsumer(c *client, key string) worker { return &queueConsumer{client: c, key: key} }

func (w *queueConsumer) isProducer() bool { return false }

func (w *queueConsumer) run() {
	for {
		select {
		case <-w.drain:
			return
		default:
		}
		if w.ensureConn() {
			w.pop()
		}
	}
}

func (w *queueConsumer) pop() {
	start := w.elapsed()
	w.conn.Timeout = w.replyTimeout + popTimeout
	r, err := w.conn.Do("BLPOP", w.key, popTimeoutArg)
	w.conn.Timeout = w.replyTimeout
	if err != nil {
		w.recordConnError(err)
		return
	}
	if r.IsError() {
		w.recordError(r.Text)
	}
	popped := func(r reply) bool { return r.Null || r.HasPrefix(w.key) && len(r.Elems) == 2 }
	if w.classifyReply(r, popped, "BLPOP") == acked && !r.Null {
		w.pops = append(w.pops, popRecord{w.key, r.Elems[1].Text, start, w.elapsed()})
	}
}
