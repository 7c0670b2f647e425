package proxy

import (
	"bytes"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
)

// faultPlan is the sequence of actions that a node takes towards the fuzzed client, one byte each.
// An action responds to a complete command or, if it has the earlyAction bit, to part of one.
type faultPlan struct {
	mu      sync.Mutex
	actions []byte
}

const (
	earlyAction = 0x80
	// fuzzMarker identifies data from the fuzzed client.
	fuzzMarker = "~"
)

func (p *faultPlan) setActions(actions []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.actions = actions
}

// nextAction returns the next action if it is meant for this kind of input: a partial or a complete
// command. When the plan is empty, a complete command gets OK.
func (p *faultPlan) nextAction(partial bool) (action byte, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.actions) == 0 {
		return 0, !partial
	}
	if action = p.actions[0]; partial != (action >= earlyAction) {
		return 0, false
	}
	p.actions = p.actions[1:]
	return action &^ earlyAction, true
}

// handleRead performs the early actions when raw input from the fuzzed client arrives.
func (p *faultPlan) handleRead(c *redistest.Conn, b []byte) {
	if !bytes.Contains(b, []byte(fuzzMarker)) {
		return
	}
	for {
		action, ok := p.nextAction(true)
		if !ok {
			return
		}
		performAction(c, action)
	}
}

// handleCommand performs the next action for a complete command.
func (p *faultPlan) handleCommand(c *redistest.Conn, _ []string) {
	if action, ok := p.nextAction(false); ok {
		performAction(c, action)
	}
}

var faultyReplies = []string{
	ok, ok, "-ERR no\r\n", queued, bulk("v"), "*2\r\n:1\r\n$-1\r\n",
	ok + ok, "", "$5\r\nab", "cde\r\n",
	push(bulk("invalidate"), "_\r\n"), push(bulk("message"), bulk("a"), bulk("m")) + ok,
	array(bulk("subscribe"), bulk("a~"), integer(1)), array(bulk("unsubscribe"), bulk("a~"), integer(0)), array(bulk("message"), bulk("a~"), bulk("m")),
	"-READONLY You can't write against a read only replica.\r\n", "-LOADING Redis is loading the dataset in memory\r\n",
	"-EXECABORT Transaction discarded because of previous errors.\r\n", "-NOAUTH Authentication required.\r\n",
	bulk(strings.Repeat("l", 80_000)), "$80000\r\n" + strings.Repeat("h", 70_000), "|1\r\n+a\r\n:1\r\n+OK\r\n", "nonsense\r\n", "+RESET\r\n",
	"+1.2 [0 x] \"PING\"\r\n", "%1\r\n$4\r\nrole\r\n$6\r\nmaster\r\n", "%1\r\n$4\r\nrole\r\n$7\r\nreplica\r\n",
}

func performAction(c *redistest.Conn, action byte) {
	switch n := int(action) % (len(faultyReplies) + 4); n {
	case len(faultyReplies):
		c.WriteRaw([]byte("-ERR Protocol error: invalid bulk length\r\n"))
		_ = c.Flush()
		c.Close()
	case len(faultyReplies) + 1:
		c.Close()
	case len(faultyReplies) + 2:
		c.Reset()
	case len(faultyReplies) + 3:
		_ = c.Flush()
		c.WriteRaw([]byte(ok))
	default:
		c.WriteRaw([]byte(faultyReplies[n]))
	}
}

