package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// newTwoNodeEnv starts two scripted nodes and a proxy. The first node is the master.
func twoNodes(t *testing.T, changes ...func(*config.Config)) (env *world, a, b *redistest.ScriptedNode) {
	t.Helper()
	a, b = redistest.NewScriptedNode(t), redistest.NewScriptedNode(t)
	for _, n := range []*redistest.ScriptedNode{a, b} {
		n.Handle("MULTI", redistest.OK)
		n.Handle("INCR", redistest.Raw(":1\r\n"))
		n.Handle("WATCH", redistest.OK)
		n.Handle("UNWATCH", redistest.OK)
		n.Handle("DISCARD", redistest.OK)
	}
	env = newWorld(t, a.Addr(), changes...)
	env.nodes = append(env.nodes, a, b)
	return env, a, b
}

// receivedCommands lists the client commands that n has received. It leaves out holdfast's internal
// commands.
func heard(n *redistest.ScriptedNode) (list []string) {
	internal := []string{"RESET", "HELLO", "INFO", "COMMAND", "ROLE", "CLIENT SETINFO", "CLIENT SETNAME HOLDFAST", "CONFIG GET PROTO-MAX-BULK-LEN", "PING"}
	for _, cmd := range n.Commands() {
		line := strings.Join(cmd.Args, " ")
		if line != "CLIENT SETNAME " && !slices.ContainsFunc(internal, func(o string) bool { return strings.HasPrefix(strings.ToUpper(line), o) }) {
			list = append(list, line)
		}
	}
	return list
}

func (env *world) await(n *redistest.ScriptedNode, name string) {
	env.t.Helper()
	if _, err := n.AwaitCommand(env.ctx, name); err != nil {
		env.t.Fatal(err)
	}
}

func TestIdleClientSurvivesFailover(t *testing.T) {
	env, _, b := twoNodes(t)
	c := env.dial()
	c.want(ok, "SET", "k", "1")
	env.move(b.Addr())
	c.want(ok, "SET", "k", "2")
	if got := b.Data()["k"]; got != "2" {
		t.Errorf("the new master has k=%q", got)
	}
	if st := env.counters(); st.Closed["done"]+st.Closed["client"] > 0 || st.Accepted != 2 {
		t.Errorf("counters = %+v, want 2 accepted commands and no closed client", st)
	}
}

func TestNoWritesToOldMasterAfterViewChange(t *testing.T) {
	env, a, b := twoNodes(t)
	var clients []*client
	for i := range 20 {
		c := env.dial()
		c.want(ok, "SET", "before", fmt.Sprint(i))
		clients = append(clients, c)
	}
	env.name(b.Addr())
	for i, c := range clients {
		c.cmd("SET", "during", fmt.Sprint(i))
	}
	env.serving(b.Addr())
	for i, c := range clients {
		c.cmd("SET", "after", fmt.Sprint(i))
		if got := c.read(); got != ok && !strings.HasPrefix(got, "-UNCERTAIN ") {
			t.Errorf("SET during the failover = %q, want OK or UNCERTAIN", got)
		}
		c.expect(ok)
	}
	before := heard(a)
	for i, c := range clients {
		c.want(ok, "SET", "later", fmt.Sprint(i))
	}
	if got := heard(a); len(got) != len(before) {
		t.Errorf("the old master received %q after the View changed", got[len(before):])
	}
	for _, line := range before {
		if strings.HasPrefix(line, "SET after") {
			t.Errorf("the old master received %q", line)
		}
	}
	if got := a.ConnCount(); got > 2 { // the tracker's connections remain
		t.Errorf("the old master still has %d connections", got)
	}
}

// A loop learns of a new View through its task queue, and may read from a client before it runs
// that task. It must not write those commands to the old master.
func TestNoWritesToOldMasterBeforeLoopAppliesView(t *testing.T) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated, config.Tunnel} {
		t.Run(string(mode), func(t *testing.T) {
			env, a, b := twoNodes(t, func(cfg *config.Config) {
				if cfg.Listeners[0].Mode = mode; mode == config.Tunnel {
					tunnelled(cfg)
				}
			})
			baseConns := a.ConnCount()
			c := env.dial()
			c.want(ok, "SET", "k", "1")
			loopBlocked, viewChanged, done := make(chan struct{}), make(chan struct{}), make(chan struct{})
			env.p.loops[0].post(func(l *loop) {
				close(loopBlocked)
				<-viewChanged
				for _, slot := range l.slots {
					if slot.session != nil {
						l.requests.onClientEvent(slot.session, evRead&^evPeerClosed)
					}
				}
				close(done)
			})
			<-loopBlocked
			c.send(line("SET k 2"))
			env.move(b.Addr())
			close(viewChanged)
			<-done
			if mode == config.Tunnel {
				c.expectEnd()
			} else {
				c.expect(ok)
			}
			eventually(t, "the old master to read all input and close the connection", func() bool { return a.ConnCount() <= baseConns })
			if got := heard(a); !slices.Equal(got, []string{"SET k 1"}) {
				t.Errorf("the old master received %q", got)
			}
		})
	}
}

