package proxy

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// pins are the reasons that were counted, and how often.
func (env *world) pins() map[string]uint64 {
	pins := env.counters().Pins
	maps.DeleteFunc(pins, func(_ string, n uint64) bool { return n == 0 })
	return pins
}

// own is how many sessions have, or wait for, an upstream of their own.
func (env *world) own() (n int) {
	for _, l := range env.p.loops {
		env.onLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				if slot.session != nil && slot.session.pin.reason != command.PinNone {
					n++
				}
			}
		})
	}
	return n
}

// TestPinnedGauge: the counts say how many sessions have an upstream of their own, and why.
func TestPinnedGauge(t *testing.T) {
	onlyShared(t)
	env := newWorld(t, realRedis(t).Addr)
	awaitPinned := func(want map[string]int) {
		t.Helper()
		eventually(t, fmt.Sprint(want), func() bool {
			got := env.counters().Pinned
			maps.DeleteFunc(got, func(_ string, n int) bool { return n == 0 })
			return maps.Equal(got, want)
		})
	}
	var clients []*client
	for _, cmd := range []string{"CLIENT NO-EVICT on", "CLIENT NO-EVICT on", "MULTI", "WATCH k", "GET k"} {
		c := env.dial()
		c.send(line(cmd))
		c.read()
		clients = append(clients, c)
	}
	awaitPinned(map[string]int{"client": 2, "transaction": 1, "watch": 1})
	if reason, n := env.counters().PermanentPins(); reason != "client" || n != 2 {
		t.Errorf("%d for good by %q", n, reason)
	}
	clients[0].want(ok, "CLIENT", "NO-EVICT", "off")
	clients[2].want(ok, "DISCARD")
	clients[3].close()
	awaitPinned(map[string]int{"client": 1})
}

// pinCase is a way of a session through its upstreams.
type pinCase struct {
	requests    string // requests, each with one reply
	replies     int
	reason      string // the reason it is counted under, "" for none
	staysPinned bool   // it does not go back
}

