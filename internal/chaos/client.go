package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"holdfast/internal/respclient"
)

type reply = respclient.Reply

// runState is what all clients of one run share. It does not change, but for the
// channels, which are closed in this order.
type runState struct {
	dial         func(context.Context) (net.Conn, error) // to the endpoint
	startedAt    time.Time
	replyTimeout time.Duration // how long a client waits for a reply, before it calls the command hung
	slowdown     int           // factor for every client's pace: more clients, the same load
	pauseMu      sync.RWMutex  // held by each client that is at work, and by who wants them all to pause

	stop  chan struct{} // no more work: sources end
	drain chan struct{} // all sources have ended: sinks take what is under way and end
}

func (a *runState) elapsed() time.Duration { return time.Since(a.startedAt) }

// worker is one client program.
type worker interface {
	run()             // until stop or drain
	base() *client    // its connection and evidence
	isProducer() bool // ends at stop; a sink ends at drain
}

// client is one connection and what it saw. When it is cut it connects again,
// and it never sends a command twice.
type client struct {
	*runState
	history
	name         string
	conn         *respclient.Conn // nil while there is none
	onConnect    func() bool      // sets up the session of a new connection
	needsBackoff bool             // the last connection broke: wait before the next

	warmOnce sync.Once
	warm     chan struct{} // closed after the first right reply
}

func (c *client) base() *client    { return c }
func (c *client) isProducer() bool { return true }

// redialDelay is the pause after a connection broke or could not be opened. Without it
// an endpoint that accepts and cuts would be asked so often that the Sentinels
// starve on a small machine.
const redialDelay = 50 * time.Millisecond

// runEvery calls turn about once per pause, with a connection whose session is set
// up, until stop.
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

// ensureConn connects and sets up the session, unless that is done.
func (c *client) ensureConn() bool {
	if c.conn != nil {
		return true
	}
	if c.needsBackoff {
		time.Sleep(redialDelay)
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.replyTimeout)
	defer cancel()
	nc, err := c.dial(ctx)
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

// disconnect closes the connection of our own will.
func (c *client) disconnect() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// recordConnError notes why there is no reply, and closes.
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

// do sends a command and waits for its reply. Without one it returns false, and
// the connection is gone.
func (c *client) do(args ...string) (reply, bool) {
	start := c.elapsed()
	if err := c.conn.Send(args...); err != nil {
		c.recordConnError(err)
		return reply{}, false
	}
	return c.receive(start)
}

// receive waits for the reply to a command sent at began.
func (c *client) receive(start time.Duration) (reply, bool) {
	r, err := c.conn.Receive()
	if err != nil {
		c.recordConnError(err)
		return reply{}, false
	}
	c.maxLatency = max(c.maxLatency, c.elapsed()-start)
	if r.Failed() {
		c.recordError(r.Text)
	}
	return r, true
}

// maxWrongReplies bounds the wrong replies that one client remembers.
const maxWrongReplies = 100

// recordWrongReply notes a reply that cannot be the answer to its command. What follows
// on this connection could not be told from answers, so it is closed.
func (c *client) recordWrongReply(r reply, command string) {
	if len(c.wrongReplies) < maxWrongReplies {
		c.wrongReplies = append(c.wrongReplies, fmt.Sprintf("%s: %s answered %.80s", c.name, command, r))
	}
	c.disconnect()
}

// recordCorrectReply notes a reply that is an answer to its command.
func (c *client) recordCorrectReply() {
	c.replies++
	c.warmOnce.Do(func() { close(c.warm) })
}

// query sends a command that has no effect. It returns false without a reply, with
// an error, or with a reply that wanted does not accept, which is then a wrong one.
func (c *client) query(isExpected func(reply) bool, args ...string) (reply, bool) {
	r, ok := c.do(args...)
	return r, ok && c.classifyReply(r, isExpected, args[0]) == acked
}

// classifyReply says what a reply means for its command.
func (c *client) classifyReply(r reply, isExpected func(reply) bool, command string) outcome {
	switch {
	case r.Failed() && hasErrorCode(r.Text, codeUncertain):
		return unknown
	case r.Failed():
		return rejected
	case !isExpected(r):
		c.recordWrongReply(r, command)
		return unknown
	}
	c.recordCorrectReply()
	return acked
}

// trackedWrite sends a command that leaves id in s, and records what became of it.
func (c *client) trackedWrite(s *series, id string, isExpected func(reply) bool, args ...string) outcome {
	start := c.elapsed()
	o := unknown
	if r, ok := c.do(args...); ok {
		o = c.classifyReply(r, isExpected, args[0])
	}
	s.record(id, start, c.elapsed(), o)
	return o
}

// newSeries makes a series of this client.
func (c *client) newSeries(key string) *series {
	s := &series{key: key}
	c.series = append(c.series, s)
	return s
}

// hasErrorCode reports whether an error text begins with this word.
func hasErrorCode(text, word string) bool {
	return text == word || len(text) > len(word) && text[:len(word)+1] == word+" "
}

// The replies that commands are known by.

func isOK(r reply) bool      { return r.Kind == '+' && r.Text == "OK" }
func isInteger(r reply) bool { return r.Kind == ':' }
func isQueued(r reply) bool  { return r.Kind == '+' && r.Text == "QUEUED" }

// isText reports whether the reply is this very text.
func isText(text string) func(reply) bool {
	return func(r reply) bool { return (r.Kind == '$' || r.Kind == '+') && r.Text == text }
}

// isBulk reports whether the reply is a bulk string or null.
func isBulk(r reply) bool { return r.Kind == '$' || r.Kind == '_' }
