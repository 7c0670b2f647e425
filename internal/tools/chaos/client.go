package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"holdfast/internal/testkit/respclient"
)

type reply = respclient.Reply

// runState is shared by all clients of a run. It is immutable, except that stop and then drain are
// closed.
type runState struct {
	dial         func(context.Context) (net.Conn, error) // connects to the endpoint
	startedAt    time.Time
	replyTimeout time.Duration // how long a client waits for a reply
	slowdown     int           // multiplies every client's interval, so that more clients produce the same load
	pauseMu      sync.RWMutex  // read-locked by a client during a step; write-locked to pause all clients

	stop  chan struct{} // closed to stop the producers
	drain chan struct{} // closed once all producers have stopped; consumers read what is in flight and stop
}

func (state *runState) elapsed() time.Duration { return time.Since(state.startedAt) }

// worker is one simulated application.
type worker interface {
	run()             // returns after stop or drain is closed
	base() *client    // its connection and history
	isProducer() bool // a producer returns at stop, a consumer at drain
}

// client is one connection and its history. It reconnects after a disconnect and never sends a
// command twice.
type client struct {
	*runState
	history
	name         string
	conn         *respclient.Conn                        // nil while disconnected
	ownDial      func(context.Context) (net.Conn, error) // replaces dial unless it is nil
	onConnect    func() bool                             // sets up the session on a new connection
	needsBackoff bool                                    // the last connection failed, so wait before dialing again

	warmOnce sync.Once
	warm     chan struct{} // closed after the first correct reply
}

func (c *client) base() *client    { return c }
func (c *client) isProducer() bool { return true }

// redialDelay is the pause after a connection broke or could not be opened. Without it, an endpoint
// that accepts and immediately closes connections would be dialed so often that the Sentinels get
// no CPU time on a small machine.
const redialDelay = 50 * time.Millisecond

// runEvery calls step about once per interval until stop is closed. It connects first if necessary,
// and skips the step if that fails.
func (c *client) runEvery(interval time.Duration, step func()) {
	tick := time.NewTicker(interval * time.Duration(c.slowdown))
	defer tick.Stop()
	for {
		select {
		case <-c.stop:
			return
		case <-tick.C:
			c.pauseMu.RLock()
			if c.ensureConn() {
				step()
			}
			c.pauseMu.RUnlock()
		}
	}
}

// ensureConn connects and sets up the session if necessary. It reports whether the client is
// connected.
func (c *client) ensureConn() bool {
	if c.conn != nil {
		return true
	}
	if c.needsBackoff {
		time.Sleep(redialDelay)
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.replyTimeout)
	defer cancel()
	dial := c.dial
	if c.ownDial != nil {
		dial = c.ownDial
	}
	nc, err := dial(ctx)
	c.needsBackoff = true
	if err != nil {
		c.refused++
		return false
	}
	c.conn = respclient.New(nc, c.replyTimeout)
	if c.onConnect != nil && !c.onConnect() {
		c.disconnect()
		return false
	}
	c.needsBackoff = false
	return true
}

// disconnect closes the connection from the client's side.
func (c *client) disconnect() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// recordConnError counts err as a timeout or a disconnect and closes the connection.
func (c *client) recordConnError(err error) {
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		c.timeouts++
	default:
		c.disconnects = append(c.disconnects, c.elapsed())
	}
	c.disconnect()
	c.needsBackoff = true
}

// do sends a command and waits for the reply. If none arrives, it closes the connection and returns
// false.
func (c *client) do(args ...string) (reply, bool) {
	start := c.elapsed()
	if err := c.conn.Send(args...); err != nil {
		c.recordConnError(err)
		return reply{}, false
	}
	return c.receive(start)
}

// receive waits for the reply to a command that was sent at start.
func (c *client) receive(start time.Duration) (reply, bool) {
	r, err := c.conn.Receive()
	if err != nil {
		c.recordConnError(err)
		return reply{}, false
	}
	c.maxLatency = max(c.maxLatency, c.elapsed()-start)
	if r.IsError() {
		c.recordError(r.Text)
	}
	return r, true
}

// maxWrongReplies limits the wrong replies that one client records.
const maxWrongReplies = 100

// recordWrongReply records a reply that cannot belong to its command. It closes the connection,
// because later replies could no longer be matched to commands.
func (c *client) recordWrongReply(r reply, command string) {
	if len(c.wrongReplies) < maxWrongReplies {
		c.wrongReplies = append(c.wrongReplies, fmt.Sprintf("%s: %s returned %.80s", c.name, command, r))
	}
	c.disconnect()
}

func (c *client) recordCorrectReply() {
	c.replies++
	c.warmOnce.Do(func() { close(c.warm) })
}

// query sends a command whose effect is not tracked. It returns false if there is no reply, an
// error reply, or a reply that isExpected rejects. The last case is recorded as a wrong reply.
func (c *client) query(isExpected func(reply) bool, args ...string) (reply, bool) {
	r, ok := c.do(args...)
	return r, ok && c.classifyReply(r, isExpected, args[0]) == acked
}

// classifyReply returns the outcome of a command, given its reply.
func (c *client) classifyReply(r reply, isExpected func(reply) bool, command string) outcome {
	switch {
	case r.IsError() && hasErrorCode(r.Text, codeUncertain):
		return unknown
	case r.IsError():
		return rejected
	case !isExpected(r):
		c.recordWrongReply(r, command)
		return unknown
	}
	c.recordCorrectReply()
	return acked
}

// trackedWrite sends a command that stores id in s, and records the outcome.
func (c *client) trackedWrite(s *series, id string, isExpected func(reply) bool, args ...string) outcome {
	start := c.elapsed()
	o := unknown
	if r, ok := c.do(args...); ok {
		o = c.classifyReply(r, isExpected, args[0])
	}
	s.record(id, start, c.elapsed(), o)
	return o
}

// newSeries adds a series to the client's history.
func (c *client) newSeries(key string) *series {
	s := &series{key: key}
	c.series = append(c.series, s)
	return s
}

// hasErrorCode reports whether code is the first word of an error reply's text.
func hasErrorCode(text, code string) bool {
	return text == code || len(text) > len(code) && text[:len(code)+1] == code+" "
}

// Predicates for expected replies.

func isOK(r reply) bool      { return r.Kind == '+' && r.Text == "OK" }
func isInteger(r reply) bool { return r.Kind == ':' }
func isQueued(r reply) bool  { return r.Kind == '+' && r.Text == "QUEUED" }

// isText returns a predicate that matches a bulk or simple string equal to text.
func isText(text string) func(reply) bool {
	return func(r reply) bool { return (r.Kind == '$' || r.Kind == '+') && r.Text == text }
}

// isBulk reports whether the reply is a bulk string or null.
func isBulk(r reply) bool { return r.Kind == '$' || r.Kind == '_' }