// pinCases is each command that is not shared, and some that are.
var pinCases = map[string]pinCase{
	"data":                       {lines("SET k v", "GET k", "INCR n", "DEL k", "KEYS x", "SCAN 0", "SORT l"), 7, "", false},
	"scripts":                    {string(command.Encode("EVAL", "return 1", "0")) + string(command.Encode("SCRIPT", "LOAD", "return 2")) + lines("SCRIPT EXISTS x"), 3, "", false},
	"messages":                   {lines("PUBLISH ch x", "PUBSUB CHANNELS", "SPUBLISH ch x"), 3, "", false},
	"names":                      {lines("CLIENT SETNAME me", "CLIENT GETNAME", "client setname you"), 3, "", false},
	"a stream that is there":     {lines("XADD s 1-1 f v", "XREAD COUNT 1 STREAMS s 0"), 2, "", false},
	"errors":                     {lines("GET", "SET k v NONSENSE", "LPUSH k x", "EVALSHA x 0"), 4, "", false},
	"PING, ECHO, TIME, COMMAND":  {lines("PING", "ECHO x", "TIME", "COMMAND COUNT", "COMMAND INFO get"), 5, "", false},
	"HELLO":                      {lines("HELLO 3", "GET k"), 2, "", false},
	"HELLO with a name":          {lines("HELLO 3 SETNAME me", "GET k"), 2, "", false},
	"a login":                    {lines("AUTH default x", "GET k"), 2, "login", false},
	"a refused login":            {lines("AUTH nobody x", "GET k"), 2, "login", false},
	"a database":                 {lines("SELECT 5", "GET k"), 2, "", false},
	"a database that is not":     {lines("SELECT 99", "SELECT x", "GET k"), 3, "login", false},
	"RESET":                      {lines("RESET", "GET k"), 2, "login", false},
	"a transaction":              {lines("MULTI", "SET k v", "EXEC", "GET k"), 4, "transaction", false},
	"a discarded transaction":    {lines("MULTI", "SET k v", "DISCARD", "GET k"), 4, "transaction", false},
	"an aborted transaction":     {lines("MULTI", "SET k", "EXEC", "GET k"), 4, "transaction", false},
	"EXEC alone":                 {lines("EXEC", "DISCARD", "GET k"), 3, "transaction", false},
	"an open transaction":        {lines("MULTI", "SET k v"), 2, "transaction", true},
	"WATCH and UNWATCH":          {lines("WATCH k", "GET k", "UNWATCH", "GET k"), 4, "watch", false},
	"WATCH and EXEC":             {lines("WATCH k", "MULTI", "GET k", "EXEC", "GET k"), 5, "watch", false},
	"WATCH in force":             {lines("WATCH k", "GET k"), 2, "watch", true},
	"BLPOP":                      {lines("BLPOP nothing 0.01", "GET k"), 2, "blocking", false},
	"BLMOVE":                     {lines("BLMOVE nothing there LEFT RIGHT 0.01", "GET k"), 2, "blocking", false},
	"XREAD BLOCK":                {lines("XREAD BLOCK 5 STREAMS s $", "GET k"), 2, "blocking", false},
	"FLUSHALL":                   {lines("FLUSHALL", "flushdb", "GET k"), 3, "blocking", false},
	"WAIT":                       {lines("SET k v", "WAIT 0 10", "GET k"), 3, "blocking", true},
	"a subscription":             {lines("SUBSCRIBE ch"), 1, "subscribe", true},
	"a subscription that ends":   {lines("SUBSCRIBE ch", "UNSUBSCRIBE ch", "GET k"), 3, "subscribe", false},
	"a pattern that ends":        {lines("PSUBSCRIBE c*", "PUNSUBSCRIBE c*", "GET k"), 3, "subscribe", false},
	"a shard channel that ends":  {lines("SSUBSCRIBE ch", "SUNSUBSCRIBE ch", "GET k"), 3, "subscribe", false},
	"CLIENT ID":                  {lines("CLIENT ID", "GET k"), 2, "", false},
	"CLIENT INFO":                {lines("CLIENT INFO", "GET k"), 2, "client", false},
	"CLIENT LIST":                {lines("CLIENT LIST", "GET k"), 2, "client", false},
	"CLIENT about others":        {lines("CLIENT KILL ID 999", "CLIENT UNBLOCK 999", "CLIENT PAUSE 0", "CLIENT UNPAUSE", "GET k"), 5, "client", false},
	"CLIENT that only asks":      {lines("CLIENT TRACKINGINFO", "CLIENT GETREDIR", "CLIENT HELP", "GET k"), 4, "client", false},
	"CLIENT that is refused":     {lines("CLIENT", "CLIENT NONSENSE", "CLIENT TRACKING maybe", "CLIENT CACHING yes", "GET k"), 5, "client", false},
	"CLIENT that is taken back":  {lines("CLIENT NO-EVICT on", "CLIENT NO-EVICT off", "CLIENT REPLY ON", "GET k"), 4, "client", false},
	"refused in a transaction":   {lines("MULTI", "NOSUCHCOMMAND", "CLIENT NONSENSE", "EXEC", "GET k"), 5, "transaction", false},
	"DEBUG that is refused":      {lines("DEBUG NONSENSE", "SCRIPT DEBUG maybe", "GET k"), 3, "admin", false},
	"DEBUG in a transaction":     {lines("MULTI", "DEBUG SLEEP 0", "EXEC", "GET k"), 4, "admin", true},
	"an unknown subcommand":      {lines("OBJECT NONSENSE k", "GET k"), 2, "unknown_command", false},
	"a large unknown command":    {string(command.Encode("NOSUCHCOMMAND", strings.Repeat("x", 300<<10))) + lines("GET k"), 2, "large", false},
	"CLIENT NO-EVICT":            {lines("CLIENT NO-EVICT on", "GET k"), 2, "client", true},
	"CLIENT TRACKING":            {lines("HELLO 3", "CLIENT TRACKING on", "GET k"), 3, "client", true},
	"CLIENT TRACKING and RESET":  {lines("HELLO 3", "CLIENT TRACKING on", "RESET", "GET k"), 4, "client", false},
	"CLIENT NO-EVICT and RESET":  {lines("CLIENT NO-EVICT on", "RESET", "GET k"), 3, "client", false},
	"MONITOR and RESET":          {lines("MONITOR", "RESET", "GET k"), 3, "client", false},
	"READONLY":                   {lines("READONLY", "READWRITE", "GET k"), 3, "client", false},
	"CONFIG":                     {lines("CONFIG GET port", "GET k"), 2, "admin", false},
	"DEBUG":                      {lines("DEBUG SLEEP 0", "GET k"), 2, "admin", true},
	"SCRIPT KILL":                {lines("SCRIPT KILL", "GET k"), 2, "", false},
	"FUNCTION LIST":              {lines("FUNCTION LIST", "GET k"), 2, "", false},
	"an unknown command":         {lines("NOSUCHCOMMAND", "GET k"), 2, "unknown_command", false},
	"a command in plain words":   {"PING\r\n" + lines("GET k"), 2, "inline", false},
	"plain words, then nothing":  {"GET k\r\n\r\n" + lines("GET k"), 2, "inline", false},
	"a large command":            {string(command.Encode("SET", "big", strings.Repeat("x", 300<<10))) + lines("GET k"), 2, "large", false},
	"ASKING":                     {lines("ASKING", "GET k"), 2, "unknown_command", false},
	"a name in the old protocol": {lines("client Setname x", "CLIENT getname"), 2, "", false},
}

