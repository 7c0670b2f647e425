package proxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/command"
)

// TestTransparency sends the same bytes, split at random, directly to one Redis server and through
// the proxy to another. The replies must be identical.
func TestTransparency(t *testing.T) {
	suite.Slow(t)
	suite.NoRepeat(t, suite.Server) // it expects a reply to every login; internal/tools/compare covers newer servers
	pair := serverPair{t: t, direct: startRedis(t), proxied: startRedis(t)}
	env := newTestEnv(t, pair.proxied.Addr)
	pair.env = env
	rounds := 300
	if testing.Short() {
		rounds = 40
	}
	for seed := range rounds {
		seq := newCommandSeq(uint64(seed))
		if diff := pair.diffReplies(env.ctx, seq); diff != "" {
			seq.requests, diff = pair.shrink(env.ctx, seq.requests, diff)
			t.Fatalf("seed %d: %s\nrequests:\n%s", seed, diff, seq)
		}
		env.checkAccounting()
		if t.Failed() {
			t.Fatalf("seed %d:\n%s", seed, seq)
		}
	}
	if st := env.counters(); st.InFlight != 0 || st.Refused["uncertain"] != 0 {
		t.Errorf("counters = %+v, want no commands in flight or uncertain", st)
	}
}

// serverPair is two servers with the same data, one of them behind the proxy.
type serverPair struct {
	t               *testing.T
	direct, proxied *redistest.Node
	env             *testEnv
}

// diffReplies runs seq against both servers and describes the first difference. It returns "" if
// there is none.
func (p *serverPair) diffReplies(ctx context.Context, seq *commandSeq) string {
	for _, n := range []*redistest.Node{p.direct, p.proxied} {
		if _, err := n.Do(ctx, "FLUSHALL"); err != nil {
			p.t.Fatal(err)
		}
	}
	want, runErr := seq.runAgainst(p.t, p.direct.Addr)
	if runErr != nil {
		p.t.Fatalf("direct connection: %v after %q; requests:\n%s", runErr, truncateForLog(want), seq)
	}
	got, runErr := seq.runAgainst(p.t, p.env.addr)
	runErr = errors.Join(runErr, p.awaitSessionsClosed())
	at := firstDifference(want, got)
	if at < 0 && runErr == nil {
		return ""
	}
	at = max(0, at-80)
	return fmt.Sprintf("\n  direct ...%q\n   proxy ...%q %v", truncateForLog(want[at:]), truncateForLog(got[at:]), runErr)
}

// awaitSessionsClosed waits for the session of the disconnected client to close. After a timeout it
// closes the session by force, so that it cannot disturb the next run.
func (p *serverPair) awaitSessionsClosed() (err error) {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(commandSeqTimeout); p.env.proxy.Stats().Clients > 0; <-tick.C {
		if time.Now().After(deadline) {
			err = errors.New("the session stayed open after its client disconnected")
			p.env.runOnLoop(p.env.proxy.loops[0], (*loop).closeAll)
		}
	}
	return err
}

// shrink removes requests that are not needed to reproduce the difference, large chunks first.
func (p *serverPair) shrink(ctx context.Context, requests [][]byte, diff string) ([][]byte, string) {
	deadline := time.Now().Add(testTimeout)
	for chunk := len(requests) / 2; chunk > 0; chunk /= 2 {
		for i := len(requests) - 2 - chunk; i >= 0 && time.Now().Before(deadline); i-- {
			candidate := &commandSeq{rng: rand.New(rand.NewPCG(1, 2)), requests: slices.Delete(slices.Clone(requests), i, i+chunk)}
			if d := p.diffReplies(ctx, candidate); d != "" {
				requests, diff = candidate.requests, d
				i -= chunk - 1
			}
		}
	}
	return requests, diff
}

func firstDifference(a, b string) int {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return i
		}
	}
	if len(a) != len(b) {
		return min(len(a), len(b))
	}
	return -1
}

// commandSeq is everything that one client sends, up to QUIT.
type commandSeq struct {
	rng      *rand.Rand
	requests [][]byte
	inMulti  bool // a transaction may be open
}

func (seq *commandSeq) String() string {
	var b strings.Builder
	for _, s := range seq.requests {
		fmt.Fprintf(&b, "  %s\n", truncateForLog(fmt.Sprintf("%q", s)))
	}
	return b.String()
}

