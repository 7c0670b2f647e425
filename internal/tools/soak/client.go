package soak

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// client simulates one application in one goroutine. It connects, performs random actions,
// disconnects in various ways, and reconnects.
type client struct {
	run    *runState
	id     int
	marker string
	rng    *rand.Rand
	main   *conn // nil while disconnected

	seq          int
	generation   int                    // part of every key name; keys of earlier generations have unknown values
	values       map[string]storedValue // by database and key
	keysUnknown  bool                   // a command's outcome is unknown, so the client must start a new generation
	staleReplies []string               // replies with the client's own but unexpected data, which only an unknown outcome can explain
	readDelay    time.Duration          // sleep before each read
}

// storedValue is a value that the client has written. Keys expire after keyTTL so that the cluster
// does not fill up, and the client relies on none older than maxKeyAge.
type storedValue struct {
	text     string // value of a string, or key of a counter
	count    int    // value of a counter
	storedAt time.Time
}

const (
	keyTTL    = "120000" // ms
	maxKeyAge = 30 * time.Second
)

func newClient(r *runState, id int) *client {
	return &client{run: r, id: id, marker: clientMarker(id), rng: rand.New(rand.NewPCG(r.Seed, uint64(id))), values: map[string]storedValue{}}
}

// isLongLived reports whether the client never disconnects voluntarily. A fifth of the clients are
// long-lived, so that some connections go through every reload.
func (c *client) isLongLived() bool { return c.id%5 == 0 }

// loop performs random actions until the run stops.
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

// connect opens the main connection. If that fails, it records a mismatch and returns false.
func (c *client) connect() bool {
	mainConn, err := c.dial()
	if err != nil {
		c.run.recordMismatch(fmt.Sprintf("client %d cannot connect: %v", c.id, err))
		return false
	}
	c.main = mainConn
	return true
}

// errClientClosed means that the client closed the connection on purpose.
var errClientClosed = errors.New("closed by the client")

// disconnect closes the main connection. The outcome of commands in flight is unknown.
func (c *client) disconnect(reset bool) {
	c.main.close(reset)
	c.main, c.keysUnknown = nil, true
}

// resetKeys starts a new generation of keys.
func (c *client) resetKeys() {
	c.generation++
	clear(c.values)
	c.keysUnknown = false
}

// token returns a string that is unique across all clients and calls.
func (c *client) token() string {
	c.seq++
	return fmt.Sprintf("%s%x.", c.marker, c.seq)
}

// payload returns a unique string of at least n bytes that repeats the client's marker throughout.
func (c *client) payload(n int) string {
	token := c.token()
	if n <= len(token) {
		return token
	}
	return strings.Repeat(token, n/len(token)) + strings.Repeat("x", n%len(token))
}

// key returns the name of one of the client's keys that the current user may access.
func (c *conn) key(name string) string {
	prefix := ""
	if c.user > 0 {
		prefix = fmt.Sprintf("u%d:", c.user)
	}
	return fmt.Sprintf("%s%s%d:%s", prefix, c.marker, c.generation, name)
}

func (c *conn) qualifiedKey(key string) string { return fmt.Sprint(c.db, "/", key) }

// lookup returns the value that the client stored under key, and whether it can be relied on.
func (c *conn) lookup(key string) (storedValue, bool) {
	v, ok := c.values[c.qualifiedKey(key)]
	return v, ok && time.Since(v.storedAt) < maxKeyAge
}

func (c *conn) store(key string, v storedValue) { c.values[c.qualifiedKey(key)] = v }

// freshKey returns a key that has never been used.
func (c *conn) freshKey(kind string) string {
	c.seq++
	return c.key(fmt.Sprint(kind, c.seq))
}

func (c *client) pick(args ...string) string { return args[c.rng.IntN(len(args))] }
func (c *client) chance(percent int) bool    { return c.rng.IntN(100) < percent }

// randomSize returns a size in bytes, at most maxSize. Larger sizes are less likely.
func (c *client) randomSize(maxSize int) int {
	n := 1
	for n < maxSize && c.rng.IntN(100) < 70 {
		n *= 2
	}
	return min(maxSize, n+c.rng.IntN(n))
}
