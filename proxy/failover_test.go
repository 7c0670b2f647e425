package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/internal/sys"
)

// newTwoNodeEnv starts two scripted nodes and a proxy. The first node is the master.
func newTwoNodeEnv(t *testing.T, overrides ...func(*config.Config)) (env *testEnv, a, b *redistest.ScriptedNode) {
	t.Helper()
	a, b = redistest.NewScriptedNode(t), redistest.NewScriptedNode(t)
	for _, n := range []*redistest.ScriptedNode{a, b} {
		n.Handle("MULTI", redistest.OK)
		n.Handle("INCR", redistest.Raw(":1\r\n"))
		n.Handle("WATCH", redistest.OK)
		n.Handle("UNWATCH", redistest.OK)
		n.Handle("DISCARD", redistest.OK)
	}
	env = newTestEnv(t, a.Addr(), overrides...)
	env.scriptedNodes = append(env.scriptedNodes, a, b)
	return env, a, b
}

// receivedCommands lists the client commands that n has received. It leaves out holdfast's internal
// commands.
func receivedCommands(n *redistest.ScriptedNode) (list []string) {
	internal := []string{"RESET", "HELLO", "INFO", "COMMAND", "ROLE", "CLIENT SETINFO", "CLIENT SETNAME HOLDFAST", "CONFIG GET PROTO-MAX-BULK-LEN", "CONFIG GET REPLICA-", "PING"}
	for _, cmd := range n.Commands() {
		line := strings.Join(cmd.Args, " ")
		if line != "CLIENT SETNAME " && !slices.ContainsFunc(internal, func(o string) bool { return strings.HasPrefix(strings.ToUpper(line), o) }) {
			list = append(list, line)
		}
	}
	return list
}

func (env *testEnv) awaitCommand(n *redistest.ScriptedNode, name string) {
	env.t.Helper()
	if _, err := n.AwaitCommand(env.ctx, name); err != nil {
		env.t.Fatal(err)
	}
}

func TestIdleClientSurvivesFailover(t *testing.T) {
	env, _, b := newTwoNodeEnv(t)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "1")
	env.switchMaster(b.Addr())
	c.doExpect(ok, "SET", "k", "2")
	if got := b.Data()["k"]; got != "2" {
		t.Errorf("the new master has k=%q", got)
	}
	if st := env.counters(); st.Closed["done"]+st.Closed["client"] > 0 || st.Accepted != 2 {
		t.Errorf("counters = %+v, want 2 accepted commands and no closed client", st)
	}
}

func TestNoWritesToOldMasterAfterViewChange(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	var clients []*client
	for i := range 20 {
		c := env.dial()
		c.doExpect(ok, "SET", "before", fmt.Sprint(i))
		clients = append(clients, c)
	}
	env.announceMaster(b.Addr())
	for i, c := range clients {
		c.sendCommand("SET", "during", fmt.Sprint(i))
	}
	env.waitUntilServing(b.Addr())
	for i, c := range clients {
		c.sendCommand("SET", "after", fmt.Sprint(i))
		if got := c.read(); got != ok && !strings.HasPrefix(got, "-UNCERTAIN ") {
			t.Errorf("SET during the failover = %q, want OK or UNCERTAIN", got)
		}
		c.expect(ok)
	}
	before := receivedCommands(a)
	for i, c := range clients {
		c.doExpect(ok, "SET", "later", fmt.Sprint(i))
	}
	if got := receivedCommands(a); len(got) != len(before) {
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
			env, a, b := newTwoNodeEnv(t, func(cfg *config.Config) {
				if cfg.Listeners[0].Mode = mode; mode == config.Tunnel {
					withTunnelMode(cfg)
				}
			})
			baseConns := a.ConnCount()
			c := env.dial()
			c.doExpect(ok, "SET", "k", "1")
			loopBlocked, viewChanged, done := make(chan struct{}), make(chan struct{}), make(chan struct{})
			env.proxy.loops[0].post(func(l *loop) {
				close(loopBlocked)
				<-viewChanged
				for _, slot := range l.slots {
					if slot.session != nil {
						l.onClientEvent(slot.session, sys.EventRead&^sys.EventPeerClosed)
					}
				}
				close(done)
			})
			<-loopBlocked
			c.send(encodeCommand("SET k 2"))
			env.announceMaster(b.Addr())
			env.waitForServingView(b.Addr())
			close(viewChanged)
			<-done
			if mode == config.Tunnel {
				c.expectClosed()
			} else {
				c.expect(ok)
			}
			eventually(t, "the old master to read all input and close the connection", func() bool { return a.ConnCount() <= baseConns })
			if got := receivedCommands(a); !slices.Equal(got, []string{"SET k 1"}) {
				t.Errorf("the old master received %q", got)
			}
		})
	}
}