// newCommandSeq generates a random sequence that is determined by seed.
func newCommandSeq(seed uint64) *commandSeq {
	seq := &commandSeq{rng: rand.New(rand.NewPCG(seed, 2))}
	if seq.rng.IntN(2) == 0 {
		seq.addCommand("HELLO", "3")
	}
	for range 5 + seq.rng.IntN(40) {
		seq.addRandom()
	}
	seq.addCommand("RESET") // Redis does not close the connection under CLIENT REPLY OFF
	if seq.rng.IntN(8) == 0 {
		seq.addRaw(protocolErrors[seq.rng.IntN(len(protocolErrors))])
	} else {
		seq.addCommand("QUIT")
	}
	return seq
}

// protocolErrors are malformed requests that make Redis close the connection.
var protocolErrors = []string{
	"*1\r\n!3\r\n", "*2\r\n$3\r\nGET\r\n:5\r\n", "*9999999999\r\n", "*1\r\n$-5\r\n", "*1\r\n$999999999999\r\n", "*x\r\n", "SET \"a\r\n",
}

func (seq *commandSeq) addRaw(s string) { seq.requests = append(seq.requests, []byte(s)) }
func (seq *commandSeq) addCommand(args ...string) {
	seq.requests = append(seq.requests, command.Encode(args...))
}
func (seq *commandSeq) pick(choices ...string) string {
	return choices[seq.rng.IntN(len(choices))]
}

// addRandom adds one command, or a few that belong together.
func (seq *commandSeq) addRandom() {
	switch n := seq.rng.IntN(100); {
	case n < 35:
		seq.addData()
	case n < 45:
		seq.addInvalid()
	case n < 58:
		seq.addTransaction()
	case n < 66:
		seq.addCommand("SELECT", seq.pick("0", "0", "1", "9", "15", "16", "x"))
	case n < 76 && !seq.inMulti:
		seq.addPubSub()
	case n < 88:
		seq.addSessionCommand()
	case n < 93:
		seq.addInline()
	case n < 96:
		seq.addBlocking()
	default:
		seq.addLarge()
	}
}

func (seq *commandSeq) addData() {
	key := seq.pick("k1", "k2", "k3")
	switch seq.rng.IntN(16) {
	case 0, 1:
		seq.addCommand("SET", key, seq.pick("v", "", "a longer value", "12", "\r\n$-1\r\n", "\x00\xff"))
	case 2, 3:
		seq.addCommand("GET", key)
	case 4:
		seq.addCommand("INCR", "n")
	case 5:
		seq.addCommand("RPUSH", "list", "a", "b", "c")
	case 6:
		seq.addCommand("LRANGE", "list", "0", "-1")
	case 7:
		seq.addCommand("HSET", "hash", "f", key)
	case 8:
		seq.addCommand("HGETALL", "hash")
	case 9:
		seq.addCommand("ZADD", "zset", "1.5", key)
	case 10:
		seq.addCommand("ZRANGE", "zset", "0", "-1", "WITHSCORES")
	case 11:
		seq.addCommand("SADD", "set", seq.pick("1", "2", "3"))
		seq.addCommand("SMEMBERS", "set")
	case 12:
		seq.addCommand("MGET", "k1", "nothing", "k2")
	case 13:
		seq.addCommand("DEL", key, "list")
	case 14:
		seq.addCommand("EVAL", seq.pick("return 1", "return {1,{2,'x'},false}", "return redis.error_reply('MINE own')", "return redis.call('GET','k1')",
			"redis.setresp(3); return {double=1.5}", "redis.setresp(3); return true", "return {}"), "0")
	case 15:
		seq.addCommand("XADD", "stream", "*x", "f", "v")
		seq.addCommand("XRANGE", "stream", "-", "+")
	}
}