// TestPinReasons: what is not shared is counted by its reason, once, and the
// session goes back when the reason is gone.
func TestPinReasons(t *testing.T) {
	onlyShared(t)
	node := realRedis(t, "--enable-debug-command", "yes")
	for name, tc := range pinCases {
		t.Run(name, func(t *testing.T) {
			env := newWorld(t, node.Addr)
			env.do(node, "FLUSHALL")
			env.dial().want(pong, "PING") // there is a shared upstream, and the server's table
			c := env.dial()
			c.send(tc.requests)
			for range tc.replies {
				c.read()
			}
			got := env.pins()
			for reason, n := range got {
				if tc.reason == "client" && reason == "login" {
					continue // of HELLO and RESET, on the way
				}
				if (tc.reason == "watch" || tc.reason == "admin") && reason == "transaction" {
					continue
				}
				if reason != tc.reason || n > 2 {
					t.Errorf("pins: %v, and not one by %q", got, tc.reason)
				}
			}
			if got[tc.reason] == 0 && tc.reason != "" {
				t.Errorf("pins: %v, and not one by %q", got, tc.reason)
			}
			if pinned := env.own(); pinned != map[bool]int{true: 1}[tc.staysPinned] {
				t.Errorf("%d sessions have an upstream of their own", pinned)
			}
			if st := env.p.Stats(); st.Shared < 1 || st.Upstreams > 4 {
				t.Errorf("%d upstreams, %d of them shared", st.Upstreams, st.Shared)
			}
		})
	}
}

// TestClientLibrariesAreNotPinned: what they all send when they connect leaves
// them shared, on a server that knows all of it as on one that does not.
func TestClientLibrariesAreNotPinned(t *testing.T) {
	onlyShared(t)
	for _, setup := range []string{
		lines("HELLO 3", "CLIENT SETNAME app", "CLIENT SETINFO lib-name go-redis", "CLIENT SETINFO lib-ver 9.7.0", "SELECT 2"),
		lines("CLIENT SETINFO LIB-NAME redis-py", "CLIENT SETINFO LIB-VER 5.0.1", "SELECT 1", "PING"),
		lines("HELLO 2", "CLIENT SETNAME x", "COMMAND DOCS", "PING"),
	} {
		env := newWorld(t, realRedis(t).Addr)
		for range 10 {
			c := env.dial()
			c.send(setup + line("ECHO end"))
			for c.read() != bulk("end") {
			}
		}
		if pinned := env.own(); pinned != 0 {
			t.Errorf("%q: %d of 10 clients have an upstream of their own, pins %v", setup, pinned, env.pins())
		}
		if st := env.p.Stats(); st.Shared > 3 {
			t.Errorf("%q: %d shared upstreams for clients of one kind", setup, st.Shared)
		}
	}
}