func TestUnansweredWriteIsUncertain(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	a.Handle("SET", redistest.Hang)
	c := env.dial()
	c.sendCommand("SET", "k", "1")
	c.sendCommand("GET", "k")
	env.awaitCommand(a, "SET")
	env.switchMaster(b.Addr())
	c.expectPrefix("-UNCERTAIN ")
	c.expect("$-1\r\n")
	if got := receivedCommands(b); !slices.Equal(got, []string{"GET k"}) {
		t.Errorf("the new master received %q", got)
	}
}

func TestUnansweredReadIsResent(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "old")
	a.Handle("GET", redistest.Hang)
	c.sendCommand("GET", "k")
	env.awaitCommand(a, "GET")
	env.switchMaster(b.Addr())
	c.expect("$-1\r\n")
	if st := env.counters(); st.Resent != 1 {
		t.Errorf("Resent = %d, want 1", st.Resent)
	}
}

func TestPartlyDeliveredReplyClosesClient(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	a.Handle("GET", redistest.PartialReply("$200000\r\n"+strings.Repeat("x", 150000)))
	c, other := env.dial(), env.dial()
	other.doExpect(ok, "SET", "k", "1")
	c.sendCommand("GET", "k")
	env.awaitCommand(a, "GET")
	eventually(t, "the first part of the reply", func() bool {
		if err := c.fillBuffer(); err != nil {
			t.Fatal(err)
		}
		return len(c.unreadInput) > 140000
	})
	env.switchMaster(b.Addr())
	for c.fillBuffer() == nil {
	}
	if len(c.unreadInput) > 150100 {
		t.Errorf("received %d bytes, more than the old master sent", len(c.unreadInput))
	}
	other.doExpect("$-1\r\n", "GET", "k")
	if st := env.counters(); st.Closed["half_reply"] != 1 || st.Cut != 1 {
		t.Errorf("counters = %+v, want one client closed for half_reply and Cut = 1", st)
	}
}

// A small reply is buffered until it is complete, so losing the master in the middle of it does not
// close the client.
func TestSmallPartialReplyIsNotDelivered(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	a.Handle("GET", redistest.PartialReply("$2000\r\n"+strings.Repeat("x", 1500)))
	c := env.dial()
	c.sendCommand("GET", "k")
	env.awaitCommand(a, "GET")
	env.switchMaster(b.Addr())
	c.expect("$-1\r\n")
}

func TestMixedRepliesKeepOrderAcrossFailover(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	a.Handle("SET", redistest.Hang)
	c := env.dial()
	c.doExpect(pong, "PING")
	c.sendCommand("GET", "1")
	c.expect("$-1\r\n")
	c.send(encodeCommand("SET 2 x") + // outcome unknown
		encodeCommand("GET 3") + // resent
		encodeCommand("SET 4 x") + // outcome unknown
		encodeCommand("ECHO five") + // resent
		encodeCommand("SYNC")) // refused by holdfast
	env.awaitCommand(a, "SET")
	env.switchMaster(b.Addr())
	c.expectPrefix("-UNCERTAIN ")
	c.expect("$-1\r\n")
	c.expectPrefix("-UNCERTAIN ")
	c.expect(bulk("five"))
	c.expectPrefix("-ERR replication")
	c.doExpect(pong, "PING")
	if got := receivedCommands(b); !slices.Equal(got, []string{"GET 3", "ECHO five"}) {
		t.Errorf("the new master received %q", got)
	}
}

// Each failover starts before the commands from the previous one are answered.
func TestBackToBackFailovers(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	c := env.dial()
	for i := range 20 {
		to := b
		if i%2 == 1 {
			to = a
		}
		c.send(encodePipeline(fmt.Sprintf("SET k %d", i), "GET k"))
		env.announceMaster(to.Addr())
		c.send(encodePipeline(fmt.Sprintf("SET l %d", i)))
		env.waitUntilServing(to.Addr())
		c.send(encodeCommand("PING"))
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
