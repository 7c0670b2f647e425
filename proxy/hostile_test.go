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
	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// hostility is what a node does to one client, an act for each byte: to a command
// that it has received or, from early on, to a part of one.
type hostility struct {
	mu   sync.Mutex
	acts []byte
}

const (
	early = 0x80
	// mark is in all that this client says.
	mark = "~"
)

func (h *hostility) plan(acts []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.acts = acts
}

// next is what is to be done now; without a plan, what a good node would.
func (h *hostility) next(now bool) (act byte, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.acts) == 0 {
		return 0, !now
	}
	if act = h.acts[0]; now != (act >= early) {
		return 0, false
	}
	h.acts = h.acts[1:]
	return act &^ early, true
}

// overhear answers parts of commands.
func (h *hostility) overhear(c *redistest.Conn, b []byte) {
	if !bytes.Contains(b, []byte(mark)) {
		return
	}
	for {
		act, ok := h.next(true)
		if !ok {
			return
		}
		do(c, act)
	}
}

// answer answers whole commands.
func (h *hostility) answer(c *redistest.Conn, _ []string) {
	if act, ok := h.next(false); ok {
		do(c, act)
	}
}

var acts = []string{
	ok, ok, "-ERR no\r\n", queued, bulk("v"), "*2\r\n:1\r\n$-1\r\n",
	ok + ok, "", "$5\r\nab", "cde\r\n",
	push(bulk("invalidate"), "_\r\n"), push(bulk("message"), bulk("a"), bulk("m")) + ok,
	array(bulk("subscribe"), bulk("a~"), integer(1)), array(bulk("unsubscribe"), bulk("a~"), integer(0)), array(bulk("message"), bulk("a~"), bulk("m")),
	"-READONLY You can't write against a read only replica.\r\n", "-LOADING Redis is loading the dataset in memory\r\n",
	"-EXECABORT Transaction discarded because of previous errors.\r\n", "-NOAUTH Authentication required.\r\n",
	bulk(strings.Repeat("l", 80_000)), "$80000\r\n" + strings.Repeat("h", 70_000), "|1\r\n+a\r\n:1\r\n+OK\r\n", "nonsense\r\n", "+RESET\r\n",
	"+1.2 [0 x] \"PING\"\r\n", "%1\r\n$4\r\nrole\r\n$6\r\nmaster\r\n", "%1\r\n$4\r\nrole\r\n$7\r\nreplica\r\n",
}

func do(c *redistest.Conn, act byte) {
	switch n := int(act) % (len(acts) + 4); n {
	case len(acts):
		c.WriteRaw([]byte("-ERR Protocol error: invalid bulk length\r\n"))
		_ = c.Flush()
		c.Close()
	case len(acts) + 1:
		c.Close()
	case len(acts) + 2:
		c.Reset()
	case len(acts) + 3:
		_ = c.Flush()
		c.WriteRaw([]byte(ok))
	default:
		c.WriteRaw([]byte(acts[n]))
	}
}