// spares is how many connections nobody uses.
func (env *world) spares() (n int) {
	env.t.Helper()
	env.onLoop(env.p.loops[0], func(l *loop) { n = len(l.backends[0].spares.upstreams) })
	return n
}

// TestSpareIsReused: pinning costs no dial while a spare connection is there,
// and one that was not used for a while is closed.
func TestSpareIsReused(t *testing.T) {
	onlyShared(t)
	env := newWorld(t, realRedis(t).Addr)
	bystander, c := env.dial(), env.dial()
	bystander.want(pong, "PING")
	for range 50 {
		c.send(lines("MULTI", "INCR n", "EXEC"))
		c.expect(ok, queued)
		c.read()
	}
	if st := env.counters(); st.UpstreamsOpened != 2 || st.Pins["transaction"] != 50 || env.spares() != 1 {
		t.Errorf("%d upstreams opened for %v, %d are spare", st.UpstreamsOpened, st.Pins, env.spares())
	}
	env.onLoop(env.p.loops[0], func(l *loop) {
		for _, u := range l.backends[0].spares.upstreams {
			u.idleSince = l.now.Add(-2 * spareIdleTimeout)
		}
		l.scheduleTick(0)
	})
	eventually(t, "the spare to be closed", func() bool { return env.p.Stats().Upstreams == 1 })
	c.send(lines("MULTI", "INCR n", "EXEC"))
	c.expect(ok, queued, array(integer(51)))
}

// TestSpareClosedByServerIsDiscarded is not given to anybody, and is no reason to doubt
// the master.
// TestHelloReusesSpares: a client library's first word changes the protocol, and the
// spares that the clients before have left speak the new one.
func TestHelloReusesSpares(t *testing.T) {
	onlyShared(t)
	env := newWorld(t, realRedis(t).Addr)
	sendHello := func(c *client, name string) {
		t.Helper()
		c.wantPrefix("%7\r\n", "HELLO", "3", "SETNAME", name)
		c.want("_\r\n", "GET", "nothing")
		c.want(bulk(name), "CLIENT", "GETNAME")
	}
	env.dial().want("$-1\r\n", "GET", "nothing")
	sendHello(env.dial(), "first")
	sendHello(env.dial(), "second")
	opened := env.counters().UpstreamsOpened
	for i := range 20 {
		c := env.dial()
		if i%2 == 0 {
			c.want("$-1\r\n", "GET", "nothing")
		}
		sendHello(c, fmt.Sprint("client-", i))
	}
	if got := env.counters().UpstreamsOpened; got != opened {
		t.Errorf("%d upstreams were opened for them", got-opened)
	}
	// Refused, it has changed nothing, whatever the spare was.
	c := env.dial()
	c.send(lines("HELLO 3 AUTH nobody wrong", "GET nothing", "HELLO 3 SETNAME", "GET nothing"))
	c.expectPrefix("-WRONGPASS ")
	c.expect("$-1\r\n")
	c.expectPrefix("-ERR ")
	c.expect("$-1\r\n")
	c.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
}

func TestSpareClosedByServerIsDiscarded(t *testing.T) {
	onlyShared(t)
	env, _, _ := twoNodes(t)
	bystander, c := env.dial(), env.dial()
	bystander.want(ok, "SET", "k", "v")
	c.want(ok, "MULTI")
	c.want(ok, "DISCARD")
	eventually(t, "a spare", func() bool { return env.spares() == 1 })
	before := env.tracker.View()
	env.onLoop(env.p.loops[0], func(l *loop) { shutdownWrite(l.backends[0].spares.upstreams[0].fd) })
	eventually(t, "the spare to be gone", func() bool { return env.spares() == 0 })
	if v := env.tracker.View(); v != before {
		t.Errorf("a spare that ended makes the View %+v", v)
	}
	c.want(ok, "MULTI")
	c.want(ok, "DISCARD")
}