// addInvalid adds a command that fails and has no effect except on an open transaction.
func (seq *commandSeq) addInvalid() {
	switch seq.rng.IntN(9) {
	case 0:
		seq.addCommand("GET")
	case 1:
		seq.addCommand("NOSUCHCOMMAND", "x", "y")
	case 2:
		seq.addCommand("LPUSH", "hash", "x")
	case 3:
		seq.addCommand("SET", "k1", "v", "NONSENSE")
	case 4:
		seq.addCommand("EVALSHA", "0000000000000000000000000000000000000000", "0")
	case 5:
		seq.addCommand("AUTH", "nobody", "nothing")
	case 6:
		seq.addCommand("AUTH", "nothing")
	case 7:
		seq.addCommand("CLIENT", "NOSUCHSUB")
	case 8:
		seq.addCommand("EXEC", "with", "arguments")
	}
}

func (seq *commandSeq) addTransaction() {
	switch seq.rng.IntN(10) {
	case 0, 1:
		seq.addCommand("MULTI")
		seq.inMulti = true
	case 2, 3:
		seq.addCommand("EXEC")
		seq.inMulti = false
	case 4:
		seq.addCommand("DISCARD")
		seq.inMulti = false
	case 5:
		seq.addCommand("WATCH", "k1", "k2")
	case 6:
		seq.addCommand("UNWATCH")
	default:
		seq.addCommand("MULTI")
		for range seq.rng.IntN(4) {
			seq.addData()
		}
		if seq.rng.IntN(4) == 0 {
			seq.addCommand("SELECT", seq.pick("0", "3"))
		}
		seq.addCommand(seq.pick("EXEC", "EXEC", "EXEC", "DISCARD"))
		seq.inMulti = false
	}
}

// addPubSub adds Pub/Sub commands. It always names the channels to unsubscribe from, because Redis
// unsubscribes from all in an unspecified order. It must not be called inside a transaction, where
// the EXEC reply would have more elements than it announces.
func (seq *commandSeq) addPubSub() {
	switch seq.rng.IntN(9) {
	case 0:
		seq.addCommand("SUBSCRIBE", "ch1", "ch2")
	case 1:
		seq.addCommand("SUBSCRIBE", "ch1", "ch1")
	case 2:
		seq.addCommand("PSUBSCRIBE", "ch*")
	case 3:
		seq.addCommand("SSUBSCRIBE", "shard")
	case 4:
		seq.addCommand("UNSUBSCRIBE", "ch1")
	case 5:
		seq.addCommand("UNSUBSCRIBE", "ch1", "ch2")
		seq.addCommand("PUNSUBSCRIBE", "ch*")
		seq.addCommand("SUNSUBSCRIBE", "shard")
	case 6:
		seq.addCommand("PUBLISH", "ch1", seq.pick("hello", ""))
	case 7:
		seq.addCommand("SPUBLISH", "shard", "hello")
	case 8:
		seq.addCommand("SUBSCRIBE", "one")
		seq.addCommand(seq.pick("PING", "GET"))
		seq.addCommand("UNSUBSCRIBE", "one")
	}
}

// addSessionCommand adds a command that reads or changes connection state.
func (seq *commandSeq) addSessionCommand() {
	n := seq.rng.IntN(16)
	if seq.inMulti && (n == 5 || n == 6 || n == 15) {
		return // holdfast does not forward CLIENT REPLY inside MULTI
	}
	switch n {
	case 0:
		seq.addCommand("HELLO", seq.pick("2", "3", "4", "x"))
	case 1:
		seq.addCommand("HELLO", "3", "SETNAME", seq.pick("me", "not allowed"))
	case 2:
		seq.addCommand("HELLO")
	case 3:
		seq.addCommand("CLIENT", "SETNAME", seq.pick("me", "", "not allowed"))
	case 4:
		seq.addCommand("CLIENT", "GETNAME")
	case 5:
		seq.addCommand("CLIENT", "REPLY", seq.pick("ON", "SKIP", "nonsense"))
	case 6:
		seq.addCommand("CLIENT", "REPLY", "OFF")
		seq.addData()
		seq.addCommand("CLIENT", "REPLY", seq.pick("ON", "ON", "SKIP"))
	case 7:
		seq.addCommand("CLIENT", "NO-EVICT", seq.pick("on", "off", "maybe"))
	case 8:
		seq.addCommand("CLIENT", "TRACKING", seq.pick("on", "off"))
	case 9:
		seq.addCommand("CLIENT", "TRACKING", "on", seq.pick("OPTIN", "OPTOUT", "NOLOOP"))
		seq.addCommand("CLIENT", "CACHING", seq.pick("yes", "no"))
	case 10:
		seq.addCommand("CLIENT", "TRACKINGINFO")
	case 11:
		seq.addCommand("RESET")
	case 12:
		seq.addCommand("PING", "hello")
	case 13:
		seq.addCommand("ECHO", "hello")
	case 14:
		seq.addCommand("COMMAND", "INFO", "get", "nothing")
	case 15:
		seq.addCommand("CLIENT", "REPLY", "SKIP")
		seq.addRandom()
		seq.addData()
	}
}