func TestUnansweredWriteIsUncertain(t *testing.T) {
	env, a, b := twoNodes(t)
	a.Handle("SET", redistest.Hang)
	c := env.dial()
	c.cmd("SET", "k", "1")
	c.cmd("GET", "k")
	env.await(a, "SET")
	env.move(b.Addr())
	c.expectPrefix("-UNCERTAIN ")
	c.expect("$-1\r\n")
	if got := heard(b); !slices.Equal(got, []string{"GET k"}) {
		t.Errorf("the new master received %q", got)
	}
}

func TestUnansweredReadIsSentAgain(t *testing.T) {
	env, a, b := twoNodes(t)
	c := env.dial()
	c.want(ok, "SET", "k", "old")
	a.Handle("GET", redistest.Hang)
	c.cmd("GET", "k")
	env.await(a, "GET")
	env.move(b.Addr())
	c.expect("$-1\r\n")
	if st := env.counters(); st.Resent != 1 {
		t.Errorf("Resent = %d, want 1", st.Resent)
	}
}

func TestPartlyDeliveredReplyClosesClient(t *testing.T) {
	env, a, b := twoNodes(t)
	a.Handle("GET", redistest.PartialReply("$200000\r\n"+strings.Repeat("x", 150000)))
	c, other := env.dial(), env.dial()
	other.want(ok, "SET", "k", "1")
	c.cmd("GET", "k")
	env.await(a, "GET")
	eventually(t, "the first part of the reply", func() bool {
		if err := c.fill(); err != nil {
			t.Fatal(err)
		}
		return len(c.in) > 140000
	})
	env.move(b.Addr())
	for c.fill() == nil {
	}
	if len(c.in) > 150100 {
		t.Errorf("received %d bytes, more than the old master sent", len(c.in))
	}
	other.want("$-1\r\n", "GET", "k")
	if st := env.counters(); st.Closed["half_reply"] != 1 || st.Cut != 1 {
		t.Errorf("counters = %+v, want one client closed for half_reply and Cut = 1", st)
	}
}

// A small reply is buffered until it is complete, so losing the master in the middle of it does not
// close the client.
func TestSmallPartialReplyIsNotDelivered(t *testing.T) {
	env, a, b := twoNodes(t)
	a.Handle("GET", redistest.PartialReply("$2000\r\n"+strings.Repeat("x", 1500)))
	c := env.dial()
	c.cmd("GET", "k")
	env.await(a, "GET")
	env.move(b.Addr())
	c.expect("$-1\r\n")
}

func TestRepliesAreInOrderWhateverTheyAre(t *testing.T) {
	env, a, b := twoNodes(t)
	a.Handle("SET", redistest.Hang)
	c := env.dial()
	c.want(pong, "PING")
	c.cmd("GET", "1")
	c.expect("$-1\r\n")
	c.send(line("SET 2 x") + // outcome unknown
		line("GET 3") + // resent
		line("SET 4 x") + // outcome unknown
		line("ECHO five") + // resent
		line("SYNC")) // refused by holdfast
	env.await(a, "SET")
	env.move(b.Addr())
	c.expectPrefix("-UNCERTAIN ")
	c.expect("$-1\r\n")
	c.expectPrefix("-UNCERTAIN ")
	c.expect(bulk("five"))
	c.expectPrefix("-ERR replication")
	c.want(pong, "PING")
	if got := heard(b); !slices.Equal(got, []string{"GET 3", "ECHO five"}) {
		t.Errorf("the new master received %q", got)
	}
}

// Each failover starts before the commands from the previous one are answered.
func TestFailoverAfterFailover(t *testing.T) {
	env, a, b := twoNodes(t)
	c := env.dial()
	for i := range 20 {
		to := b
		if i%2 == 1 {
			to = a
		}
		c.send(lines(fmt.Sprintf("SET k %d", i), "GET k"))
		env.name(to.Addr())
		c.send(lines(fmt.Sprintf("SET l %d", i)))
		env.serving(to.Addr())
		c.send(line("PING"))
		if got := c.read(); got != ok && !strings.HasPrefix(got, "-UNCERTAIN ") {
			t.Fatalf("SET k = %q, want OK or UNCERTAIN", got)
		}
		c.expectPrefix("$")
		if got := c.read(); got != ok && !strings.HasPrefix(got, "-UNCERTAIN ") {
			t.Fatalf("SET l = %q, want OK or UNCERTAIN", got)
		}
		c.expect(pong)
	}
}
