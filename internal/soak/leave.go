package soak

import (
	"errors"
	"strings"

	"holdfast/internal/respclient"
)

// How a client goes.

var protocolErrors = map[string]string{
	"*x\r\n":                    "-ERR Protocol error: invalid multibulk length\r\n",
	"*1\r\n$-5\r\n":             "-ERR Protocol error: invalid bulk length\r\n",
	"*2\r\n$3\r\nGET\r\n:5\r\n": "-ERR Protocol error: expected '$', got ':'\r\n",
	"SET \"a\r\n":               "-ERR Protocol error: unbalanced quotes in request\r\n",
}

// doDisconnect is one of the ways to go.
func (k *conn) doDisconnect() error {
	switch k.rng.IntN(9) {
	case 0: // in order
		return k.finishWith(expect(okReply, "QUIT"))
	case 1: // with something behind, which nobody answers
		t := expect(okReply, "QUIT")
		t.request += request("SET", k.freshKey("k"), k.token())
		return k.finishWith(t)
	case 2:
		bad := k.pick("*x\r\n", "*1\r\n$-5\r\n", "*2\r\n$3\r\nGET\r\n:5\r\n", "SET \"a\r\n")
		return k.finishWith(step{request: bad, want: protocolErrors[bad]})
	case 3: // half-closed: what was sent is answered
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
	case 5: // in the middle of a large command's answer
		if err := k.roundTrip(k.setRandom(k.randomSize(1 << 20))); err != nil {
			return err
		}
		k.send([]step{k.get(), k.get(), k.get()})
		_ = respclient.Fill(k, &k.in)
		return k.abandon()
	case 6: // while something blocks
		steps := append(k.randomPipeline(k.rng.IntN(3)), step{request: request("BLPOP", k.freshKey("q"), "30")})
		k.send(append(steps, k.randomPipeline(k.rng.IntN(3))...))
		return k.abandon()
	case 7: // in the middle of a transaction, or watching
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

// halfCloseSafeSteps is what Redis answers a client that has closed its side: no more than it
// gives with its first write, and nothing that it lets wait (CLIENT PAUSE WRITE),
// for both are lost when it reads the end.
func (k *conn) halfCloseSafeSteps() (steps []step) {
	for range 1 + k.rng.IntN(10) {
		t := k.token()
		steps = append(steps, expect(bulk(t), k.pick("ECHO", "PING"), t), expect(k.null(), "GET", k.freshKey("none")))
	}
	return steps
}

// abandon goes with answers outstanding: what they would have been is unknown.
func (k *conn) abandon() error {
	k.close(k.chance(50))
	k.keysUnknown = true
	return errClientClosed
}

// finishWith ends with a command after which nothing comes.
func (k *conn) finishWith(last step) error {
	since := k.run.snapshotFaults()
	steps := append(k.randomPipeline(k.rng.IntN(20)), last)
	k.sendSync(steps)
	return k.readUntilClosed(steps, since)
}

// sendSync is transmit, over when all is written.
func (k *conn) sendSync(steps []step) {
	var b strings.Builder
	for _, t := range steps {
		b.WriteString(t.request)
		k.addHistory("> %s", t.summary())
	}
	k.write(b.String())
}

// readUntilClosed reads the last answers and the end.
func (k *conn) readUntilClosed(steps []step, since faultSnapshot) error {
	for _, t := range steps {
		if err := k.checkReply(t, since); err != nil {
			return err
		}
	}
	f, err := k.readReply()
	switch {
	case err == nil:
		return k.reportMismatch("received %q after the last answer", truncate(f))
	case !errors.Is(err, errProxyClosed):
		return err
	}
	k.close(false)
	return errClientClosed
}