// buildFuzzInput returns the bytes that the client sends. Each pair of bytes in commands selects a
// command and the size of its large argument.
func buildFuzzInput(commands []byte) (input []byte) {
	sizes := []int{1, 1, 100, 16_000, 65_400, 66_000, 70_000, 150_000, 600_000, 1_100_000}
	for len(commands) >= 2 {
		kind, size := int(commands[0]), sizes[int(commands[1])%len(sizes)]
		commands = commands[2:]
		large := fuzzMarker + strings.Repeat("x", size)
		commands := [][]string{
			{"SET", "k" + fuzzMarker, large}, {"SET", large, "v"}, {"GET", large}, {"EVAL", "return 1", "0", large}, {"ECHO", large}, {"PING", large},
			{"UNKNOWN", large}, {"BLPOP", large, "1"}, {"SUBSCRIBE", "a" + fuzzMarker, large}, {"UNSUBSCRIBE", "a" + fuzzMarker}, {"UNSUBSCRIBE"},
			{"MULTI"}, {"EXEC"}, {"DISCARD"}, {"WATCH", large}, {"UNWATCH"}, {"SELECT", "3"}, {"AUTH", "a" + fuzzMarker, large}, {"AUTH", large},
			{"HELLO", "3"}, {"HELLO", "2", "SETNAME", "me" + fuzzMarker}, {"RESET"}, {"QUIT"}, {"MONITOR"}, {"WAIT", "0", "1"},
			{"CLIENT", "REPLY", "OFF"}, {"CLIENT", "REPLY", "SKIP"}, {"CLIENT", "REPLY", "ON"}, {"CLIENT", "SETNAME", fuzzMarker}, {"CLIENT", "ID"},
			{"CLIENT", "TRACKING", "ON"}, {"CLIENT", "NO-EVICT", "ON"}, {"SYNC", fuzzMarker}, {"SCRIPT", "LOAD", large[len(fuzzMarker):]}, {"XREAD", "BLOCK", "1", "STREAMS", large, "$"},
		}
		switch n := kind % (len(commands) + 2); n {
		case len(commands):
			input = append(input, "GET "+fuzzMarker+"\r\n"...)
		case len(commands) + 1:
			input = append(input, "*1\r\n!"...)
		default:
			input = append(input, command.Encode(commands[n]...)...)
		}
	}
	return input
}

// FuzzFaultyNode sends large and small commands of every kind, truncated anywhere, to a node that
// replies early, late, twice, partially or not at all, and that closes or resets connections. The
// proxy must not panic or leak, its counters must account for every command, and another client
// must be neither delayed nor sent a wrong reply.
func FuzzFaultyNode(f *testing.F) {
	for _, tc := range faultyNodeSeeds {
		f.Add(tc.commands, tc.actions, tc.truncate, tc.seed)
	}
	env := newFaultyNodeEnv(f)
	f.Fuzz(func(t *testing.T, commands, actions []byte, truncate uint32, seed uint64) {
		if len(commands) > 60 || len(actions) > 60 {
			return // longer inputs add no coverage
		}
		env.runFuzzCase(t, commands, actions, truncate, seed)
	})
}

// faultyNodeEnv is a proxy in front of two nodes that misbehave towards one client.
type faultyNodeEnv struct {
	*testEnv
	faultPlan
	bystander *client // uses its own database, so that it never gets an upstream of the fuzzed client
}

func newFaultyNodeEnv(t testing.TB) *faultyNodeEnv {
	env := &faultyNodeEnv{}
	var nodes []*redistest.ScriptedNode
	for range 2 {
		n := redistest.NewScriptedNode(t)
		for _, name := range []string{"", "GET", "SET", "PING", "AUTH", "CLIENT", "QUIT", "SUBSCRIBE", "UNSUBSCRIBE"} {
			n.Handle(name, env.handleCommand)
		}
		n.Handle("ECHO", func(c *redistest.Conn, args []string) {
			if strings.HasPrefix(args[1], fuzzMarker) {
				env.handleCommand(c, args)
			} else {
				c.WriteBulkString(args[1])
			}
		})
		for _, name := range []string{"CONFIG", "SCRIPT"} { // the proxy sends these to each new master, on the first connection
			n.Handle(name, redistest.OK)
		}
		n.Handle("CLIENT SETNAME", redistest.OK)
		n.OnRead(env.handleRead)
		nodes = append(nodes, n)
	}
	env.testEnv = newTestEnv(t, nodes[0].Addr(), func(cfg *config.Config) {
		cfg.Hold.MaxWait = config.Duration(50 * time.Millisecond)
	})
	env.scriptedNodes = append(env.scriptedNodes, nodes...)
	env.bystander = env.dial()
	for env.bystander.do("SELECT", "9") != ok { // on a busy machine, hold.max_wait may expire
	}
	return env
}

// runFuzzCase runs one fuzz input and checks that the bystander is unaffected.
func (env *faultyNodeEnv) runFuzzCase(t testing.TB, commands, actions []byte, truncate uint32, seed uint64) {
	input := buildFuzzInput(commands)
	caseEnv := *env.testEnv
	caseEnv.t = t
	env.bystander.t = t
	env.setActions(actions)
	defer env.setActions(nil)
	checkBystander := func(when string) {
		if got := env.bystander.do("ECHO", when); got != bulk(when) && !strings.HasPrefix(got, "-MASTERDOWN ") {
			t.Errorf("the bystander received %q for ECHO %s", truncateForLog(got), when)
		}
	}
	c := dialTo(t, env.addr)
	caseEnv.sendInRandomChunks(c, input[:len(input)-int(truncate)%(len(input)+1)], rand.New(rand.NewPCG(seed, 5)))
	env.epoch = caseEnv.epoch
	checkBystander("middle")
	c.closeWriteIfOpen()
	c.nc.SetReadDeadline(time.Now().Add(time.Duration(seed%8) * time.Millisecond))
	io.Copy(io.Discard, c.nc)
	c.reset()
	checkBystander("end")
	caseEnv.checkAndResetCounters(1)
}

