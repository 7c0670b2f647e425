package chaos

import (
	"strconv"
	"sync/atomic"
	"time"
)

const (
	cacheWriterInterval = 50 * time.Millisecond
	cacheReaderInterval = 20 * time.Millisecond
	// invalidationTimeout is how long a cacher may hold a value after it has noticed that a
	// newer one was acknowledged: an invalidation takes a few milliseconds, and one
	// more second than that where the new master is not believed at once.
	invalidationTimeout = 2 * time.Second
)

// cacheWriter raises a number that a cacher caches.
type cacheWriter struct {
	*client
	key       string
	n         int64
	lastAcked *atomic.Int64 // the last acknowledged one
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

// cacheReader keeps the value until the server invalidates it (CLIENT TRACKING).
type cacheReader struct {
	*client
	key       string
	lastAcked *atomic.Int64

	cached     int64         // 0: nothing
	staleSince time.Duration // when it was first seen to be old; 0: it is not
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

// invalidate takes a push: the names that are no longer valid, null for all.
func (k *cacheReader) invalidate(r reply) {
	if !r.Is("invalidate") || len(r.Elems) != 2 {
		return
	}
	if names := r.Elems[1]; names.Null || names.Is(k.key) {
		k.cached, k.staleSince = 0, 0
	}
}

func (k *cacheReader) run() { k.runEvery(cacheReaderInterval, k.step) }

func (k *cacheReader) step() {
	if k.cached == 0 {
		k.fetch()
		return
	}
	// Invalidations that were sent before this reply stand before it.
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
	case !r.Null && r.Number() < 1:
		k.recordWrongReply(r, "GET "+k.key)
	default:
		k.cached, k.staleSince = max(r.Number(), 0), 0
	}
}

// checkStaleCache reads the value again: if it is the cached one, then the newer one has
// been lost, and the cache is right.
func (k *cacheReader) checkStaleCache() {
	cached := k.cached
	k.fetch()
	if k.conn != nil && k.cached != cached {
		k.staleCache++
		k.stateLost["tracking"]++
	}
}