// TestFormerlySharedSpareClosedByServerAffectsNoClient: it is nobody's, whoever was dealt with
// last on it.
func TestFormerlySharedSpareClosedByServerAffectsNoClient(t *testing.T) {
	onlyShared(t)
	env := newWorld(t, realRedis(t).Addr)
	c, bystander := env.dial(), env.dial()
	bystander.want(pong, "PING")
	c.want(ok, "SELECT", "3")
	c.want("-ERR wrong number of arguments for 'get' command\r\n", "GET")
	c.want(ok, "SELECT", "0") // and the shared upstream of database 3 is nobody's
	eventually(t, "a spare", func() bool { return env.p.Stats().Shared == 1 && env.spares() > 0 })
	env.onLoop(env.p.loops[0], func(l *loop) {
		for _, u := range l.backends[0].spares.upstreams {
			shutdownWrite(u.fd)
		}
	})
	eventually(t, "the spares to be gone", func() bool { return env.spares() == 0 })
	c.want(ok, "SELECT", "3")
	c.want(integer(1), "RPUSH", "queue", "x")
	if st := env.counters(); st.Resent != 0 || st.UpstreamsLost != 0 {
		t.Errorf("%+v", st)
	}
}

// TestSpareTakesClientName: a spare has the name of the session that uses it, and none
// of those that used it before.
func TestSpareTakesClientName(t *testing.T) {
	onlyShared(t)
	env := newWorld(t, realRedis(t).Addr)
	named, nameless, other := env.dial(), env.dial(), env.dial()
	named.want(ok, "CLIENT", "SETNAME", "me")
	other.want(ok, "CLIENT", "SETNAME", "other")
	checkName := func(c *client, want string) {
		t.Helper()
		c.send(lines("WATCH k", "CLIENT INFO", "UNWATCH"))
		c.expect(ok)
		if got := c.read(); !strings.Contains(got, " name="+want+" ") {
			t.Errorf("%q is not called %q", got, want)
		}
		c.expect(ok)
	}
	for range 3 {
		checkName(named, "me")
		checkName(nameless, "")
		checkName(other, "other")
	}
	if st := env.counters(); st.UpstreamsOpened > 3 {
		t.Errorf("%d upstreams opened", st.UpstreamsOpened)
	}
}

// TestSparesAreBounded: what many pinned sessions give back at once is not all
// kept.
func TestSparesAreBounded(t *testing.T) {
	onlyShared(t)
	if testing.Short() {
		t.Skip("many clients")
	}
	env := newWorld(t, realRedis(t).Addr)
	var clients []*client
	for i := range maxSpares + 20 {
		c := env.dial()
		c.want(ok, "WATCH", fmt.Sprint("k", i))
		clients = append(clients, c)
	}
	for _, c := range clients {
		c.want(ok, "UNWATCH")
	}
	if st := env.p.Stats(); st.Upstreams > maxSpares+1 {
		t.Errorf("%d upstreams are kept", st.Upstreams)
	}
}

// TestDedicatedModeCountsNoPins: there is nothing to be pinned off.
func TestDedicatedModeCountsNoPins(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	c := env.dial()
	c.send(lines("MULTI", "INCR n", "EXEC", "WATCH k", "BLPOP nothing 0.01", "HELLO 2"))
	for range 6 {
		c.read()
	}
	if pins := env.pins(); len(pins) > 0 {
		t.Errorf("pins: %v", pins)
	}
	if st := env.p.Stats(); st.Shared != 0 || st.Upstreams != 1 {
		t.Errorf("%d upstreams, %d shared", st.Upstreams, st.Shared)
	}
}

// TestSessionsArePinnedWithoutCommandTable: nothing is known of any command of a server
// that does not tell.
func TestSessionsArePinnedWithoutCommandTable(t *testing.T) {
	onlyShared(t)
	a := redistest.NewScriptedNode(t)
	a.Handle("COMMAND", redistest.Error("NOPERM this user has no permissions to run the 'command' command"))
	env := newWorld(t, a.Addr())
	env.nodes = append(env.nodes, a)
	c := env.dial()
	c.want(ok, "SET", "k", "v")
	c.want(bulk("v"), "GET", "k")
	if pins := env.pins(); pins["unknown_command"] == 0 {
		t.Errorf("pins: %v", pins)
	}
}

