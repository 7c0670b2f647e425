//go:build linux

package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"

	"holdfast/internal/testkit/respclient"
)

// Replies of up to headLen bytes, which includes small values, are compared in full. For longer
// ones only the first headLen and last tailLen bytes are compared and the rest is counted, because
// a full comparison would cost as much as the transfer.
const (
	headLen = 96
	tailLen = 32
)

// anyByte in an expected reply matches every byte. A reply may have one run of them, and no value
// contains it.
const anyByte = '?'

// script is a cyclic sequence of requests and their expected replies. It is immutable, so all
// connections share it.
type script struct {
	steps    int
	requests []byte // steps 0, 1, ... steps-1, 0, 1, ..., so that any batch is a contiguous slice
	starts   []int  // offset of each request, followed by the end offset of the last
	replies  []expectedReply
}

// expectedReply is the size of a reply and the parts of it that are compared.
type expectedReply struct {
	head, tail []byte
	size       int
}

// replyCursor is a connection's position in its reply stream.
type replyCursor struct {
	step int // step of the current or next reply
	off  int // bytes of that reply received so far
}

// keyName and valueOf define the data set.
func keyName(size, key int) string { return fmt.Sprintf("bench:%d:%03d", size, key) }

// valueOf returns a value in which every eight bytes encode the key and their own offset, so that a
// misrouted reply or a gap is detected.
func valueOf(size, key int) []byte {
	const hex = "0123456789abcdef"
	b := make([]byte, 0, size+8)
	for i := 0; len(b) < size; i++ {
		b = append(b, hex[key>>8&15], hex[key>>4&15], hex[key&15],
			hex[i>>16&15], hex[i>>12&15], hex[i>>8&15], hex[i>>4&15], hex[i&15])
	}
	return b[:size]
}

// keyCount returns the number of keys for a value size, which keeps the data set small.
func keyCount(size int) int {
	if size <= 1<<10 {
		return 256
	}
	return 16
}

// randomScripts contains the scripts of classes with randomKeys, which are slow to build.
var randomScripts = map[class]*script{}

// newScript returns a script that reads or writes each key in turn, or random keys, in batches of up
// to c.pipeline or c.deepPipeline requests.
func (c class) newScript() *script {
	if c.randomKeys == 0 {
		return c.buildScript(keyCount(c.valueSize) * len(c.turns()))
	}
	if randomScripts[c] == nil {
		randomScripts[c] = c.buildScript(2 * c.randomKeys)
	}
	return randomScripts[c]
}

// firstStep returns the step at which a connection starts. With random keys the connections are far
// apart, because otherwise they would all write the same key at about the same time.
func (c class) firstStep(conn, steps int) int {
	if c.randomKeys > 0 {
		return conn * steps / c.conns
	}
	return conn * c.pipeline * len(c.turns()) % steps
}

func (c class) buildScript(steps int) *script {
	s := &script{steps: steps}
	for i := range s.steps + max(c.pipeline, c.deepPipeline) {
		request, reply := c.exchange(i % s.steps)
		e := newExpectedReply(reply)
		if c.waitReplicas > 0 && i%c.pipeline == c.pipeline-1 {
			request = append(request, encode("WAIT", strconv.Itoa(c.waitReplicas), "0")...)
			e.size += len(":2\r\n") // the reply may also be :1, so only its length is checked
		}
		s.starts = append(s.starts, len(s.requests))
		s.requests = append(s.requests, request...)
		if i < s.steps {
			s.replies = append(s.replies, e)
		}
	}
	s.starts = append(s.starts, len(s.requests))
	return s
}

// exchange returns the request for a step and its complete reply.
func (c class) exchange(step int) (request, reply []byte) {
	turns := c.turns()
	command, key := turns[step%len(turns)], step/len(turns)
	if c.randomKeys > 0 {
		random := rand.New(rand.NewPCG(uint64(step), 1)) // the same for every endpoint
		if key = random.IntN(c.randomKeys); random.IntN(100) < c.writePercent {
			return setExchange(c.valueSize, key)
		}
		return getExchange(c.valueSize, key)
	}
	switch {
	case c.command == loginCommands:
		return loginExchange(command, c.valueSize, key)
	case command == scriptCommand:
		return scriptExchange(key)
	case command == transactionCommand:
		return rateLimitExchange(key)
	case c.command == "SET" || key*100 < c.writePercent*keyCount(c.valueSize):
		return setExchange(c.valueSize, key)
	case c.command == mixedCommands && key%10 == 3:
		return transactionExchange(c.valueSize, key)
	case c.command == mixedCommands && key%10 == 7:
		return blockingExchange()
	case c.constantReply:
		request, _ = getExchange(c.valueSize, key)
		_, reply = getExchange(c.valueSize, 0)
		return request, reply
	}
	return getExchange(c.valueSize, key)
}

