package proxy

import (
	"os"
	"strings"
	"testing"

	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// TestNewcomersAreJudgedNow: since the last client came, the node has been given a
// password, or has it no more. Who was let in stays in; everybody is told what a direct
// connection is told.
func TestNewcomersAreJudgedNow(t *testing.T) {
	onlyShared(t)
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	said := []string{"GET k", "SET k mine", "SELECT 1", "CLIENT SETNAME me", "CLIENT ID", "HELLO 3", "MULTI", "SUBSCRIBE ch", "BLPOP l 0.01",
		"EVALSHA x 0", "WATCH k", "CONFIG GET port", "NONSENSE", "PING"}
	before := w.dial()
	before.want(ok, "SET", "k", "v")
	silent := w.dial()
	eventually(t, "who has said nothing yet to be let in", func() (in bool) {
		w.onLoop(w.p.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				in = in || slot.session != nil && slot.session.upstream == nil && slot.session.auth.access == accessOpen
			}
		})
		return in
	})
	admin := dialTo(t, node.Addr)
	for _, lock := range []struct{ on, off string }{
		{"CONFIG SET requirepass pw", "CONFIG SET requirepass "},
		{"ACL SETUSER default off", "ACL SETUSER default on"},
		{"ACL SETUSER default resetpass >pw", "ACL SETUSER default nopass"},
	} {
		admin.want(ok, strings.Split(lock.on, " ")...)
		for _, words := range said {
			direct, c := dialTo(t, node.Addr), w.dial()
			want := direct.ask(strings.Fields(words)...)
			if !strings.HasPrefix(want, "-") {
				t.Fatalf("%s: directly answered %q", words, want)
			}
			c.want(want, strings.Fields(words)...)
			c.want(want, strings.Fields(words)...)
			before.want(bulk("v"), "GET", "k")
			direct.close()
			c.close()
		}
		silent.want(bulk("v"), "GET", "k")
		inside := w.dial()
		inside.wantPrefix("-NOAUTH ", "PING")
		admin.want(ok, strings.Split(lock.off, " ")...)
		w.dial().want(bulk("v"), "GET", "k")
		inside.want(bulk("v"), "GET", "k")
		before.want(ok, "SET", "k", "v")
	}
	w.unmixed()
}

// withNewcomer returns a world whose node has k, and was asked by RESET about a newcomer.
func withNewcomer(t *testing.T) (w *world, a *redistest.ScriptedNode) {
	onlyShared(t)
	w, a, _ = twoNodes(t)
	a.Handle("RESET", redistest.Raw("+RESET\r\n"))
	w.dial().want(ok, "SET", "k", "v")
	w.dial().want(bulk("v"), "GET", "k")
	return w, a
}

// TestNewcomersCostNoDial but the first, and those of one moment one question.
func TestNewcomersCostNoDial(t *testing.T) {
	w, a := withNewcomer(t)
	opened, asked := w.counters().UpstreamsOpened, a.CountCommands("RESET")
	var all []*client
	entered, leave := make(chan struct{}), make(chan struct{})
	w.p.loops[0].post(func(*loop) { close(entered); <-leave })
	<-entered
	for range 50 {
		c := w.dial()
		c.cmd("GET", "k")
		all = append(all, c)
	}
	eventually(t, "all to be accepted", func() bool { return w.p.Stats().Clients >= 50 })
	close(leave)
	for _, c := range all {
		c.expect(bulk("v"))
	}
	if n := w.counters().UpstreamsOpened - opened; n > 0 {
		t.Errorf("%d connections were made for them", n)
	}
	if n := a.CountCommands("RESET") - asked; n > 5 {
		t.Errorf("%d questions were asked for them", n)
	}
}

// TestNewcomersAfterConnectionsWereForgotten by a firewall, or because this machine has another
// address now: the node answers on new ones only.
func TestNewcomersAfterConnectionsWereForgotten(t *testing.T) {
	w, a := withNewcomer(t)
	a.Handle("RESET", redistest.Hang)
	w.dial().want(bulk("v"), "GET", "k")
}

