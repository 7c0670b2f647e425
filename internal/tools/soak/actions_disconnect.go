package soak

import (
	"errors"
	"strings"

	"holdfast/internal/testkit/respclient"
)

// This file has the ways in which a client disconnects.

var protocolErrors = map[string]string{
	"*x\r\n":                    "-ERR Protocol error: invalid multibulk length\r\n",
	"*1\r\n$-5\r\n":             "-ERR Protocol error: invalid bulk length\r\n",
	"*2\r\n$3\r\nGET\r\n:5\r\n": "-ERR Protocol error: expected '$', got ':'\r\n",
	"SET \"a\r\n":               "-ERR Protocol error: unbalanced quotes in request\r\n",
}

// doDisconnect ends the connection in a randomly chosen way.
func (c *conn) doDisconnect() error {
	switch c.rng.IntN(9) {
	case 0: // QUIT
		return c.finishWith(expect(okReply, "QUIT"))
	case 1: // QUIT followed by a command that gets no reply
		st := expect(okReply, "QUIT")
		st.request += request("SET", c.freshKey("k"), c.token())
		return c.finishWith(st)
	case 2:
		bad := c.pick("*x\r\n", "*1\r\n$-5\r\n", "*2\r\n$3\r\nGET\r\n:5\r\n", "SET \"a\r\n")
		return c.finishWith(step{request: bad, want: protocolErrors[bad]})
	case 3: // half-close: commands already sent get their replies
		since := c.run.snapshotFaults()
		steps := c.halfCloseSafeSteps()
		c.sendSync(steps)
		_ = c.closeWrite()
		return c.readUntilClosed(steps, since)
	case 4: // in the middle of a command
		steps := append(c.randomPipeline(c.rng.IntN(5)), c.setRandom(c.randomSize(200<<10)))
		all := ""
		for _, st := range steps {
			all += st.request
		}
		c.write(all[:len(all)-1-c.rng.IntN(min(len(all)-1, len(steps[len(steps)-1].request)))])
		return c.abandon()
	case 5: // in the middle of a large reply
		if err := c.roundTrip(c.setRandom(c.randomSize(1 << 20))); err != nil {
			return err
		}
		c.send([]step{c.get(), c.get(), c.get()})
		_ = respclient.Fill(c, &c.in)
		return c.abandon()
	case 6: // during a blocking command
		steps := append(c.randomPipeline(c.rng.IntN(3)), step{request: request("BLPOP", c.freshKey("q"), "30")})
		c.send(append(steps, c.randomPipeline(c.rng.IntN(3))...))
		return c.abandon()
	case 7: // possibly inside a transaction
		c.send(append([]step{expect(okReply, c.pick("MULTI", "UNWATCH"))}, c.randomPipeline(c.rng.IntN(5))...))
		return c.abandon()
	}
	since := c.run.snapshotFaults()
	steps := c.randomPipeline(1 + c.rng.IntN(30))
	c.send(steps)
	for _, st := range steps[:c.rng.IntN(len(steps))] {
		if err := c.checkReply(st, since); err != nil {
			return err
		}
	}
	return c.abandon()
}

// halfCloseSafeSteps returns commands that Redis still replies to after a half-close. The replies
// fit in its first write, and CLIENT PAUSE WRITE does not delay them. Redis drops any other reply
// when it reads EOF.
func (c *conn) halfCloseSafeSteps() (steps []step) {
	for range 1 + c.rng.IntN(10) {
		token := c.token()
		steps = append(steps, expect(bulk(token), c.pick("ECHO", "PING"), token), expect(c.null(), "GET", c.freshKey("none")))
	}
	return steps
}

// abandon closes the connection with replies outstanding, so those commands have an unknown
// outcome.
func (c *conn) abandon() error {
	c.close(c.chance(50))
	c.keysUnknown = true
	return errClientClosed
}

// finishWith sends a pipeline whose last command makes the server close the connection.
func (c *conn) finishWith(last step) error {
	since := c.run.snapshotFaults()
	steps := append(c.randomPipeline(c.rng.IntN(20)), last)
	c.sendSync(steps)
	return c.readUntilClosed(steps, since)
}

// sendSync is like send but returns only when everything is written.
func (c *conn) sendSync(steps []step) {
	var b strings.Builder
	for _, st := range steps {
		b.WriteString(st.request)
		c.addHistory("> %s", st.summary())
	}
	c.write(b.String())
}

// readUntilClosed checks the remaining replies and then expects the connection to close.
func (c *conn) readUntilClosed(steps []step, since faultSnapshot) error {
	for _, st := range steps {
		if err := c.checkReply(st, since); err != nil {
			return err
		}
	}
	f, err := c.readReply()
	switch {
	case err == nil:
		return c.reportMismatch("received %q after the last reply", truncate(f))
	case !errors.Is(err, errProxyClosed):
		return err
	}
	c.close(false)
	return errClientClosed
}
