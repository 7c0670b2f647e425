package proxy

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// onlyShared skips a test of what only a shared upstream has.
func onlyShared(t *testing.T) {
	t.Helper()
	if mode != config.Shared {
		t.Skip("a test of the shared mode")
	}
}

// longFence keeps a fence from ending while a test looks at it.
func longFence(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(10 * patience) }

// commandGate keeps a scripted node from answering, and from reading on, until it is
// opened.
type commandGate struct {
	node   *redistest.ScriptedNode
	name   string
	once   sync.Once
	opened chan struct{}
}

// shut puts a gate before a command; behind it the command is answered by then.
func (env *world) shut(n *redistest.ScriptedNode, name string, handler redistest.Handler) *commandGate {
	g := &commandGate{node: n, name: name, opened: make(chan struct{})}
	n.Handle(name, func(c *redistest.Conn, args []string) {
		select {
		case <-g.opened:
			handler(c, args)
		case <-c.Done():
		}
	})
	env.t.Cleanup(g.open)
	return g
}

func (g *commandGate) open() { g.once.Do(func() { close(g.opened) }) }

// forEachSharedUpstream looks at the shared upstreams of all keys of the first loop.
func (env *world) forEachSharedUpstream(visit func(u *upstream)) {
	env.t.Helper()
	env.onLoop(env.p.loops[0], func(l *loop) {
		for _, t := range l.backends[0].sharedPools {
			for _, u := range t.upstreams {
				visit(u)
			}
		}
	})
}

// anySharedWriteBlocked tells whether the socket of a shared upstream takes no more.
func (env *world) anySharedWriteBlocked() (full bool) {
	env.forEachSharedUpstream(func(u *upstream) { full = full || u.writeBlocked })
	return full
}

// dialStalledClient has a client wait for an answer on the shared upstream, and whoever comes
// behind it wait there, too.
func (env *world) dialStalledClient(node *redistest.ScriptedNode, name string) *client {
	env.t.Helper()
	c := env.dial()
	c.cmd(name, "slow")
	env.await(node, name)
	return c
}

// TestSilentNodeIsProbedOnce: a node that answers nobody is asked for its role at once, and
// once; one that keeps only this client waiting is not.
func TestSilentNodeIsProbedOnce(t *testing.T) {
	onlyShared(t)
	n := redistest.NewScriptedNode(t)
	env := newWorld(t, n.Addr())
	g := env.shut(n, "GET", redistest.Raw("$-1\r\n"))
	c := env.dialStalledClient(n, "GET")
	doubts := func() uint64 { return env.group.Stats().Masters[0].Doubts }
	eventually(t, "the node to be asked", func() bool { return doubts() > 0 })
	g.open()
	c.expect("$-1\r\n")
	if n := doubts(); n != 1 {
		t.Errorf("asked %d times", n)
	}
}

// nobodyLeaves has shared upstreams never be left because they are held up.
func nobodyLeaves(t *testing.T) {
	saved := stallThreshold
	stallThreshold = time.Hour
	t.Cleanup(func() { stallThreshold = saved })
}

// crowd are clients that send one SET each until the socket of the upstream that
// they share is full; the last ones' commands are written in part, or not at all.
func (env *world) crowd() (clients []*client, value string) {
	env.t.Helper()
	value = strings.Repeat("v", 60000)
	for full := false; !full; full = env.anySharedWriteBlocked() {
		if len(clients) > 2000 {
			env.t.Fatal("the socket does not fill")
		}
		for range 20 {
			c := env.dial()
			c.cmd("SET", fmt.Sprint("k", len(clients)), fmt.Sprint(len(clients), value))
			clients = append(clients, c)
		}
	}
	for range 5 {
		c := env.dial()
		c.cmd("SET", fmt.Sprint("k", len(clients)), fmt.Sprint(len(clients), value))
		clients = append(clients, c)
	}
	eventually(env.t, "all commands to be accepted", func() bool { return env.counters().Accepted >= uint64(len(clients)) })
	return clients, value
}

// checkEachSetRanOnce insists that every client of a crowd is answered, and that the node
// has received each command once and as it was sent.
func (env *world) checkEachSetRanOnce(n *redistest.ScriptedNode, clients []*client, value string) {
	env.t.Helper()
	for i, c := range clients {
		if got := c.read(); got != ok {
			env.t.Fatalf("client %d of %d: %q", i, len(clients), cropped(got))
		}
	}
	data := n.Data()
	for i := range clients {
		if got := data[fmt.Sprint("k", i)]; got != fmt.Sprint(i, value) {
			env.t.Errorf("k%d is %q and %d bytes long", i, cropped(got), len(got))
		}
	}
	if got := n.CountCommands("SET"); got != len(clients) {
		env.t.Errorf("the node received %d commands, not %d", got, len(clients))
	}
}

