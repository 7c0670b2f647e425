package soak

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// client is one application: it connects, does all kinds of things, goes away in
// all kinds of ways, and connects again. One goroutine is all of it.
type client struct {
	run    *runState
	id     int
	marker string
	rng    *rand.Rand
	main   *conn // nil while there is none

	seq          int
	generation   int                    // of keys; those of the last may be anything
	values       map[string]storedValue // by database and key
	keysUnknown  bool                   // an outcome is unknown: a new generation is due
	staleReplies []string               // answers of its own, but older ones, that only an unknown outcome explains
	readDelay    time.Duration          // before each reading
}

// storedValue is what a client has stored. Everything is stored with a life of keyTTL,
// and nothing older than maxKeyAge is relied on, so that a cluster does not fill up
// with what clients left behind.
type storedValue struct {
	text     string // of a string
	count    int    // of a counter
	storedAt time.Time
}

const (
	keyTTL    = "120000" // ms
	maxKeyAge = 30 * time.Second
)

func newClient(r *runState, id int) *client {
	return &client{run: r, id: id, marker: clientMarker(id), rng: rand.New(rand.NewPCG(r.Seed, uint64(id))), values: map[string]storedValue{}}
}

// isLongLived clients never leave on their own account: a fifth of all, so that some have gone through every reload.
func (c *client) isLongLived() bool { return c.id%5 == 0 }

// loop ends when the run is over.
func (c *client) loop() {
	for !c.run.isStopped() {
		if c.main == nil && !c.connect() {
			return
		}
		err := c.doRandomAction()
		if err == nil && len(c.staleReplies) > 0 && !c.keysUnknown {
			c.run.recordLoss(fmt.Sprintf("client %d: %s", c.id, c.staleReplies[0]))
			c.keysUnknown = true
		}
		c.staleReplies = nil
		switch {
		case errors.Is(err, errMismatch), errors.Is(err, errProxyClosed):
			c.disconnect(true)
		case errors.Is(err, errClientClosed):
			c.main = nil
		}
		if c.keysUnknown {
			c.resetKeys()
		}
	}
	if c.main != nil {
		c.disconnect(c.rng.IntN(2) == 0)
	}
}

// connect opens the main connection; that it cannot be opened is an end, too.
func (c *client) connect() bool {
	k, err := c.dial()
	if err != nil {
		c.run.recordMismatch(fmt.Sprintf("client %d cannot connect: %v", c.id, err))
		return false
	}
	c.main = k
	return true
}

// errClientClosed: the client has left on its own account.
var errClientClosed = errors.New("left")

// disconnect ends the main connection; what was under way is not known.
func (c *client) disconnect(reset bool) {
	c.main.close(reset)
	c.main, c.keysUnknown = nil, true
}

// resetKeys begins with fresh keys.
func (c *client) resetKeys() {
	c.generation++
	clear(c.values)
	c.keysUnknown = false
}

// token is a word that nobody else says and that this client says but once.
func (c *client) token() string {
	c.seq++
	return fmt.Sprintf("%s%x.", c.marker, c.seq)
}

// payload is a token of n bytes or more: the mark is in every part of it.
func (c *client) payload(n int) string {
	t := c.token()
	if n <= len(t) {
		return t
	}
	return strings.Repeat(t, n/len(t)) + strings.Repeat("x", n%len(t))
}

// key names one of the client's own keys, which its user may use.
func (k *conn) key(name string) string {
	prefix := ""
	if k.user > 0 {
		prefix = fmt.Sprintf("u%d:", k.user)
	}
	return fmt.Sprintf("%s%s%d:%s", prefix, k.marker, k.generation, name)
}

func (k *conn) qualifiedKey(key string) string { return fmt.Sprint(k.db, "/", key) }

// lookup is what the client has stored there, if it may rely on it.
func (k *conn) lookup(key string) (storedValue, bool) {
	v, ok := k.values[k.qualifiedKey(key)]
	return v, ok && time.Since(v.storedAt) < maxKeyAge
}

func (k *conn) store(key string, v storedValue) { k.values[k.qualifiedKey(key)] = v }

// freshKey is a key that was never used before.
func (k *conn) freshKey(kind string) string {
	k.seq++
	return k.key(fmt.Sprint(kind, k.seq))
}

func (c *client) pick(args ...string) string { return args[c.rng.IntN(len(args))] }
func (c *client) chance(percent int) bool    { return c.rng.IntN(100) < percent }

// randomSize is a length in bytes: small ones are as likely as large ones are heavy.
func (c *client) randomSize(maxSize int) int {
	n := 1
	for n < maxSize && c.rng.IntN(100) < 70 {
		n *= 2
	}
	return min(maxSize, n+c.rng.IntN(n))
}