// conversation is what the client says, two bytes a command: what, and how large.
func conversation(plan []byte) (said []byte) {
	sizes := []int{1, 1, 100, 16_000, 65_400, 66_000, 70_000, 150_000, 600_000, 1_100_000}
	for len(plan) >= 2 {
		what, size := int(plan[0]), sizes[int(plan[1])%len(sizes)]
		plan = plan[2:]
		large := mark + strings.Repeat("x", size)
		words := [][]string{
			{"SET", "k" + mark, large}, {"SET", large, "v"}, {"GET", large}, {"EVAL", "return 1", "0", large}, {"ECHO", large}, {"PING", large},
			{"UNKNOWN", large}, {"BLPOP", large, "1"}, {"SUBSCRIBE", "a" + mark, large}, {"UNSUBSCRIBE", "a" + mark}, {"UNSUBSCRIBE"},
			{"MULTI"}, {"EXEC"}, {"DISCARD"}, {"WATCH", large}, {"UNWATCH"}, {"SELECT", "3"}, {"AUTH", "a" + mark, large}, {"AUTH", large},
			{"HELLO", "3"}, {"HELLO", "2", "SETNAME", "me" + mark}, {"RESET"}, {"QUIT"}, {"MONITOR"}, {"WAIT", "0", "1"},
			{"CLIENT", "REPLY", "OFF"}, {"CLIENT", "REPLY", "SKIP"}, {"CLIENT", "REPLY", "ON"}, {"CLIENT", "SETNAME", mark}, {"CLIENT", "ID"},
			{"CLIENT", "TRACKING", "ON"}, {"CLIENT", "NO-EVICT", "ON"}, {"SYNC", mark}, {"SCRIPT", "LOAD", large[len(mark):]}, {"XREAD", "BLOCK", "1", "STREAMS", large, "$"},
		}
		switch n := what % (len(words) + 2); n {
		case len(words):
			said = append(said, "GET "+mark+"\r\n"...)
		case len(words) + 1:
			said = append(said, "*1\r\n!"...)
		default:
			said = append(said, command.Encode(words[n]...)...)
		}
	}
	return said
}

// FuzzHostileNode has a client say large and small commands of every kind, cut
// anywhere, to a node that answers early, late, twice, half or not at all, and ends
// connections in every way. Nothing may panic, no command may get lost from the
// books, no other client may get any of it or wait for it, and nothing is left.
func FuzzHostileNode(f *testing.F) {
	for _, seed := range hostileSeeds {
		f.Add(seed.said, seed.acts, seed.cut, seed.luck)
	}
	w := newHostileWorld(f)
	f.Fuzz(func(t *testing.T, plan, acts []byte, cut uint32, luck uint64) {
		if len(plan) > 60 || len(acts) > 60 {
			t.Skip("nothing more comes of more")
		}
		w.round(t, plan, acts, cut, luck)
	})
}

// hostileWorld is a proxy in front of two nodes that are hostile to one client.
type hostileWorld struct {
	*world
	hostility
	other *client // has a database to itself, so that none of its connections has been another's
}

func newHostileWorld(t testing.TB) *hostileWorld {
	w := &hostileWorld{}
	var nodes []*redistest.ScriptedNode
	for range 2 {
		n := redistest.NewScriptedNode(t)
		for _, name := range []string{"", "GET", "SET", "PING", "AUTH", "CLIENT", "QUIT", "SUBSCRIBE", "UNSUBSCRIBE"} {
			n.Handle(name, w.answer)
		}
		n.Handle("ECHO", func(c *redistest.Conn, args []string) {
			if strings.HasPrefix(args[1], mark) {
				w.answer(c, args)
			} else {
				c.WriteBulkString(args[1])
			}
		})
		for _, name := range []string{"CONFIG", "SCRIPT"} { // each new master is asked and told, by whoever comes first
			n.Handle(name, redistest.OK)
		}
		n.Handle("CLIENT SETNAME", redistest.OK)
		n.OnRead(w.overhear)
		nodes = append(nodes, n)
	}
	w.world = newWorld(t, nodes[0].Addr(), func(cfg *config.Config) {
		cfg.Hold.MaxWait = config.Duration(50 * time.Millisecond)
	})
	w.nodes = append(w.nodes, nodes...)
	w.other = w.dial()
	for w.other.ask("SELECT", "9") != ok { // on a busy machine it may have waited for hold.max_wait
	}
	return w
}