// sendInRandomChunks sends input in chunks of random size. Between chunks it occasionally runs a
// failover or reads some replies.
func (env *testEnv) sendInRandomChunks(c *client, input []byte, r *rand.Rand) {
	for len(input) > 0 {
		n := 1 + r.IntN(len(input))
		c.nc.SetWriteDeadline(time.Now().Add(50 * time.Millisecond)) // the proxy may stop reading while commands are unanswered
		if _, err := c.nc.Write(input[:n]); err != nil {
			return
		}
		input = input[n:]
		switch r.IntN(24) {
		case 0:
			env.switchMaster(env.scriptedNodes[r.IntN(2)].Addr())
		case 1:
			env.fenceMaster()
			env.abortFailover()
		case 2, 3, 4:
			c.nc.SetReadDeadline(time.Now().Add(time.Millisecond))
			c.nc.Read(make([]byte, 1+r.IntN(100_000)))
		}
	}
}

// checkAndResetCounters waits until only the given number of sessions remain. It checks that the
// counters balance and that the closed sessions leaked nothing, then resets the counters.
func (env *testEnv) checkAndResetCounters(remaining int) {
	env.t.Helper()
	eventually(env.t, "the sessions of closed clients to close", func() bool { return env.proxy.Stats().Clients == remaining })
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		acct := l.accounting()
		acct.unexpected = 0 // the fuzzed server sends unsolicited replies
		used := 0
		for _, slot := range l.slots {
			switch u := slot.upstream; {
			case u == nil:
			case u.shared != nil:
				used += len(u.shared.members)
			case u.session != nil:
				used++
			}
		}
		if err := acct.checkBalance(); err != nil || acct.inFlight != 0 || used > remaining || l.outputBytes != 0 || l.heldBytes != 0 {
			env.t.Errorf("balance error: %v; %d commands in flight, %d upstreams in use, %d bytes unread, %d bytes held", err, acct.inFlight, used, l.outputBytes, l.heldBytes)
		}
		l.backends[0].counters.resetForTest() // check each input separately
		l.backends[0].commands.byID = nil
	})
}

var faultyNodeSeeds = []struct {
	commands, actions []byte
	truncate          uint32
	seed              uint64
}{
	{[]byte{0, 7, 0, 0}, []byte{earlyAction | 2}, 0, 1},
	{[]byte{0, 7, 0, 0}, []byte{earlyAction, 0}, 0, 1},
	{[]byte{0, 8}, []byte{earlyAction | byte(len(faultyReplies))}, 0, 2},
	{[]byte{0, 8}, []byte{earlyAction | byte(len(faultyReplies)+1)}, 5000, 3},
	{[]byte{25, 0, 0, 8, 0, 0, 27, 0}, []byte{earlyAction | 2, 0, 0}, 0, 4},
	{[]byte{26, 0, 0, 8, 0, 0}, []byte{earlyAction, 0, 0}, 0, 5},
	{[]byte{11, 0, 0, 8, 12, 0}, []byte{0, earlyAction | 3, 0}, 0, 6},
	{[]byte{0, 0, 0, 8, 0, 0}, []byte{earlyAction | 15, earlyAction | 15, 16}, 0, 7},
	{[]byte{8, 0, 0, 8, 9, 0}, []byte{12, earlyAction | 12, earlyAction | 13}, 100, 8},
	{[]byte{4, 0, 4, 7, 4, 9}, []byte{earlyAction | 19, earlyAction | 20, 1}, 0, 9},
	{[]byte{0, 9, 0, 9}, []byte{6, 6, earlyAction | 6}, 70_000, 10},
	{[]byte{17, 0, 19, 0, 21, 0}, []byte{earlyAction | 2, 25, 23}, 0, 11},
	{[]byte{14, 0, 0, 8, 12, 0}, []byte{0, 0, earlyAction | 3, 0, earlyAction | 3, 0}, 0, 68}, // DISCARD accepted without MULTI
}
