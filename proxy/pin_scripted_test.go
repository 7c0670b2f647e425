package proxy

import (
	"maps"
	"strings"
	"testing"

	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// expectTemporaryPin insists that the session of c has been pinned for nothing but why,
// and that it is back on a shared upstream once its run of commands is over.
func (env *world) expectTemporaryPin(c *client, reason command.Pin) {
	env.t.Helper()
	for range temporaryPinCommands {
		c.want(pong, "PING")
	}
	pins := env.pins()
	if len(pins) != 1 || pins[reason.String()] == 0 {
		env.t.Errorf("pins: %v, and not by %q alone", pins, reason)
	}
	c.want(pong, "PING")
	if after := env.pins(); !maps.Equal(pins, after) || env.own() != 0 {
		env.t.Errorf("pinned once more: %v, then %v; %d sessions have an upstream of their own", pins, after, env.own())
	}
}

// expectIsolatedRetry has a node do something to a command, and answer it the second time
// it comes; that must be on an upstream that no stranger travels on.
func (env *world) expectIsolatedRetry(n *redistest.ScriptedNode, first redistest.Handler, args ...string) (c *client) {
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
	other.want(pong, "PING")
	c.cmd(args...)
	var connID int
	select {
	case connID = <-retryConn:
	case <-env.ctx.Done():
		env.t.Fatalf("%s did not come a second time", args[0])
	}
	other.want(bulk("x"), "ECHO", "x")
	if echo := connsThatReceived(n, "ECHO"); len(echo) != 1 || echo[connID] {
		env.t.Errorf("the second %s came on connection %d, and the stranger's command on %v", args[0], connID, echo)
	}
	close(release)
	c.expect(ok)
	return c
}

// connsThatReceived are the connections on which a command came.
func connsThatReceived(n *redistest.ScriptedNode, name string) map[int]bool {
	conns := map[int]bool{}
	for _, cmd := range n.Commands() {
		if cmd.Args[0] == name {
			conns[cmd.ConnID] = true
		}
	}
	return conns
}

// TestPinRetry: the command that was to be answered next when an upstream was lost
// may be what ended it. The next one it is given is no stranger's.
func TestPinRetry(t *testing.T) {
	onlyShared(t)
	env, a, _ := twoNodes(t)
	c := env.expectIsolatedRetry(a, redistest.Disconnect, "GET", "k")
	env.expectTemporaryPin(c, command.PinRetry)
	if st := env.counters(); st.UpstreamsLost != 1 || st.Resent != 1 {
		t.Errorf("%d upstreams were lost and %d commands sent again", st.UpstreamsLost, st.Resent)
	}
}

// TestPinModule: nobody knows what a module's command does to its connection. It
// travels apart, and what comes behind it does not.
func TestPinModule(t *testing.T) {
	onlyShared(t)
	a := redistest.NewScriptedNode(t)
	a.Handle("COMMAND", redistest.Raw(array(
		array(bulk("get"), integer(2), array("+readonly\r\n"), integer(1), integer(1), integer(1)),
		array(bulk("ping"), integer(-1), array("+fast\r\n"), integer(0), integer(0), integer(0)),
		array(bulk("bf.add"), integer(3), array("+write\r\n", "+module\r\n"), integer(1), integer(1), integer(1)),
	)))
	a.Handle("BF.ADD", redistest.Raw(integer(1)))
	env := newWorld(t, a.Addr())
	env.nodes = append(env.nodes, a)
	c, other := env.dial(), env.dial()
	other.want(pong, "PING")
	for i := range 3 {
		c.want(integer(1), "BF.ADD", "k", "v")
		c.want("$-1\r\n", "GET", "k")
		if pins := env.pins(); len(pins) != 1 || pins["module"] != uint64(i+1) {
			t.Errorf("pins: %v", pins)
		}
	}
	if exclusive, shared := connsThatReceived(a, "BF.ADD"), connsThatReceived(a, "GET"); len(exclusive) != 1 || len(shared) != 1 || maps.Equal(exclusive, shared) {
		t.Errorf("the module's commands came on %v, others on %v", exclusive, shared)
	}
	if n := env.own(); n != 0 {
		t.Errorf("%d sessions have an upstream of their own", n)
	}
}

// TestAcceptedUnknownCommandPinsPermanently: a command that the server's table does not name may
// have made anything of its connection, once it is accepted; what was refused has
// not. However long it is, no other session gets that
// connection.
func TestAcceptedUnknownCommandPinsPermanently(t *testing.T) {
	onlyShared(t)
	a := redistest.NewScriptedNode(t)
	a.Handle("COMMAND", redistest.Raw(array(
		array(bulk("get"), integer(2), array("+readonly\r\n"), integer(1), integer(1), integer(1)),
		array(bulk("client"), integer(-2), array(), integer(0), integer(0), integer(0)),
	)))
	a.Handle("NEW", redistest.OK)
	a.Handle("CLIENT", redistest.OK)
	a.Handle("REFUSED", redistest.Error("ERR unknown command"))
	env := newWorld(t, a.Addr())
	env.nodes = append(env.nodes, a)
	env.dial().want("$-1\r\n", "GET", "k")
	large := strings.Repeat("x", 2*maxBufferedCommand)
	for _, tc := range []struct {
		request, reason string
		replies         int
	}{
		{lines("NEW x"), "unknown_command", 1},
		{lines("NEW") + string(command.Encode("REFUSED", large)), "unknown_command", 2},
		{string(command.Encode("NEW", large)), "unknown_command", 1},
		{lines("CLIENT SOMETHING-NEW on"), "client", 1},
		{lines("REFUSED"), "", 1},
		{string(command.Encode("REFUSED", large)), "", 1},
	} {
		before := env.own()
		c := env.dial()
		c.send(tc.request + line("GET k"))
		for range tc.replies {
			c.read()
		}
		c.expect("$-1\r\n")
		if pinned := env.own() - before; pinned != map[bool]int{true: 1}[tc.reason != ""] || tc.reason != "" && env.pins()[tc.reason] == 0 {
			t.Errorf("%s: %d stay apart, pins %v", cropped(tc.request), pinned, env.pins())
		}
	}
}
