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
	k := &cacheReader{client: c, key: key, lastAcked: lastAcked}
	k.onConnect = k.enableTracking
	return k
}

func (k *cacheReader) enableTracking() bool {
	k.cached, k.staleSince = 0, 0
	k.conn.OnPush = k.invalidate
	if _, ok := k.query(isMap, "HELLO", "3"); !ok {
		return false
	}
	_, ok := k.query(isOK, "CLIENT", "TRACKING", "ON")
	return ok
}

// invalidate handles a push message with the invalidated keys. Null means all keys.
func (k *cacheReader) invalidate(r reply) {
	if !r.HasPrefix("invalidate") || len(r.Elems) != 2 {
		return
	}
	if names := r.Elems[1]; names.Null || names.HasPrefix(k.key) {
		k.cached, k.staleSince = 0, 0
	}
}

func (k *cacheReader) run() { k.runEvery(cacheReaderInterval, k.step) }

func (k *cacheReader) step() {
	if k.cached == 0 {
		k.fetch()
		return
	}
	// Any invalidation sent earlier arrives before this reply.
	if _, ok := k.query(isText("PONG"), "PING"); !ok || k.cached == 0 {
		return
	}
	switch {
	case k.lastAcked.Load() <= k.cached:
		k.staleSince = 0
	case k.staleSince == 0:
		k.staleSince = k.elapsed()
	case k.elapsed()-k.staleSince > invalidationTimeout:
		k.checkStaleCache()
	}
}

func (k *cacheReader) fetch() {
	r, ok := k.query(isBulk, "GET", k.key)
	switch {
	case !ok:
	case !r.Null && r.Int() < 1:
		k.recordWrongReply(r, "GET "+k.key)
	default:
		k.cached, k.staleSince = max(r.Int(), 0), 0
	}
}

// checkStaleCache reads the value again. If it equals the cached value, the newer write was lost
// and the cache is correct.
func (k *cacheReader) checkStaleCache() {
	cached := k.cached
	k.fetch()
	if k.conn != nil && k.cached != cached {
		k.staleCache++
		k.stateLost["tracking"]++
	}
}