func getExchange(size, key int) (request, reply []byte) {
	return encode("GET", keyName(size, key)), fmt.Appendf(nil, "$%d\r\n%s\r\n", size, valueOf(size, key))
}

func setExchange(size, key int) (request, reply []byte) {
	return encode("SET", keyName(size, key), string(valueOf(size, key))), []byte("+OK\r\n")
}

// transactionExchange returns MULTI, GET and EXEC as one request, the way client libraries send
// them.
func transactionExchange(size, key int) (request, reply []byte) {
	get, value := getExchange(size, key)
	request = slices.Concat(encode("MULTI"), get, encode("EXEC"))
	return request, slices.Concat([]byte("+OK\r\n+QUEUED\r\n*1\r\n"), value)
}

const (
	listName = "bench:list"
	listItem = "item"
)

// blockingExchange rotates a list with one element. BLMOVE is a blocking command, but the list is
// never empty, so the reply is always the same.
func blockingExchange() (request, reply []byte) {
	return encode("BLMOVE", listName, listName, "LEFT", "RIGHT", "1"), fmt.Appendf(nil, "$%d\r\n%s\r\n", len(listItem), listItem)
}

// seedCommands returns the request and reply pairs that store a class's data.
func (c class) seedCommands() [][2][]byte {
	var all [][2][]byte
	for key := range max(keyCount(c.valueSize), c.randomKeys) {
		request, reply := setExchange(c.valueSize, key)
		all = append(all, [2][]byte{request, reply})
	}
	switch {
	case c.command == mixedCommands:
		all = append(all, [2][]byte{encode("RPUSH", listName, listItem), []byte(":1\r\n")})
	case c.command == loginCommands:
		all = append(all, loginSeeds(c.valueSize)...)
	case c.sends(scriptCommand) || c.sends(transactionCommand):
		all = append(all, counterSeeds(keyCount(c.valueSize))...)
	}
	return all
}

func newExpectedReply(reply []byte) expectedReply {
	if first := bytes.IndexByte(reply, anyByte); first >= 0 {
		return expectedReply{head: reply[:first], tail: reply[bytes.LastIndexByte(reply, anyByte)+1:], size: len(reply)}
	}
	if len(reply) <= headLen {
		return expectedReply{head: reply, size: len(reply)}
	}
	return expectedReply{
		head: bytes.Clone(reply[:headLen]),
		tail: bytes.Clone(reply[max(headLen, len(reply)-tailLen):]),
		size: len(reply),
	}
}

// encode returns the RESP encoding of a command.
func encode(args ...string) []byte { return []byte(respclient.Request(args...)) }

// batch returns n requests starting at step. n must not exceed the class's pipeline depth.
func (s *script) batch(step, n int) []byte {
	return s.requests[s.starts[step]:s.starts[step+n]]
}

// match checks the next bytes received on a connection with inFlight unanswered commands, and
// returns the number of replies that p completes. ok is false on an unexpected byte or an
// unsolicited reply.
func (s *script) match(c *replyCursor, p []byte, inFlight int) (done int, ok bool) {
	for len(p) > 0 {
		if done == inFlight {
			return done, false
		}
		e := &s.replies[c.step]
		n := min(len(p), e.size-c.off)
		if !e.matches(p[:n], c.off) {
			return done, false
		}
		p = p[n:]
		c.off += n
		if c.off == e.size {
			c.off = 0
			if c.step++; c.step == s.steps {
				c.step = 0
			}
			done++
		}
	}
	return done, true
}

// matches compares part, which starts at offset off in the reply, with the expected head and tail.
// part must not extend beyond the reply.
func (e *expectedReply) matches(part []byte, off int) bool {
	if off < len(e.head) {
		known := e.head[off:]
		n := min(len(known), len(part))
		if !bytes.Equal(part[:n], known[:n]) {
			return false
		}
	}
	tailAt := e.size - len(e.tail)
	from, to := max(off, tailAt), off+len(part)
	return to <= from || bytes.Equal(part[from-off:], e.tail[from-tailAt:to-tailAt])
}