// TestNodeWithoutReset is asked on a new connection, one a second.
func TestNodeWithoutReset(t *testing.T) {
	onlyShared(t)
	w, a, _ := twoNodes(t)
	a.Handle("RESET", redistest.Error("ERR unknown command 'RESET'"))
	for range 20 {
		w.dial().want("$-1\r\n", "GET", "k")
	}
	if n := w.counters().UpstreamsOpened; n > 8 {
		t.Errorf("%d connections were made for 20 clients", n)
	}
	if n := a.CountCommands("RESET"); n > 1 {
		t.Errorf("asked %d times", n)
	}
}

// TestStrangersHaveTheLimitsOfRedis from their first byte on, if Redis wants a login
// that they have not made; and who has made it has them no more.
func TestStrangersHaveTheLimitsOfRedis(t *testing.T) {
	node := lockedRedis(t, "secret")
	w := newWorld(t, node.Addr)
	for name, say := range map[string]string{
		"a long argument":             "*2\r\n$5\r\nWATCH\r\n$1040000\r\n" + strings.Repeat("x", 1000),
		"many arguments":              "*100\r\n$5\r\nWATCH\r\n",
		"a large command":             "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5000000\r\n" + strings.Repeat("x", 100000),
		"an absurd length":            "*2\r\n$5\r\nWATCH\r\n$100000000\r\n",
		"behind another":              lines("PING", "GET k") + "*11\r\n",
		"behind a refused login":      lines("AUTH wrong") + "*2\r\n$4\r\nAUTH\r\n$16385\r\n",
		"behind a login and RESET":    lines("AUTH secret", "PING", "RESET", "PING") + "*11\r\n",
		"as much as is allowed":       "*10\r\n" + strings.Repeat("$1\r\nx\r\n", 10) + lines("QUIT"),
		"more, but logged in":         lines("AUTH secret") + string(command.Encode("MGET", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11")) + lines("QUIT"),
		"in the command of the login": lines("HELLO 3 AUTH default secret") + string(command.Encode("DEL", strings.Repeat("x", 20000))) + lines("QUIT"),
	} {
		if os.Getenv("HOLDFAST_TEST_SERVER") == "valkey-9" && strings.HasSuffix(name, "RESET") {
			continue // it reads what comes in one packet by the limits of before
		}
		direct, c := dialTo(t, node.Addr), w.dial()
		for _, c := range []*client{direct, c} {
			_, _ = c.nc.Write([]byte(say)) // it may be ended in the middle
		}
		for {
			want, err := direct.next()
			got, errHere := c.next()
			if strings.HasPrefix(want, "%7") {
				want, got = want[:2], got[:min(2, len(got))] // it names the connection
			}
			if got != want || (err == nil) != (errHere == nil) {
				t.Errorf("%s: answered %q %v, directly %q %v", name, cropped(got), errHere, cropped(want), err)
			}
			if err != nil || errHere != nil {
				break
			}
		}
		direct.close()
		c.close()
	}
}

// TestNewcomerWhoseQuestionIsDropped, because the View changes while it waits for its turn.
func TestNewcomerWhoseQuestionIsDropped(t *testing.T) {
	onlyShared(t)
	w, _, b := twoNodes(t)
	w.onLoop(w.p.loops[0], func(l *loop) { l.hold.activeDials += maxConcurrentDials })
	c := w.dial()
	c.cmd("SET", "k", "v")
	eventually(t, "a client that waits", func() bool { return w.p.Stats().Masters[0].Waiting == 1 })
	w.move(b.Addr())
	w.applied()
	w.onLoop(w.p.loops[0], func(l *loop) {
		l.hold.activeDials -= maxConcurrentDials
		l.hold.startQueuedDials()
	})
	c.expect(ok)
}
