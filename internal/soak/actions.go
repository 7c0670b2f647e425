package soak

import (
	"crypto/sha1"
	"fmt"
	"time"
)

// doRandomAction performs one random action. Most are plain pipelines; the rest move the session
// between shared and dedicated upstreams.
func (c *client) doRandomAction() error {
	k := c.main
	switch n := c.rng.IntN(1000); {
	case n < 500:
		return k.roundTrip(k.randomPipeline(k.pipelineLength())...)
	case n < 560:
		return k.doTransaction()
	case n < 590:
		return k.doWatch()
	case n < 620:
		return k.doBlockingRead()
	case n < 640:
		return k.doStream()
	case n < 670:
		return k.doPubSub()
	case n < 720:
		return k.doSelect()
	case n < 760:
		return k.doHello()
	case n < 800:
		return k.doAuth()
	case n < 840:
		return k.doClientName()
	case n < 870:
		return k.doInlineCommands()
	case n < 885:
		return k.doTracking()
	case n < 900:
		return k.doPinningCommand()
	case n < 920:
		return k.doLargeValues()
	case n < 990:
		if c.isLongLived() {
			return k.roundTrip(k.randomPipeline(k.pipelineLength())...)
		}
		return k.doDisconnect()
	case n < 998:
		return k.doSlowRead()
	}
	return k.doExpensiveAction()
}

// doExpensiveAction performs an action that costs the server or the machine too much to run often.
func (k *conn) doExpensiveAction() error {
	switch k.rng.IntN(40) {
	case 0:
		return k.doMonitor()
	case 1:
		return k.doHugeValue()
	}
	return k.doSlowRead()
}

// pipelineLength returns a random pipeline length: usually short, at most 500.
func (k *conn) pipelineLength() int {
	switch n := k.rng.IntN(100); {
	case n < 50:
		return 1
	case n < 90:
		return 1 + k.rng.IntN(16)
	case n < 98:
		return 1 + k.rng.IntN(100)
	}
	return 1 + k.rng.IntN(500)
}

// randomPipeline concatenates n results of randomCommands.
func (k *conn) randomPipeline(n int) (steps []step) {
	for range n {
		steps = append(steps, k.randomCommands()...)
	}
	return steps
}

const echoScript = "return ARGV[1]"

var echoSHA = fmt.Sprintf("%x", sha1.Sum([]byte(echoScript)))

// randomCommands returns one ordinary command, or a few that belong together.
func (k *conn) randomCommands() []step {
	t := k.token()
	switch n := k.rng.IntN(100); {
	case n < 15:
		return []step{expect(bulk(t), "ECHO", t)}
	case n < 20:
		return []step{expect(bulk(t), "PING", t)}
	case n < 35:
		return []step{k.get()}
	case n < 50:
		return []step{k.setRandom(k.randomSize(4 << 10))}
	case n < 62:
		return k.incr()
	case n < 68:
		return []step{expect(bulk(t), "EVAL", echoScript, "0", t)}
	case n < 70:
		return []step{expect(bulk(t), "EVAL", echoScript, "0", t), expect(bulk(t), "EVALSHA", echoSHA, "0", t)}
	case n < 74:
		return []step{expect(array(bulk(t), integer(k.seq), array(bulk(t))), "EVAL", "return {ARGV[1], tonumber(ARGV[2]), {ARGV[1]}}", "0", t, fmt.Sprint(k.seq))}
	case n < 78:
		return k.listCommands(t)
	case n < 82:
		key := k.freshKey("h")
		return []step{expect(integer(1), "HSET", key, "f", t), expectStored(bulk(t), "HGET", key, "f"), expectStored(integer(1), "DEL", key)}
	case n < 86:
		return []step{k.mget()}
	}
	return k.invalidCommand()
}

func (k *conn) listCommands(t string) []step {
	key := k.freshKey("l")
	return []step{expect(integer(2), "RPUSH", key, t, "x"+t), expectStored(array(bulk(t), bulk("x"+t)), "LRANGE", key, "0", "-1"),
		expectStored(bulk(t), "LPOP", key), expectStored(integer(1), "DEL", key)}
}

// keysPerKind is how many keys of each kind a client has per database and user.
const keysPerKind = 4

func (k *conn) randomKey(kind string) string { return k.key(fmt.Sprint(kind, k.rng.IntN(keysPerKind))) }

// get reads a random key, or writes it if its value is unknown.
func (k *conn) get() step {
	key := k.randomKey("k")
	v, known := k.lookup(key)
	if !known {
		return k.setKey(key, k.token())
	}
	return expectStored(bulk(v.text), "GET", key)
}