// round is one conversation, beside another client's.
func (w *hostileWorld) round(t testing.TB, plan, acts []byte, cut uint32, luck uint64) {
	said := conversation(plan)
	here := *w.world
	here.t = t
	w.other.t = t
	w.plan(acts)
	defer w.plan(nil)
	served := func(when string) {
		if got := w.other.ask("ECHO", when); got != bulk(when) && !strings.HasPrefix(got, "-MASTERDOWN ") {
			t.Errorf("another client received %q for its %s", cropped(got), when)
		}
	}
	c := dialTo(t, w.addr)
	here.say(c, said[:len(said)-int(cut)%(len(said)+1)], rand.New(rand.NewPCG(luck, 5)))
	w.epoch = here.epoch
	served("middle")
	c.shutWriteIfOpen()
	c.nc.SetReadDeadline(time.Now().Add(time.Duration(luck%8) * time.Millisecond))
	io.Copy(io.Discard, c.nc)
	c.reset()
	served("end")
	here.settledBooks(1)
}

// say sends it cut at random, now and then through a failover, and reads some of what
// comes.
func (w *world) say(c *client, said []byte, r *rand.Rand) {
	for len(said) > 0 {
		n := 1 + r.IntN(len(said))
		c.nc.SetWriteDeadline(time.Now().Add(50 * time.Millisecond)) // it may not be read, because nothing is answered
		if _, err := c.nc.Write(said[:n]); err != nil {
			return
		}
		said = said[n:]
		switch r.IntN(24) {
		case 0:
			w.move(w.nodes[r.IntN(2)].Addr())
		case 1:
			w.fence()
			w.abort()
		case 2, 3, 4:
			c.nc.SetReadDeadline(time.Now().Add(time.Millisecond))
			c.nc.Read(make([]byte, 1+r.IntN(100_000)))
		}
	}
}

// settledBooks insists that all sessions but one that stays have ended with their
// clients and that nothing of them is left, and begins new books.
func (w *world) settledBooks(stay int) {
	w.t.Helper()
	eventually(w.t, "the sessions to end with their clients", func() bool { return w.p.Stats().Clients == stay })
	w.onLoop(w.p.loops[0], func(l *loop) {
		b := l.books()
		b.unexpected = 0 // the server says what nobody asked for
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
		if err := b.balance(); err != nil || b.inFlight != 0 || used > stay || l.outputBytes != 0 || l.hold.heldBytes != 0 {
			w.t.Errorf("%v, %d in flight, %d upstreams in use, %d bytes unread, %d held", err, b.inFlight, used, l.outputBytes, l.hold.heldBytes)
		}
		l.backends[0].counters.clear() // the next input is on its own
	})
}

var hostileSeeds = []struct {
	said, acts []byte
	cut        uint32
	luck       uint64
}{
	{[]byte{0, 7, 0, 0}, []byte{early | 2}, 0, 1},
	{[]byte{0, 7, 0, 0}, []byte{early, 0}, 0, 1},
	{[]byte{0, 8}, []byte{early | byte(len(acts))}, 0, 2},
	{[]byte{0, 8}, []byte{early | byte(len(acts)+1)}, 5000, 3},
	{[]byte{25, 0, 0, 8, 0, 0, 27, 0}, []byte{early | 2, 0, 0}, 0, 4},
	{[]byte{26, 0, 0, 8, 0, 0}, []byte{early, 0, 0}, 0, 5},
	{[]byte{11, 0, 0, 8, 12, 0}, []byte{0, early | 3, 0}, 0, 6},
	{[]byte{0, 0, 0, 8, 0, 0}, []byte{early | 15, early | 15, 16}, 0, 7},
	{[]byte{8, 0, 0, 8, 9, 0}, []byte{12, early | 12, early | 13}, 100, 8},
	{[]byte{4, 0, 4, 7, 4, 9}, []byte{early | 19, early | 20, 1}, 0, 9},
	{[]byte{0, 9, 0, 9}, []byte{6, 6, early | 6}, 70_000, 10},
	{[]byte{17, 0, 19, 0, 21, 0}, []byte{early | 2, 25, 23}, 0, 11},
	{[]byte{14, 0, 0, 8, 12, 0}, []byte{0, 0, early | 3, 0, early | 3, 0}, 0, 68}, // DISCARD accepted without MULTI
}
