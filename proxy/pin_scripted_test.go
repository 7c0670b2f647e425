package proxy

import (
	"maps"
	"strings"
	"testing"

	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// travelsApart insists that the session of c has been pinned for nothing but why,
// and that it is back on a shared upstream once its run of commands is over.
func (w *world) travelsApart(c *client, why command.Pin) {
	w.t.Helper()
	for range temporaryPinCommands {
		c.want(pong, "PING")
	}
	pins := w.pins()
	if len(pins) != 1 || pins[why.String()] == 0 {
		w.t.Errorf("pins: %v, and not by %q alone", pins, why)
	}
	c.want(pong, "PING")
	if after := w.pins(); !maps.Equal(pins, after) || w.own() != 0 {
		w.t.Errorf("pinned once more: %v, then %v; %d sessions have an upstream of their own", pins, after, w.own())
	}
}

// secondAlone has a node do something to a command, and answer it the second time
// it comes; that must be on an upstream that no stranger travels on.
func (w *world) secondAlone(n *redistest.ScriptedNode, first redistest.Handler, args ...string) (c *client) {
	w.t.Helper()
	second, on := make(chan int, 1), make(chan struct{})
	n.Handle(args[0], redistest.Sequence(first, func(c *redistest.Conn, _ []string) {
		second <- c.ID()
		select {
		case <-on:
			c.WriteString("OK")
		case <-c.Done():
		}
	}))
	c, stranger := w.dial(), w.dial()
	stranger.want(pong, "PING")
	c.cmd(args...)
	var number int
	select {
	case number = <-second:
	case <-w.ctx.Done():
		w.t.Fatalf("%s did not come a second time", args[0])
	}
	stranger.want(bulk("x"), "ECHO", "x")
	if echo := connsOf(n, "ECHO"); len(echo) != 1 || echo[number] {
		w.t.Errorf("the second %s came on connection %d, and the stranger's command on %v", args[0], number, echo)
	}
	close(on)
	c.expect(ok)
	return c
}

// connsOf are the connections on which a command came.
func connsOf(n *redistest.ScriptedNode, name string) map[int]bool {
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
	w, a, _ := twoNodes(t)
	c := w.secondAlone(a, redistest.Disconnect, "GET", "k")
	w.travelsApart(c, command.PinRetry)
	if st := w.counters(); st.UpstreamsLost != 1 || st.Resent != 1 {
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
	w := newWorld(t, a.Addr())
	w.nodes = append(w.nodes, a)
	c, stays := w.dial(), w.dial()
	stays.want(pong, "PING")
	for i := range 3 {
		c.want(integer(1), "BF.ADD", "k", "v")
		c.want("$-1\r\n", "GET", "k")
		if pins := w.pins(); len(pins) != 1 || pins["module"] != uint64(i+1) {
			t.Errorf("pins: %v", pins)
		}
	}
	if apart, shared := connsOf(a, "BF.ADD"), connsOf(a, "GET"); len(apart) != 1 || len(shared) != 1 || maps.Equal(apart, shared) {
		t.Errorf("the module's commands came on %v, others on %v", apart, shared)
	}
	if n := w.own(); n != 0 {
		t.Errorf("%d sessions have an upstream of their own", n)
	}
}

// TestWhatNobodyFollowsLasts: a command that the server's table does not name may
// have made anything of its connection, once it is accepted; what was refused has
// not. However long it is, no other session gets that
// connection.
func TestWhatNobodyFollowsLasts(t *testing.T) {
	onlyShared(t)
	a := redistest.NewScriptedNode(t)
	a.Handle("COMMAND", redistest.Raw(array(
		array(bulk("get"), integer(2), array("+readonly\r\n"), integer(1), integer(1), integer(1)),
		array(bulk("client"), integer(-2), array(), integer(0), integer(0), integer(0)),
	)))
	a.Handle("NEW", redistest.OK)
	a.Handle("CLIENT", redistest.OK)
	a.Handle("REFUSED", redistest.Error("ERR unknown command"))
	w := newWorld(t, a.Addr())
	w.nodes = append(w.nodes, a)
	w.dial().want("$-1\r\n", "GET", "k")
	large := strings.Repeat("x", 2*maxBufferedCommand)
	for _, way := range []struct {
		say, why string
		replies  int
	}{
		{lines("NEW x"), "unknown_command", 1},
		{lines("NEW") + string(command.Encode("REFUSED", large)), "unknown_command", 2},
		{string(command.Encode("NEW", large)), "unknown_command", 1},
		{lines("CLIENT SOMETHING-NEW on"), "client", 1},
		{lines("REFUSED"), "", 1},
		{string(command.Encode("REFUSED", large)), "", 1},
	} {
		before := w.own()
		c := w.dial()
		c.send(way.say + line("GET k"))
		for range way.replies {
			c.read()
		}
		c.expect("$-1\r\n")
		if stays := w.own() - before; stays != map[bool]int{true: 1}[way.why != ""] || way.why != "" && w.pins()[way.why] == 0 {
			t.Errorf("%s: %d stay apart, pins %v", cropped(way.say), stays, w.pins())
		}
	}
}