// TestFullUpstreamResumesAfterAbortedFailover: commands that were written in part, or wait
// to be written, when the View ends, and the same process serves again.
func TestFullUpstreamResumesAfterAbortedFailover(t *testing.T) {
	onlyShared(t)
	nobodyLeaves(t)
	env, a, _ := twoNodes(t, longFence)
	env.nodes = append(env.nodes, a)
	gate := env.shut(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
	waiting := env.dialStalledClient(a, "GET")
	clients, value := env.crowd()
	env.fence()
	env.abort()
	eventually(t, "everybody to be attached again", func() bool { return env.p.Stats().Masters[0].Waiting == 0 })
	gate.open()
	waiting.expect(bulk("slow"))
	env.checkEachSetRanOnce(a, clients, value)
}

// numPartlySent is how many clients have a command of which a part has been written.
func (env *world) numPartlySent() (n int) {
	env.t.Helper()
	env.onLoop(env.p.loops[0], func(l *loop) {
		for _, slot := range l.slots {
			if s := slot.session; s != nil && s.pending != nil && len(s.pending.partialRemainder()) > 0 {
				n++
			}
		}
	})
	return n
}

// TestPartlySentCommandExpires: of a command a part is written when the
// View ends, and no other comes. It is not executed, whatever comes then: answers
// from the old master to what was written whole, or the old one again, or another.
func TestPartlySentCommandExpires(t *testing.T) {
	long(t)
	onlyShared(t)
	nobodyLeaves(t)
	for _, outcome := range []string{"answered", "aborted", "promoted"} {
		t.Run(outcome, func(t *testing.T) {
			env, a, b := twoNodes(t, longFence, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(time.Second) })
			gate := env.shut(a, "GET", redistest.Raw(bulk("slow")))
			b.Handle("GET", redistest.Raw(bulk("slow")))
			waiting := env.dialStalledClient(a, "GET")
			clients, _ := env.crowd()
			env.fence()
			n := env.numPartlySent()
			if n == 0 && secured {
				t.Skip("the socket was full between two commands, as it may be after a record")
			}
			if n != 1 {
				t.Fatalf("%d commands are written in part", n)
			}
			eventually(t, "all that are not written whole to be answered", func() bool {
				return env.numPartlySent() == 0 && env.p.Stats().Masters[0].Waiting == 0
			})
			switch outcome {
			case "aborted":
				env.abort()
			case "promoted":
				env.move(b.Addr())
			}
			gate.open()
			waiting.expect(bulk("slow"))
			refused := map[string]bool{}
			for i, c := range clients {
				switch got := c.read(); {
				case strings.HasPrefix(got, "-MASTERDOWN "):
					refused[fmt.Sprint("k", i)] = true
				case got == ok, outcome != "answered" && strings.HasPrefix(got, "-UNCERTAIN "):
				default:
					t.Errorf("client %d: %q", i, cropped(got))
				}
			}
			if outcome == "answered" {
				eventually(t, "its connection to end", func() bool { return env.p.Stats().Upstreams == 0 })
				env.abort()
			}
			for _, c := range clients {
				c.want(pong, "PING")
			}
			for key := range a.Data() {
				if refused[key] {
					t.Errorf("%s is set, and its client was told that it is not", key)
				}
			}
		})
	}
}

// TestFullUpstreamResumesWhenNodeReads is the same without a change of View.
func TestFullUpstreamResumesWhenNodeReads(t *testing.T) {
	onlyShared(t)
	nobodyLeaves(t)
	env, a, _ := twoNodes(t)
	gate := env.shut(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
	waiting := env.dialStalledClient(a, "GET")
	clients, value := env.crowd()
	gate.open()
	waiting.expect(bulk("slow"))
	env.checkEachSetRanOnce(a, clients, value)
}

// TestFullUpstreamSendsCommandsOfDisconnectedClients: what they sent is executed, as if they had
// stayed.
func TestFullUpstreamSendsCommandsOfDisconnectedClients(t *testing.T) {
	onlyShared(t)
	nobodyLeaves(t)
	env, a, _ := twoNodes(t)
	gate := env.shut(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
	waiting := env.dialStalledClient(a, "GET")
	clients, value := env.crowd()
	var remaining []*client
	for i, c := range clients {
		if i%3 == 0 || i > len(clients)-30 && i%2 == 0 {
			c.reset()
		} else {
			remaining = append(remaining, c)
		}
	}
	eventually(t, "their ends to be seen", func() bool {
		closed := 0
		env.onLoop(env.p.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				if slot.session != nil && slot.session.out.writeClosed {
					closed++
				}
			}
		})
		return closed == len(clients)-len(remaining)
	})
	gate.open()
	waiting.expect(bulk("slow"))
	for i, c := range remaining {
		if got := c.read(); got != ok {
			t.Fatalf("client %d of %d: %q", i, len(remaining), cropped(got))
		}
	}
	eventually(t, "all to be let go", func() bool { return env.p.Stats().Clients == len(remaining)+1 })
	eventually(t, "the keys of all to be set", func() bool { return len(a.Data()) == len(clients) })
	for key, got := range a.Data() {
		if got != strings.TrimPrefix(key, "k")+value {
			t.Errorf("%s is %q and %d bytes long", key, cropped(got), len(got))
		}
	}
	if st := env.counters(); st.Unexpected != 0 {
		t.Errorf("%+v", st)
	}
}

// TestStalledPipelineResumesOnFullUpstream: it had to be answered
// before its next command, and when it is the socket takes no more.
func TestStalledPipelineResumesOnFullUpstream(t *testing.T) {
	onlyShared(t)
	nobodyLeaves(t)
	env, a, _ := twoNodes(t)
	echoGate, setGate := env.shut(a, "ECHO", redistest.Raw(bulk("mine"))), env.shut(a, "SET", redistest.OK)
	c := env.dial()
	c.send(lines("ECHO mine", "CLIENT GETNAME", "PING"))
	env.await(a, "ECHO")
	clients, _ := env.crowd()
	echoGate.open()
	c.expect(bulk("mine"))
	env.await(a, "SET") // and reads no further, so that the socket remains full
	setGate.open()
	c.expect("$-1\r\n", pong)
	for _, d := range clients {
		d.read()
	}
}
