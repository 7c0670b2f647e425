package soak

import (
	"errors"
	"strings"

	"holdfast/internal/respclient"
)

// This file has the ways in which a client disconnects.

var protocolErrors = map[string]string{
	"*x\r\n":                    "-ERR Protocol error: invalid multibulk length\r\n",
	"*1\r\n$-5\r\n":             "-ERR Protocol error: invalid bulk length\r\n",
	"*2\r\n$3\r\nGET\r\n:5\r\n": "-ERR Protocol error: expected '$', got ':'\r\n",
	"SET \"a\r\n":               "-ERR Protocol error: unbalanced quotes in request\r\n",
}

// doDisconnect ends the connection in a randomly chosen way.
func (k *conn) doDisconnect() error {
	switch k.rng.IntN(9) {
	case 0: // QUIT
		return k.finishWith(expect(okReply, "QUIT"))
	case 1: // QUIT followed by a command that gets no reply
		t := expect(okReply, "QUIT")
		t.request += request("SET", k.freshKey("k"), k.token())
		return k.finishWith(t)
	case 2:
		bad := k.pick("*x\r\n", "*1\r\n$-5\r\n", "*2\r\n$3\r\nGET\r\n:5\r\n", "SET \"a\r\n")
		return k.finishWith(step{request: bad, want: protocolErrors[bad]})
	case 3: // half-close: commands already sent get their replies
		since := k.run.snapshotFaults()
		steps := k.halfCloseSafeSteps()
		k.sendSync(steps)
		_ = k.closeWrite()
		return k.readUntilClosed(steps, since)
	case 4: // in the middle of a command
		steps := append(k.randomPipeline(k.rng.IntN(5)), k.setRandom(k.randomSize(200<<10)))
		all := ""
		for _, t := range steps {
			all += t.request
		}
		k.write(all[:len(all)-1-k.rng.IntN(min(len(all)-1, len(steps[len(steps)-1].request)))])
		return k.abandon()
	case 5: // in the middle of a large reply
		if err := k.roundTrip(k.setRandom(k.randomSize(1 << 20))); err != nil {
			return err
		}
		k.send([]step{k.get(), k.get(), k.get()})
		_ = respclient.Fill(k, &k.in)
		return k.abandon()
	case 6: // during a blocking command
		steps := append(k.randomPipeline(k.rng.IntN(3)), step{request: request("BLPOP", k.freshKey("q"), "30")})
		k.send(append(steps, k.randomPipeline(k.rng.IntN(3))...))
		return k.abandon()
	case 7: // possibly inside a transaction
		k.send(append([]step{expect(okReply, k.pick("MULTI", "UNWATCH"))}, k.randomPipeline(k.rng.IntN(5))...))
		return k.abandon()
	}
	since := k.run.snapshotFaults()
	steps := k.randomPipeline(1 + k.rng.IntN(30))
	k.send(steps)
	for _, t := range steps[:k.rng.IntN(len(steps))] {
		if err := k.checkReply(t, since); err != nil {
			return err
		}
	}
	return k.abandon()
}

// halfCloseSafeSteps returns commands that Redis still replies to after a half-close. The replies
// fit in its first write, and CLIENT PAUSE WRITE does not delay them. Redis drops any other reply
// when it reads EOF.
func (k *conn) halfCloseSafeSteps() (steps []step) {
	for range 1 + k.rng.IntN(10) {
		t := k.token()
		steps = append(steps, expect(bulk(t), k.pick("ECHO", "PING"), t), expect(k.null(), "GET", k.freshKey("none")))
	}
	return steps
}

// abandon closes the connection with replies outstanding, so those commands have an unknown
// outcome.
func (k *conn) abandon() error {
	k.close(k.chance(50))
	k.keysUnknown = true
	return errClientClosed
}

// finishWith sends a pipeline whose last command makes the server close the connection.
func (k *conn) finishWith(last step) error {
	since := k.run.snapshotFaults()
	steps := append(k.randomPipeline(k.rng.IntN(20)), last)
	k.sendSync(steps)
	return k.readUntilClosed(steps, since)
}

// sendSync is like send but returns only when everything is written.
func (k *conn) sendSync(steps []step) {
	var b strings.Builder
	for _, t := range steps {
		b.WriteString(t.request)
		k.addHistory("> %s", t.summary())
	}
	k.write(b.String())
}

// readUntilClosed checks the remaining replies and then expects the connection to close.
func (k *conn) readUntilClosed(steps []step, since faultSnapshot) error {
	for _, t := range steps {
		if err := k.checkReply(t, since); err != nil {
			return err
		}
	}
	f, err := k.readReply()
	switch {
	case err == nil:
		return k.reportMismatch("received %q after the last reply", truncate(f))
	case !errors.Is(err, errProxyClosed):
		return err
	}
	k.close(false)
	return errClientClosed
}
