package proxy

import (
	"io"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// fuzzReplies contains the bytes that a fuzzed node sends, one random chunk for each command.
type fuzzReplies struct {
	mu        sync.Mutex
	remaining []byte
	rng       *rand.Rand
}

func (r *fuzzReplies) load(replies []byte, seed uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remaining, r.rng = replies, rand.New(rand.NewPCG(seed, 3))
}

// writeChunk writes the next chunk, or closes the connection if no bytes remain.
func (r *fuzzReplies) writeChunk(c *redistest.Conn, _ []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.remaining) == 0 {
		c.Close()
		return
	}
	n := 1 + r.rng.IntN(len(r.remaining))
	c.WriteRaw(r.remaining[:n])
	r.remaining = r.remaining[n:]
}

// newFuzzedNode returns a node that passes the role check and answers other commands from r.
func newFuzzedNode(f *testing.F, r *fuzzReplies) *redistest.ScriptedNode {
	n := redistest.NewScriptedNode(f)
	for _, name := range []string{"", "GET", "SET", "ECHO", "SELECT", "QUIT", "SUBSCRIBE", "PSUBSCRIBE", "UNSUBSCRIBE", "PUNSUBSCRIBE"} {
		n.Handle(name, r.writeChunk)
	}
	return n
}

// fuzzLoopSeeds is the seed corpus of FuzzLoop.
var fuzzLoopSeeds = []struct{ client, server string }{
	{encodePipeline("SET k v", "GET k"), ok + bulk("v")},
	{"GET k\r\nnonsense", "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n$-1\r\n"},
	{encodePipeline("MULTI", "SET k v", "WATCH k", "EXEC", "DISCARD"), ok + queued + queued + array(ok, ok) + "-ERR\r\n"},
	{encodePipeline("SUBSCRIBE a b", "PSUBSCRIBE x", "UNSUBSCRIBE", "GET k"), array(bulk("subscribe"), bulk("a"), integer(1)) + array(bulk("subscribe"), bulk("b"), integer(2))},
	{encodePipeline("CLIENT REPLY SKIP", "SET k v", "CLIENT REPLY OFF", "GET k", "RESET", "CLIENT REPLY ON"), ok + "+RESET\r\n"},
	{encodePipeline("HELLO 3", "AUTH a b", "GET k", "MONITOR"), "_\r\n" + ok + "+1.2 [0 x] \"PING\"\r\n|1\r\n+a\r\n:1\r\n>2\r\n+x\r\n+y\r\n"},
	{encodePipeline("SET k v", "SET k v", "WAIT 1 0", "BLPOP q 0"), "-READONLY no\r\n-LOADING no\r\n"},
	{"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n" + string(make([]byte, 70000)), ok},
	{encodePipeline("MULTI", "SYNC", "EVAL x 0", "SCRIPT LOAD x", "QUIT"), "-UNBLOCKED force unblock from blocking operation, instance state changed\r\n"},
	{encodePipeline("GET k"), "$100000\r\n" + string(make([]byte, 80000))},
	{"*1\r\n!", "+"},
	{"GET k\r\n\"", "+"}, // a protocol error after an unanswered command
	{encodePipeline("MULTI", "SET k v", "EXEC"), ok + queued + "nonsense\r\n"},
}

// FuzzLoop sends arbitrary bytes from both the client and the server. The proxy must not panic, its
// counters must account for every command, and the session must close when the client does.
func FuzzLoop(f *testing.F) {
	suite.Slow(f)
	for _, seed := range fuzzLoopSeeds {
		f.Add([]byte(seed.client), []byte(seed.server), uint64(1))
	}
	r := &fuzzReplies{}
	nodes := []*redistest.ScriptedNode{newFuzzedNode(f, r), newFuzzedNode(f, r)}
	env := newTestEnv(f, nodes[0].Addr(), func(cfg *config.Config) {
		cfg.Hold.MaxWait = config.Duration(50 * time.Millisecond)
		cfg.Limits.ReplayBytes = 1 << 10
	})
	env.scriptedNodes = append(env.scriptedNodes, nodes...)
	f.Fuzz(func(t *testing.T, input, replies []byte, seed uint64) {
		r.load(replies, seed)
		rng := rand.New(rand.NewPCG(seed, 4))
		c := dialTo(t, env.addr)
		c.nc.SetDeadline(time.Now().Add(testTimeout))
		caseEnv := *env
		caseEnv.t = t
		for len(input) > 0 {
			n := 1 + rng.IntN(len(input))
			if _, err := c.nc.Write(input[:n]); err != nil {
				break // the proxy closed the connection, as it does after a protocol error
			}
			input = input[n:]
			switch rng.IntN(32) { // occasionally run or abort a failover
			case 0:
				caseEnv.switchMaster(nodes[rng.IntN(2)].Addr())
			case 1:
				caseEnv.fenceMaster()
				caseEnv.abortFailover()
			}
		}
		env.epoch = caseEnv.epoch
		c.closeWriteIfOpen()
		c.nc.SetReadDeadline(time.Now().Add(time.Duration(seed%20) * time.Millisecond))
		io.Copy(io.Discard, c.nc)
		c.reset()
		caseEnv.checkAndResetCounters(0)
	})
}

func (c *backendCounters) resetForTest() {
	for i := range c.values {
		c.values[i].Store(0)
	}
	for i := range c.refused {
		c.refused[i].Store(0)
	}
}