// TestExpiredPinLeavesUpstreamAsSpare: what a session was to have an upstream of its own for
// has been refused. The upstream is there for others when it comes.
func TestExpiredPinLeavesUpstreamAsSpare(t *testing.T) {
	long(t)
	onlyShared(t)
	env, a, _ := twoNodes(t, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(100e6) })
	bystander, neighbour, c := env.dial(), env.dial(), env.dial()
	bystander.want(ok, "SET", "k", "v")
	neighbour.want(ok, "SELECT", "3")
	neighbour.want("$-1\r\n", "GET", "nothing")
	c.want(ok, "SELECT", "3") // is what is replayed
	closeSpares := func() { env.onLoop(env.p.loops[0], func(l *loop) { l.placement.pruneSpares(l.backends[0], true) }) }
	closeSpares()
	gate := env.shut(a, "SELECT", redistest.OK)
	c.wantPrefix("-MASTERDOWN ", "FLUSHDB")
	gate.open()
	eventually(t, "a spare", func() bool { return env.spares() == 1 })
	if n := env.own(); n != 0 {
		t.Errorf("%d sessions have an upstream of their own", n)
	}
	opened := env.counters().UpstreamsOpened
	c.want(ok, "MULTI")
	c.want(ok, "DISCARD")
	if got := env.counters().UpstreamsOpened; got != opened {
		t.Errorf("%d upstreams were opened for what the spare could do", got-opened)
	}

	closeSpares()
	a.Handle("SELECT", redistest.Error("LOADING Redis is loading the dataset in memory"))
	c.wantPrefix("-MASTERDOWN ", "FLUSHDB")
	eventually(t, "nobody to wait for an upstream of his own", func() bool { return env.own() == 0 })
	a.Handle("SELECT", redistest.OK)
	env.serving(a.Addr())
	c.want(bulk("v"), "GET", "k")
	if n := env.spares(); n != 0 {
		t.Errorf("%d upstreams were opened for nobody", n)
	}
}

// TestFailoverClosesClientWithUnknownState: a client that has chosen a database by a command with another
// name must not write into another database after a failover.
func TestFailoverClosesClientWithUnknownState(t *testing.T) {
	one, two := realRedis(t, "--rename-command", "SELECT", "PICK"), realRedis(t, "--rename-command", "SELECT", "PICK")
	env := newWorld(t, one.Addr)
	c, d := env.dial(), env.dial()
	c.want(ok, "PICK", "1")
	c.want(ok, "SET", "k", "v")
	d.wantPrefix("-ERR unknown command", "SELECT", "1")
	env.move(two.Addr)
	c.expectEnd()
	d.want("$-1\r\n", "GET", "k")
}

// TestModuleCommandClientSurvivesFailover: the server had listed its commands before.
func TestModuleCommandClientSurvivesFailover(t *testing.T) {
	one, two := realRedis(t, "--rename-command", "GET", "json.get"), realRedis(t, "--rename-command", "GET", "json.get")
	env := newWorld(t, one.Addr)
	c := env.dial()
	c.want("$-1\r\n", "JSON.GET", "k")
	env.move(two.Addr)
	c.want("$-1\r\n", "JSON.GET", "k")
}

// TestUnlistedCommandsShareNoConnection, and cost no new one each: the user may not ask for COMMAND.
func TestUnlistedCommandsShareNoConnection(t *testing.T) {
	onlyShared(t)
	node := realRedis(t, "--user", "default", "on", "nopass", "~*", "&*", "+@all", "-command")
	env := newWorld(t, node.Addr)
	a, b := env.dial(), env.dial()
	for n := range 50 {
		b.want(integer(n+1), "INCR", "n")
	}
	if n := env.counters().UpstreamsOpened; n > 10 {
		t.Errorf("%d connections were made", n)
	}
	a.want(ok, "CLIENT", "SETNAME", "a")
	b.cmd("BLPOP", "q", "0")
	env.blocked(node, 1)
	env.p.forEachSession(func(_ *loop, s *session) {
		if s.mayBeBlocked() && s.sharedState() != nil {
			t.Error("BLPOP waits on a shared connection")
		}
	})
	a.want(integer(1), "LPUSH", "q", "x")
	b.expect(array(bulk("q"), bulk("x")))
}