func (seq *commandSeq) addInline() {
	seq.addRaw(seq.pick("PING\r\n", "\r\n", "*0\r\n", "*-1\r\n", "SET \"k1\" 'a b'\r\n", "GET k1\n", "ECHO \"\\x41\\n\"\r\n", "  PING  hi \r\n", "nonsense\r\n"))
}

func (seq *commandSeq) addBlocking() {
	switch seq.rng.IntN(5) {
	case 0:
		seq.addCommand("BLPOP", "nothing", "0.01")
	case 1:
		seq.addCommand("RPUSH", "list", "x")
		seq.addCommand("BLPOP", "nothing", "list", "0.01")
	case 2:
		seq.addCommand("XREAD", "BLOCK", "5", "STREAMS", "stream", "$")
	case 3:
		seq.addCommand("BLMOVE", "nothing", "list", "LEFT", "RIGHT", "0.01")
	case 4:
		seq.addCommand("WAIT", "0", "5")
	}
}

func (seq *commandSeq) addLarge() {
	n := 60<<10 + seq.rng.IntN(300<<10)
	switch seq.rng.IntN(4) {
	case 0:
		seq.addCommand("SET", "big", strings.Repeat("x", n))
	case 1:
		seq.addCommand("SET", "big", strings.Repeat("y", n))
		seq.addCommand("GET", "big")
	case 2:
		seq.addCommand("ECHO", strings.Repeat("z", n))
	case 3:
		seq.addCommand("EVAL", "local t = {} for i = 1, 20000 do t[i] = i end return t", "0")
	}
}

// helloIDPattern matches the client id in a HELLO reply, which differs between connections.
var helloIDPattern = regexp.MustCompile(`\$2\r\nid\r\n:\d+\r\n`)

// commandSeqTimeout is how long a commandSeq may take before it counts as stalled.
const commandSeqTimeout = 5 * time.Second

// runAgainst sends the sequence to addr and returns all replies until the server closes the
// connection.
func (seq *commandSeq) runAgainst(t *testing.T, addr string) (string, error) {
	t.Helper()
	nc := connectClient(t, addr)
	sent := make(chan error, 1)
	go seq.sendInChunks(nc, sent)
	nc.SetDeadline(time.Now().Add(commandSeqTimeout))
	all, err := io.ReadAll(nc)
	nc.Close()
	err = errors.Join(err, <-sent)
	replies := helloIDPattern.ReplaceAllString(string(all), "$$2\r\nid\r\n:0\r\n")
	if hidesFailedLogins() {
		replies = strings.ReplaceAll(replies, textWrongPass, "")
	}
	return replies, err
}

// hidesFailedLogins reports whether the servers of this run omit the reply to a failed login while
// other replies are pending, as Redis 7.2 and later and Valkey before 9 do. holdfast sends logins
// on their own, so its clients do get that reply.
var hidesFailedLogins = sync.OnceValue(func() bool {
	path, _ := redistest.FindServer("")
	version, _ := exec.Command(path, "--version").Output()
	return regexp.MustCompile(` v=(7\.[2-9]|8)\.`).Match(version)
})

// sendInChunks writes the requests in chunks of random size, then sends the write error, or nil, to
// sent.
func (seq *commandSeq) sendInChunks(nc net.Conn, sent chan<- error) {
	out := bytes.Join(seq.requests, nil)
	for len(out) > 0 {
		n := min(len(out), 1+seq.rng.IntN(400))
		if len(out) > 10000 {
			n = min(len(out), 1+seq.rng.IntN(100<<10))
		}
		if _, err := nc.Write(out[:n]); err != nil {
			sent <- err
			return
		}
		out = out[n:]
	}
	sent <- nil
}
