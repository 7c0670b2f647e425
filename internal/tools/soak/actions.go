package soak

import (
	"crypto/sha1"
	"fmt"
	"time"
)

// doRandomAction performs one random action. Most are plain pipelines; the rest move the session
// between shared and dedicated upstreams.
func (c *client) doRandomAction() error {
	mainConn := c.main
	switch n := c.rng.IntN(1000); {
	case n < 500:
		return mainConn.roundTrip(mainConn.randomPipeline(mainConn.pipelineLength())...)
	case n < 560:
		return mainConn.doTransaction()
	case n < 590:
		return mainConn.doWatch()
	case n < 620:
		return mainConn.doBlockingRead()
	case n < 640:
		return mainConn.doStream()
	case n < 670:
		return mainConn.doPubSub()
	case n < 720:
		return mainConn.doSelect()
	case n < 760:
		return mainConn.doHello()
	case n < 800:
		return mainConn.doAuth()
	case n < 840:
		return mainConn.doClientName()
	case n < 870:
		return mainConn.doInlineCommands()
	case n < 885:
		return mainConn.doTracking()
	case n < 900:
		return mainConn.doPinningCommand()
	case n < 920:
		return mainConn.doLargeValues()
	case n < 990:
		if c.isLongLived() {
			return mainConn.roundTrip(mainConn.randomPipeline(mainConn.pipelineLength())...)
		}
		return mainConn.doDisconnect()
	case n < 998:
		return mainConn.doSlowRead()
	}
	return mainConn.doExpensiveAction()
}

// doExpensiveAction performs an action that costs the server or the machine too much to run often.
func (c *conn) doExpensiveAction() error {
	switch c.rng.IntN(40) {
	case 0:
		return c.doMonitor()
	case 1:
		return c.doHugeValue()
	}
	return c.doSlowRead()
}

// pipelineLength returns a random pipeline length: usually short, at most 500.
func (c *conn) pipelineLength() int {
	switch n := c.rng.IntN(100); {
	case n < 50:
		return 1
	case n < 90:
		return 1 + c.rng.IntN(16)
	case n < 98:
		return 1 + c.rng.IntN(100)
	}
	return 1 + c.rng.IntN(500)
}

// randomPipeline concatenates n results of randomCommands.
func (c *conn) randomPipeline(n int) (steps []step) {
	for range n {
		steps = append(steps, c.randomCommands()...)
	}
	return steps
}

const echoScript = "return ARGV[1]"

var echoSHA = fmt.Sprintf("%x", sha1.Sum([]byte(echoScript)))

// randomCommands returns one ordinary command, or a few that belong together.
func (c *conn) randomCommands() []step {
	token := c.token()
	switch n := c.rng.IntN(100); {
	case n < 15:
		return []step{expect(bulk(token), "ECHO", token)}
	case n < 20:
		return []step{expect(bulk(token), "PING", token)}
	case n < 35:
		return []step{c.get()}
	case n < 50:
		return []step{c.setRandom(c.randomSize(4 << 10))}
	case n < 62:
		return c.incr()
	case n < 68:
		return []step{expect(bulk(token), "EVAL", echoScript, "0", token)}
	case n < 70:
		return []step{expect(bulk(token), "EVAL", echoScript, "0", token), expect(bulk(token), "EVALSHA", echoSHA, "0", token)}
	case n < 74:
		return []step{expect(array(bulk(token), integer(c.seq), array(bulk(token))), "EVAL", "return {ARGV[1], tonumber(ARGV[2]), {ARGV[1]}}", "0", token, fmt.Sprint(c.seq))}
	case n < 78:
		return c.listCommands(token)
	case n < 82:
		key := c.freshKey("h")
		return []step{expect(integer(1), "HSET", key, "f", token), expectStored(bulk(token), "HGET", key, "f"), expectStored(integer(1), "DEL", key)}
	case n < 86:
		return []step{c.mget()}
	}
	return c.invalidCommand()
}

func (c *conn) listCommands(token string) []step {
	key := c.freshKey("l")
	return []step{expect(integer(2), "RPUSH", key, token, "x"+token), expectStored(array(bulk(token), bulk("x"+token)), "LRANGE", key, "0", "-1"),
		expectStored(bulk(token), "LPOP", key), expectStored(integer(1), "DEL", key)}
}

// keysPerKind is how many keys of each kind a client has per database and user.
const keysPerKind = 4

func (c *conn) randomKey(kind string) string { return c.key(fmt.Sprint(kind, c.rng.IntN(keysPerKind))) }

