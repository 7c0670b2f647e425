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
	p := &queueProducer{client: c, ids: idGenerator{owner: c.name}, queue: c.newSeries(key)}
	p.queue.isQueue = true
	return p
}

func (p *queueProducer) run() { p.runEvery(queueProducerInterval, p.step) }

func (p *queueProducer) step() {
	id := p.ids.next()
	p.trackedWrite(p.queue, id, isInteger, "RPUSH", p.queue.key, id)
}

// queueConsumer blocks in BLPOP.
type queueConsumer struct {
	*client
	key string
}

func newQueueConsumer(c *client, key string) worker { return &queueConsumer{client: c, key: key} }

func (c *queueConsumer) isProducer() bool { return false }

func (c *queueConsumer) run() {
	for {
		select {
		case <-c.drain:
			return
		default:
		}
		if c.ensureConn() {
			c.pop()
		}
	}
}

func (c *queueConsumer) pop() {
	start := c.elapsed()
	c.conn.Timeout = c.replyTimeout + popTimeout
	r, err := c.conn.Do("BLPOP", c.key, popTimeoutArg)
	c.conn.Timeout = c.replyTimeout
	if err != nil {
		c.recordConnError(err)
		return
	}
	if r.IsError() {
		c.recordError(r.Text)
	}
	popped := func(r reply) bool { return r.Null || r.HasPrefix(c.key) && len(r.Elems) == 2 }
	if c.classifyReply(r, popped, "BLPOP") == acked && !r.Null {
		c.pops = append(c.pops, popRecord{c.key, r.Elems[1].Text, start, c.elapsed()})
	}
}
