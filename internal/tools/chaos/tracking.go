package chaos

import (
	"strconv"
	"sync/atomic"
	"time"
)

const (
	cacheWriterInterval = 50 * time.Millisecond
	cacheReaderInterval = 20 * time.Millisecond
	// invalidationTimeout is how long a cacheReader may keep a value after noticing that a newer
	// one was acknowledged. An invalidation takes a few milliseconds, plus a second if the endpoint
	// does not accept the new master immediately.
	invalidationTimeout = 2 * time.Second
)

// cacheWriter increments a number that a cacheReader caches.
type cacheWriter struct {
	*client
	key       string
	n         int64
	lastAcked *atomic.Int64 // last acknowledged value
}

func newCacheWriter(c *client, key string, lastAcked *atomic.Int64) worker {
	return &cacheWriter{client: c, key: key, lastAcked: lastAcked}
}

func (c *cacheWriter) run() { c.runEvery(cacheWriterInterval, c.step) }

func (c *cacheWriter) step() {
	c.n++
	if _, ok := c.query(isOK, "SET", c.key, strconv.FormatInt(c.n, 10)); ok {
		c.lastAcked.Store(c.n)
	}
}

// cacheReader caches the value until the server invalidates it (CLIENT TRACKING).
type cacheReader struct {
	*client
	key       string
	lastAcked *atomic.Int64

	cached     int64         // 0 if nothing is cached
	staleSince time.Duration // when the cached value was first seen to be outdated; 0 if it is current
}

func newCacheReader(c *client, key string, lastAcked *atomic.Int64) worker {
	cr := &cacheReader{client: c, key: key, lastAcked: lastAcked}
	cr.onConnect = cr.enableTracking
	return cr
}

func (cr *cacheReader) enableTracking() bool {
	cr.cached, cr.staleSince = 0, 0
	cr.conn.OnPush = cr.invalidate
	if _, ok := cr.query(isMap, "HELLO", "3"); !ok {
		return false
	}
	_, ok := cr.query(isOK, "CLIENT", "TRACKING", "ON")
	return ok
}

// invalidate handles a push message with the invalidated keys. Null means all keys.
func (cr *cacheReader) invalidate(r reply) {
	if !r.HasPrefix("invalidate") || len(r.Elems) != 2 {
		return
	}
	if names := r.Elems[1]; names.Null || names.HasPrefix(cr.key) {
		cr.cached, cr.staleSince = 0, 0
	}
}

func (cr *cacheReader) run() { cr.runEvery(cacheReaderInterval, cr.step) }

func (cr *cacheReader) step() {
	if cr.cached == 0 {
		cr.fetch()
		return
	}
	// Any invalidation sent earlier arrives before this reply.
	if _, ok := cr.query(isText("PONG"), "PING"); !ok || cr.cached == 0 {
		return
	}
	switch {
	case cr.lastAcked.Load() <= cr.cached:
		cr.staleSince = 0
	case cr.staleSince == 0:
		cr.staleSince = cr.elapsed()
	case cr.elapsed()-cr.staleSince > invalidationTimeout:
		cr.checkStaleCache()
	}
}

func (cr *cacheReader) fetch() {
	r, ok := cr.query(isBulk, "GET", cr.key)
	switch {
	case !ok:
	case !r.Null && r.Int() < 1:
		cr.recordWrongReply(r, "GET "+cr.key)
	default:
		cr.cached, cr.staleSince = max(r.Int(), 0), 0
	}
}

// checkStaleCache reads the value again. If it equals the cached value, the newer write was lost
// and the cache is correct.
func (cr *cacheReader) checkStaleCache() {
	cached := cr.cached
	cr.fetch()
	if cr.conn != nil && cr.cached != cached {
		cr.staleCache++
		cr.stateLost["tracking"]++
	}
}
