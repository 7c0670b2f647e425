package proxy

import (
	"maps"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
)

// expectTemporaryPin checks that c was pinned for the given reason only, and that it returns to a
// shared upstream after temporaryPinCommands commands.
func (env *testEnv) expectTemporaryPin(c *client, reason command.Pin) {
	env.t.Helper()
	for range temporaryPinCommands {
		c.doExpect(pong, "PING")
	}
	pins := env.pinCounts()
	if len(pins) != 1 || pins[reason.String()] == 0 {
		env.t.Errorf("pins = %v, want only %q", pins, reason)
	}
	c.doExpect(pong, "PING")
	if after := env.pinCounts(); !maps.Equal(pins, after) || env.numPinned() != 0 {
		env.t.Errorf("pins went from %v to %v and %d sessions have an exclusive upstream; want no change and none", pins, after, env.numPinned())
	}
}

// expectIsolatedRetry sends a command and checks that its retry uses an upstream that no other
// client shares. The handler first serves the first attempt on n; the retry gets OK.
func (env *testEnv) expectIsolatedRetry(n *redistest.ScriptedNode, first redistest.Handler, args ...string) (c *client) {
	env.t.Helper()
	retryConn, release := make(chan int, 1), make(chan struct{})
	n.Handle(args[0], redistest.Sequence(first, func(c *redistest.Conn, _ []string) {
		retryConn <- c.ID()
		select {
		case <-release:
			c.WriteString("OK")
		case <-c.Done():
		}
	}))
	c, other := env.dial(), env.dial()
	other.doExpect(pong, "PING")
	c.sendCommand(args...)
	var connID int
	select {
	case connID = <-retryConn:
	case <-env.ctx.Done():
		env.t.Fatalf("%s was not resent", args[0])
	}
	other.doExpect(bulk("x"), "ECHO", "x")
	if echo := connsThatReceived(n, "ECHO"); len(echo) != 1 || echo[connID] {
		env.t.Errorf("%s was resent on connection %d, and the other client used %v; want different connections", args[0], connID, echo)
	}
	close(release)
	c.expect(ok)
	return c
}

// connsThatReceived returns the ids of the connections on which n received the named command.
func connsThatReceived(n *redistest.ScriptedNode, name string) map[int]bool {
	conns := map[int]bool{}
	for _, cmd := range n.Commands() {
		if cmd.Args[0] == name {
			conns[cmd.ConnID] = true
		}
	}
	return conns
}

// When an upstream is lost, the oldest unanswered command may have caused it. That command is
// therefore resent on an exclusive upstream.
func TestSuspectCommandIsResentOnExclusiveUpstream(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	c := env.expectIsolatedRetry(a, redistest.Disconnect, "GET", "k")
	env.expectTemporaryPin(c, command.PinRetry)
	if st := env.counters(); st.UpstreamsLost != 1 || st.Resent != 1 {
		t.Errorf("UpstreamsLost = %d, Resent = %d; want 1 and 1", st.UpstreamsLost, st.Resent)
	}
}

// A module command may do anything to its connection, so it uses an exclusive upstream. Later
// commands use the shared one again.
func TestModuleCommandUsesExclusiveUpstream(t *testing.T) {
	skipUnlessShared(t)
	a := redistest.NewScriptedNode(t)
	a.Handle("COMMAND", redistest.Raw(array(
		array(bulk("get"), integer(2), array("+readonly\r\n"), integer(1), integer(1), integer(1)),
		array(bulk("ping"), integer(-1), array("+fast\r\n"), integer(0), integer(0), integer(0)),
		array(bulk("bf.add"), integer(3), array("+write\r\n", "+module\r\n"), integer(1), integer(1), integer(1)),
	)))
	a.Handle("BF.ADD", redistest.Raw(integer(1)))
	env := newTestEnv(t, a.Addr())
	env.scriptedNodes = append(env.scriptedNodes, a)
	c, other := env.dial(), env.dial()
	other.doExpect(pong, "PING")
	for i := range 3 {
		c.doExpect(integer(1), "BF.ADD", "k", "v")
		c.doExpect("$-1\r\n", "GET", "k")
		if pins := env.pinCounts(); len(pins) != 1 || pins["module"] != uint64(i+1) {
			t.Errorf("pins = %v, want one module pin for each BF.ADD", pins)
		}
	}
	if exclusive, shared := connsThatReceived(a, "BF.ADD"), connsThatReceived(a, "GET"); len(exclusive) != 1 || len(shared) != 1 || maps.Equal(exclusive, shared) {
		t.Errorf("BF.ADD used connections %v and GET used %v; want one each, and different ones", exclusive, shared)
	}
	if n := env.numPinned(); n != 0 {
		t.Errorf("%d sessions have an exclusive upstream, want 0", n)
	}
}

// A command that is missing from the server's command table may have changed the connection in any
// way if the server accepted it, but not if the server refused it. After an accepted one of any
// size, no other session gets that upstream.
func TestAcceptedUnknownCommandPinsPermanently(t *testing.T) {
	skipUnlessShared(t)
	a := redistest.NewScriptedNode(t)
	a.Handle("COMMAND", redistest.Raw(array(
		array(bulk("get"), integer(2), array("+readonly\r\n"), integer(1), integer(1), integer(1)),
		array(bulk("client"), integer(-2), array(), integer(0), integer(0), integer(0)),
	)))
	a.Handle("NEW", redistest.OK)
	a.Handle("CLIENT", redistest.OK)
	a.Handle("REFUSED", redistest.Error("ERR unknown command"))
	env := newTestEnv(t, a.Addr())
	env.scriptedNodes = append(env.scriptedNodes, a)
	env.dial().doExpect("$-1\r\n", "GET", "k")
	large := strings.Repeat("x", 2*maxBufferedCommand)
	for _, tc := range []struct {
		request, reason string
		replies         int
	}{
		{encodePipeline("NEW x"), "unknown_command", 1},
		{encodePipeline("NEW") + string(command.Encode("REFUSED", large)), "unknown_command", 2},
		{string(command.Encode("NEW", large)), "unknown_command", 1},
		{encodePipeline("CLIENT SOMETHING-NEW on"), "client", 1},
		{encodePipeline("REFUSED"), "", 1},
		{string(command.Encode("REFUSED", large)), "", 1},
	} {
		before := env.numPinned()
		c := env.dial()
		c.send(tc.request + encodeCommand("GET k"))
		for range tc.replies {
			c.read()
		}
		c.expect("$-1\r\n")
		if pinned := env.numPinned() - before; pinned != map[bool]int{true: 1}[tc.reason != ""] || tc.reason != "" && env.pinCounts()[tc.reason] == 0 {
			t.Errorf("%s: %d sessions stay pinned; pins: %v", truncateForLog(tc.request), pinned, env.pinCounts())
		}
	}
}