func (k *conn) setRandom(n int) step { return k.setKey(k.randomKey("k"), k.payload(n)) }

func (k *conn) setKey(key, text string) step {
	k.store(key, storedValue{text: text, storedAt: time.Now()})
	return expect(okReply, "SET", key, text, "PX", keyTTL)
}

func (k *conn) mget() step {
	args, want := []string{"MGET"}, []string{}
	for i := range keysPerKind {
		key := k.key(fmt.Sprint("k", i))
		if v, known := k.lookup(key); known {
			args, want = append(args, key), append(want, bulk(v.text))
		}
	}
	args, want = append(args, k.freshKey("none")), append(want, k.null())
	return expectStored(array(want...), args...)
}

// incr increments a counter. Each INCR must be applied exactly once, unless its outcome is unknown.
func (k *conn) incr() []step {
	slot := k.key(fmt.Sprint("counter", k.rng.IntN(keysPerKind)))
	v, known := k.lookup(slot)
	if !known {
		v = storedValue{text: k.freshKey("n"), storedAt: time.Now(), count: 1}
		k.store(slot, v)
		return []step{expect(integer(1), "INCR", v.text), expectStored(integer(1), "PEXPIRE", v.text, keyTTL)}
	}
	v.count++
	k.store(slot, v)
	return []step{expectStored(integer(v.count), "INCR", v.text)}
}

// invalidCommand returns a command that Redis rejects.
func (k *conn) invalidCommand() []step {
	t := k.token()
	switch k.rng.IntN(7) {
	case 0:
		key := k.freshKey("s")
		return []step{expect(okReply, "SET", key, t, "PX", keyTTL),
			expectStored("-WRONGTYPE Operation against a key holding the wrong kind of value\r\n", "LPUSH", key, t)}
	case 1:
		return []step{expect("-ERR unknown command 'NOSUCH', with args beginning with: '"+t+"' \r\n", "NOSUCH", t)}
	case 2:
		return []step{expect("-ERR wrong number of arguments for 'get' command\r\n", "GET", t, t)}
	case 3:
		return []step{expectPrefix("-NOSCRIPT ", "EVALSHA", "0000000000000000000000000000000000000000", "0", t)}
	case 4:
		return []step{expectPrefix("-MINE "+t, "EVAL", "return redis.error_reply('MINE ' .. ARGV[1])", "0", t)}
	case 5:
		return []step{expect("-ERR syntax error\r\n", "SET", k.freshKey("k"), t, "NONSENSE")}
	}
	if k.user == 0 {
		return []step{expect("-ERR value is not an integer or out of range\r\n", "EXPIRE", k.freshKey("k"), t)}
	}
	return []step{expectPrefix("-NOPERM ", "GET", "nobodys:"+t)}
}

func (k *conn) doLargeValues() error {
	const maxSize = 2 << 20
	key := k.randomKey("k")
	steps := append(k.randomPipeline(k.rng.IntN(3)), k.setKey(key, k.payload(k.randomSize(maxSize))))
	steps = append(steps, k.randomPipeline(k.rng.IntN(3))...)
	v := k.values[k.qualifiedKey(key)]
	steps = append(steps, expectStored(bulk(v.text), "GET", key))
	steps = append(steps, k.randomPipeline(k.rng.IntN(3))...)
	if k.chance(30) {
		t := k.payload(k.randomSize(maxSize))
		steps = append(steps, expect(bulk(t), "ECHO", t))
	}
	return k.roundTrip(steps...)
}

// doHugeValue writes and reads a value that needs many reads and writes in both directions.
func (k *conn) doHugeValue() error {
	key, text := k.freshKey("huge"), k.payload(20<<20)
	return k.roundTrip(expect(okReply, "SET", key, text, "PX", keyTTL), expectStored(bulk(text), "GET", key), expectStored(integer(1), "DEL", key))
}

// doInlineCommands mixes inline commands into a pipeline.
func (k *conn) doInlineCommands() error {
	t := k.token()
	steps := k.randomPipeline(k.rng.IntN(3))
	steps = append(steps, step{request: "ECHO " + t + "\r\n", want: bulk(t)}, step{request: "PING \"" + t + "\"\n", want: bulk(t)})
	if k.chance(30) {
		steps = append(steps, step{request: "\r\nGET " + k.freshKey("none") + "\r\n", want: k.null()})
	}
	return k.roundTrip(append(steps, k.randomPipeline(k.rng.IntN(3))...)...)
}
