package chaos

import (
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	readerInterval    = 10 * time.Millisecond
	pipelinerInterval = 100 * time.Millisecond
)

// idleClient connects, stays idle, and checks at the end of the run that its connection still
// works.
type idleClient struct{ *client }

func newIdleClient(c *client) worker { return &idleClient{client: c} }

func (i *idleClient) isProducer() bool { return false }

func (i *idleClient) run() {
	for !i.ping() {
		select {
		case <-i.stop:
			return
		default:
		}
	}
	<-i.drain
	i.ping()
}

func (i *idleClient) ping() bool {
	if !i.ensureConn() {
		return false
	}
	_, ok := i.query(isText("PONG"), "PING")
	return ok
}

// reader reads its own writes and those of its peer. Both use the same endpoint, so a read must see
// every write that was acknowledged before the read was sent, even across a failover.
type reader struct {
	*client
	ids       idGenerator
	list      *series
	lastAcked *atomic.Int64 // sequence number of the last acknowledged ID
	peer      *reader       // may be nil
}

func newReader(c *client) *reader {
	return &reader{client: c, ids: idGenerator{owner: c.name}, list: c.newSeries("list:" + c.name), lastAcked: new(atomic.Int64)}
}

func (r *reader) run() { r.runEvery(readerInterval, r.step) }

func (r *reader) step() {
	id := r.ids.next()
	if r.trackedWrite(r.list, id, isInteger, "RPUSH", r.list.key, id) == acked {
		r.lastAcked.Store(int64(r.ids.n))
		r.checkLastID(r)
	}
	if r.peer != nil && r.conn != nil {
		r.checkLastID(r.peer)
	}
}

// checkLastID reads the last ID in owner's list. It must be at least as new as the last one
// acknowledged to owner.
func (r *reader) checkLastID(owner *reader) {
	minSeq := owner.lastAcked.Load()
	last, ok := r.query(isBulk, "LINDEX", owner.list.key, "-1")
	if !ok {
		return
	}
	n, ok := parseID(last, owner.name)
	if !ok {
		r.recordWrongReply(last, "LINDEX "+owner.list.key)
		return
	}
	if n < minSeq {
		r.suspectReads = append(r.suspectReads, suspectRead{owner.list.key, owner.name + ":" + strconv.FormatInt(minSeq, 10)})
	}
}

// parseID returns the sequence number in one of owner's IDs, or 0 for a null reply.
func parseID(r reply, owner string) (int64, bool) {
	if r.Null {
		return 0, true
	}
	text, ok := strings.CutPrefix(r.Text, owner+":")
	n, err := strconv.ParseInt(text, 10, 64)
	return n, ok && err == nil
}

// pipeliner sends batches of 50 commands with distinguishable replies.
type pipeliner struct {
	*client
	ids  idGenerator
	list *series
	keys *series
}

func newPipeliner(c *client) worker {
	p := &pipeliner{client: c, ids: idGenerator{owner: c.name}, list: c.newSeries("list:" + c.name), keys: c.newSeries("keys")}
	p.keys.keyPerID = true
	return p
}

// groupsPerBatch is the number of five-command groups in a batch.
const groupsPerBatch = 10

func (p *pipeliner) run() { p.runEvery(pipelinerInterval, p.step) }

func (p *pipeliner) step() {
	first := p.ids.n + 1
	for range groupsPerBatch {
		id := p.ids.next()
		p.conn.Queue("ECHO", "echo "+id)
		p.conn.Queue("RPUSH", p.list.key, id)
		p.conn.Queue("LINDEX", p.list.key, "-1")
		p.conn.Queue("SET", id, id)
		p.conn.Queue("PING", "ping "+id)
	}
	start := p.elapsed()
	if err := p.conn.Flush(); err != nil {
		p.recordConnError(err)
	}
	for i := range groupsPerBatch {
		p.readGroup(p.name+":"+strconv.Itoa(first+i), start)
	}
}

// readGroup reads the replies to one group. Without a connection it only records the writes'
// outcome as unknown.
func (p *pipeliner) readGroup(id string, start time.Duration) {
	p.readReply(isText("echo "+id), "ECHO", start)
	pushed := p.readWriteReply(p.list, id, isInteger, "RPUSH", start)
	last, ok := p.readReply(isBulk, "LINDEX", start)
	if ok && pushed == acked && last.Text != id {
		if _, isOwn := parseID(last, p.name); isOwn {
			p.suspectReads = append(p.suspectReads, suspectRead{p.list.key, id})
		} else {
			p.recordWrongReply(last, "LINDEX "+p.list.key)
		}
	}
	p.readWriteReply(p.keys, id, isOK, "SET", start)
	p.readReply(isText("ping "+id), "PING", start)
}

func (p *pipeliner) readReply(isExpected func(reply) bool, command string, start time.Duration) (reply, bool) {
	if p.conn == nil {
		return reply{}, false
	}
	r, ok := p.receive(start)
	return r, ok && p.classifyReply(r, isExpected, "pipelined "+command) == acked
}

func (p *pipeliner) readWriteReply(s *series, id string, isExpected func(reply) bool, command string, start time.Duration) outcome {
	o := unknown
	if p.conn != nil {
		if r, ok := p.receive(start); ok {
			o = p.classifyReply(r, isExpected, "pipelined "+command)
		}
	}
	s.record(id, start, p.elapsed(), o)
	return o
}