// get reads a random key, or writes it if its value is unknown.
func (c *conn) get() step {
	key := c.randomKey("k")
	v, known := c.lookup(key)
	if !known {
		return c.setKey(key, c.token())
	}
	return expectStored(bulk(v.text), "GET", key)
}

func (c *conn) setRandom(n int) step { return c.setKey(c.randomKey("k"), c.payload(n)) }

func (c *conn) setKey(key, text string) step {
	c.store(key, storedValue{text: text, storedAt: time.Now()})
	return expect(okReply, "SET", key, text, "PX", keyTTL)
}

func (c *conn) mget() step {
	args, want := []string{"MGET"}, []string{}
	for i := range keysPerKind {
		key := c.key(fmt.Sprint("k", i))
		if v, known := c.lookup(key); known {
			args, want = append(args, key), append(want, bulk(v.text))
		}
	}
	args, want = append(args, c.freshKey("none")), append(want, c.null())
	return expectStored(array(want...), args...)
}

// incr increments a counter. Each INCR must be applied exactly once, unless its outcome is unknown.
func (c *conn) incr() []step {
	slot := c.key(fmt.Sprint("counter", c.rng.IntN(keysPerKind)))
	v, known := c.lookup(slot)
	if !known {
		v = storedValue{text: c.freshKey("n"), storedAt: time.Now(), count: 1}
		c.store(slot, v)
		return []step{expect(integer(1), "INCR", v.text), expectStored(integer(1), "PEXPIRE", v.text, keyTTL)}
	}
	v.count++
	c.store(slot, v)
	return []step{expectStored(integer(v.count), "INCR", v.text)}
}

// invalidCommand returns a command that Redis rejects.
func (c *conn) invalidCommand() []step {
	token := c.token()
	switch c.rng.IntN(7) {
	case 0:
		key := c.freshKey("s")
		return []step{expect(okReply, "SET", key, token, "PX", keyTTL),
			expectStored("-WRONGTYPE Operation against a key holding the wrong kind of value\r\n", "LPUSH", key, token)}
	case 1:
		return []step{expect("-ERR unknown command 'NOSUCH', with args beginning with: '"+token+"' \r\n", "NOSUCH", token)}
	case 2:
		return []step{expect("-ERR wrong number of arguments for 'get' command\r\n", "GET", token, token)}
	case 3:
		return []step{expectPrefix("-NOSCRIPT ", "EVALSHA", "0000000000000000000000000000000000000000", "0", token)}
	case 4:
		return []step{expectPrefix("-MINE "+token, "EVAL", "return redis.error_reply('MINE ' .. ARGV[1])", "0", token)}
	case 5:
		return []step{expect("-ERR syntax error\r\n", "SET", c.freshKey("k"), token, "NONSENSE")}
	}
	if c.user == 0 {
		return []step{expect("-ERR value is not an integer or out of range\r\n", "EXPIRE", c.freshKey("k"), token)}
	}
	return []step{expectPrefix("-NOPERM ", "GET", "nobodys:"+token)}
}

func (c *conn) doLargeValues() error {
	const maxSize = 2 << 20
	key := c.randomKey("k")
	steps := append(c.randomPipeline(c.rng.IntN(3)), c.setKey(key, c.payload(c.randomSize(maxSize))))
	steps = append(steps, c.randomPipeline(c.rng.IntN(3))...)
	v := c.values[c.qualifiedKey(key)]
	steps = append(steps, expectStored(bulk(v.text), "GET", key))
	steps = append(steps, c.randomPipeline(c.rng.IntN(3))...)
	if c.chance(30) {
		token := c.payload(c.randomSize(maxSize))
		steps = append(steps, expect(bulk(token), "ECHO", token))
	}
	return c.roundTrip(steps...)
}

// doHugeValue writes and reads a value that needs many reads and writes in both directions.
func (c *conn) doHugeValue() error {
	key, text := c.freshKey("huge"), c.payload(20<<20)
	return c.roundTrip(expect(okReply, "SET", key, text, "PX", keyTTL), expectStored(bulk(text), "GET", key), expectStored(integer(1), "DEL", key))
}

// doInlineCommands mixes inline commands into a pipeline.
func (c *conn) doInlineCommands() error {
	token := c.token()
	steps := c.randomPipeline(c.rng.IntN(3))
	steps = append(steps, step{request: "ECHO " + token + "\r\n", want: bulk(token)}, step{request: "PING \"" + token + "\"\n", want: bulk(token)})
	if c.chance(30) {
		steps = append(steps, step{request: "\r\nGET " + c.freshKey("none") + "\r\n", want: c.null()})
	}
	return c.roundTrip(append(steps, c.randomPipeline(c.rng.IntN(3))...)...)
}
