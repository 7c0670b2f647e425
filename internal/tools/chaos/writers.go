package chaos

import (
	"math/rand/v2"
	"strconv"
	"time"
)

// Intervals between the producers' steps. The default 31 clients make about two writes per
// millisecond in total. That is enough to detect a loss of a few milliseconds, and light enough for
// two cores that also run the cluster.
const (
	writerInterval        = 5 * time.Millisecond
	scriptClientInterval  = 20 * time.Millisecond
	selectClientInterval  = 20 * time.Millisecond
	namedClientInterval   = 20 * time.Millisecond
	oneShotClientInterval = 25 * time.Millisecond
)

// idGenerator generates IDs that include the owner's name, so that a misplaced one can be
// recognized.
type idGenerator struct {
	owner string
	n     int
}

func (g *idGenerator) next() string {
	g.n++
	return g.owner + ":" + strconv.Itoa(g.n)
}

// writer alternates between appending an ID to its own list and setting a key named after the ID.
type writer struct {
	*client
	ids  idGenerator
	list *series
	keys *series
}

func newWriter(c *client) worker {
	w := &writer{client: c, ids: idGenerator{owner: c.name}, list: c.newSeries("list:" + c.name), keys: c.newSeries("keys")}
	w.keys.keyPerID = true
	return w
}

func (w *writer) run() { w.runEvery(writerInterval, w.step) }

func (w *writer) step() {
	id := w.ids.next()
	if w.ids.n%2 == 0 {
		w.trackedWrite(w.keys, id, isOK, "SET", id, id)
		return
	}
	w.trackedWrite(w.list, id, isInteger, "RPUSH", w.list.key, id)
}

// expiryClient sets keys that expire within three seconds. The master therefore keeps replicating
// deletions while the endpoint holds all commands.
type expiryClient struct {
	*client
	ids idGenerator
}

func newExpiryClient(c *client) worker { return &expiryClient{c, idGenerator{owner: c.name}} }

func (e *expiryClient) run() { e.runEvery(writerInterval, e.step) }

func (e *expiryClient) step() {
	e.query(isOK, "SET", e.ids.next(), "", "PX", strconv.Itoa(1+rand.N(3000)))
}

const selectedDB = "3"

// selectClient writes to selectedDB.
type selectClient struct {
	*client
	ids  idGenerator
	list *series
}

func newSelectClient(c *client) worker {
	s := &selectClient{client: c, ids: idGenerator{owner: c.name}, list: c.newSeries("list:" + c.name)}
	s.list.db = selectedDB
	s.onConnect = func() bool {
		_, ok := s.query(isOK, "SELECT", s.list.db)
		return ok
	}
	return s
}

func (s *selectClient) run() { s.runEvery(selectClientInterval, s.step) }

func (s *selectClient) step() {
	id := s.ids.next()
	s.trackedWrite(s.list, id, isInteger, "RPUSH", s.list.key, id)
}

// namedClient sets a connection name and repeatedly reads it back.
type namedClient struct{ *client }

func newNamedClient(c *client) worker {
	n := &namedClient{client: c}
	n.onConnect = func() bool {
		_, ok := n.query(isOK, "CLIENT", "SETNAME", n.name)
		return ok
	}
	return n
}

func (c *namedClient) run() { c.runEvery(namedClientInterval, c.step) }

func (c *namedClient) step() {
	r, ok := c.query(isBulk, "CLIENT", "GETNAME")
	if ok && r.Text == "" {
		c.stateLost["name"]++
		c.disconnect()
	} else if ok && r.Text != c.name {
		c.recordWrongReply(r, "CLIENT GETNAME")
	}
}

// oneShotClient opens a new connection for every write.
type oneShotClient struct {
	*client
	ids  idGenerator
	list *series
}

func newOneShotClient(c *client) worker {
	return &oneShotClient{client: c, ids: idGenerator{owner: c.name}, list: c.newSeries("list:" + c.name)}
}

func (c *oneShotClient) run() { c.runEvery(oneShotClientInterval, c.step) }

func (c *oneShotClient) step() {
	id := c.ids.next()
	c.trackedWrite(c.list, id, isInteger, "RPUSH", c.list.key, id)
	c.disconnect()
}

// appendScript appends ARGV[1] to the list KEYS[1] and returns ARGV[1].
const appendScript = `redis.call("RPUSH", KEYS[1], ARGV[1]) return ARGV[1]`

// scriptClient runs appendScript with EVALSHA, and every tenth time with EVAL.
type scriptClient struct {
	*client
	ids  idGenerator
	list *series
	sha  string
}

func newScriptClient(c *client) worker {
	s := &scriptClient{client: c, ids: idGenerator{owner: c.name}, list: c.newSeries("list:" + c.name)}
	s.onConnect = func() bool {
		r, ok := s.query(func(r reply) bool { return isBulk(r) && len(r.Text) == 40 }, "SCRIPT", "LOAD", appendScript)
		s.sha = r.Text
		return ok
	}
	return s
}

func (s *scriptClient) run() { s.runEvery(scriptClientInterval, s.step) }

func (s *scriptClient) step() {
	id := s.ids.next()
	command, body := "EVALSHA", s.sha
	if s.ids.n%10 == 0 {
		command, body = "EVAL", appendScript
	}
	s.trackedWrite(s.list, id, isText(id), command, body, "1", s.list.key, id)
}
