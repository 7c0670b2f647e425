package proxy

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
)

// pinCounts returns the non-zero pin counters by reason.
func (env *testEnv) pinCounts() map[string]uint64 {
	pins := env.counters().Pins
	maps.DeleteFunc(pins, func(_ string, n uint64) bool { return n == 0 })
	return pins
}

// numPinned returns how many sessions have, or wait for, an exclusive upstream.
func (env *testEnv) numPinned() (n int) {
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				if slot.session != nil && slot.session.pin.reason != command.PinNone {
					n++
				}
			}
		})
	}
	return n
}

// TestPinnedGauge checks the number of currently pinned sessions by reason.
func TestPinnedGauge(t *testing.T) {
	skipUnlessShared(t)
	env := newTestEnv(t, startRedis(t).Addr)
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
		c.send(encodeCommand(cmd))
		c.read()
		clients = append(clients, c)
	}
	awaitPinned(map[string]int{"client": 2, "transaction": 1, "watch": 1})
	if reason, n := env.counters().PermanentPins(); reason != "client" || n != 2 {
		t.Errorf("%d permanent pins with reason %q, want 2 with reason client", n, reason)
	}
	clients[0].doExpect(ok, "CLIENT", "NO-EVICT", "off")
	clients[2].doExpect(ok, "DISCARD")
	clients[3].close()
	awaitPinned(map[string]int{"client": 1})
}

// pinCase is a sequence of requests and the pin that it should cause.
type pinCase struct {
	requests    string // each request has one reply
	replies     int
	reason      string // expected pin reason, or "" for no pin
	staysPinned bool   // the session does not return to a shared upstream
}

// pinCases covers every command that pins a session, and some that do not.
var pinCases = map[string]pinCase{
	"data":                      {encodePipeline("SET k v", "GET k", "INCR n", "DEL k", "KEYS x", "SCAN 0", "SORT l"), 7, "", false},
	"scripts":                   {string(command.Encode("EVAL", "return 1", "0")) + string(command.Encode("SCRIPT", "LOAD", "return 2")) + encodePipeline("SCRIPT EXISTS x"), 3, "", false},
	"messages":                  {encodePipeline("PUBLISH ch x", "PUBSUB CHANNELS", "SPUBLISH ch x"), 3, "", false},
	"names":                     {encodePipeline("CLIENT SETNAME me", "CLIENT GETNAME", "client setname you"), 3, "", false},
	"non-blocking XREAD":        {encodePipeline("XADD s 1-1 f v", "XREAD COUNT 1 STREAMS s 0"), 2, "", false},
	"errors":                    {encodePipeline("GET", "SET k v NONSENSE", "LPUSH k x", "EVALSHA x 0"), 4, "", false},
	"PING, ECHO, TIME, COMMAND": {encodePipeline("PING", "ECHO x", "TIME", "COMMAND COUNT", "COMMAND INFO get"), 5, "", false},
	"HELLO":                     {encodePipeline("HELLO 3", "GET k"), 2, "", false},
	"HELLO with a name":         {encodePipeline("HELLO 3 SETNAME me", "GET k"), 2, "", false},
	"a login":                   {encodePipeline("AUTH default x", "GET k"), 2, "login", false},
	"a refused login":           {encodePipeline("AUTH nobody x", "GET k"), 2, "login", false},
	"a database":                {encodePipeline("SELECT 5", "GET k"), 2, "", false},
	"an invalid database":       {encodePipeline("SELECT 99", "SELECT x", "GET k"), 3, "login", false},
	"RESET":                     {encodePipeline("RESET", "GET k"), 2, "login", false},
	"a transaction":             {encodePipeline("MULTI", "SET k v", "EXEC", "GET k"), 4, "", false},
	"a transaction with a scan": {encodePipeline("MULTI", "SCAN 0", "EXEC", "GET k"), 4, "transaction", false},
	"a discarded transaction":   {encodePipeline("MULTI", "SET k v", "DISCARD", "GET k"), 4, "transaction", false},
	"an aborted transaction":    {encodePipeline("MULTI", "SET k", "EXEC", "GET k"), 4, "", false},
	"EXEC alone":                {encodePipeline("EXEC", "DISCARD", "GET k"), 3, "transaction", false},
	"an open transaction":       {encodePipeline("MULTI", "SET k v"), 2, "transaction", true},
	"WATCH and UNWATCH":         {encodePipeline("WATCH k", "GET k", "UNWATCH", "GET k"), 4, "watch", false},
	"WATCH and EXEC":            {encodePipeline("WATCH k", "MULTI", "GET k", "EXEC", "GET k"), 5, "watch", false},
	"WATCH still active":        {encodePipeline("WATCH k", "GET k"), 2, "watch", true},
	"BLPOP":                     {encodePipeline("BLPOP nothing 0.01", "GET k"), 2, "blocking", false},
	"BLMOVE":                    {encodePipeline("BLMOVE nothing there LEFT RIGHT 0.01", "GET k"), 2, "blocking", false},
	"XREAD BLOCK":               {encodePipeline("XREAD BLOCK 5 STREAMS s $", "GET k"), 2, "blocking", false},
	"FLUSHALL":                  {encodePipeline("FLUSHALL", "flushdb", "GET k"), 3, "blocking", false},
	"WAIT":                      {encodePipeline("SET k v", "WAIT 0 10", "GET k"), 3, "blocking", true},
	"a subscription":            {encodePipeline("SUBSCRIBE ch"), 1, "subscribe", true},
	"a subscription that ends":  {encodePipeline("SUBSCRIBE ch", "UNSUBSCRIBE ch", "GET k"), 3, "subscribe", false},
	"a pattern that ends":       {encodePipeline("PSUBSCRIBE c*", "PUNSUBSCRIBE c*", "GET k"), 3, "subscribe", false},
	"a shard channel that ends": {encodePipeline("SSUBSCRIBE ch", "SUNSUBSCRIBE ch", "GET k"), 3, "subscribe", false},
	"CLIENT ID":                 {encodePipeline("CLIENT ID", "GET k"), 2, "", false},
	"CLIENT INFO":               {encodePipeline("CLIENT INFO", "GET k"), 2, "client", false},
	"CLIENT LIST":               {encodePipeline("CLIENT LIST", "GET k"), 2, "client", false},
	"CLIENT on other clients":   {encodePipeline("CLIENT KILL ID 999", "CLIENT UNBLOCK 999", "CLIENT PAUSE 0", "CLIENT UNPAUSE", "GET k"), 5, "client", false},
	"read-only CLIENT":          {encodePipeline("CLIENT TRACKINGINFO", "CLIENT GETREDIR", "CLIENT HELP", "GET k"), 4, "client", false},
	"CLIENT that is refused":    {encodePipeline("CLIENT", "CLIENT NONSENSE", "CLIENT TRACKING maybe", "CLIENT CACHING yes", "GET k"), 5, "client", false},
	"CLIENT setting undone":     {encodePipeline("CLIENT NO-EVICT on", "CLIENT NO-EVICT off", "CLIENT REPLY ON", "GET k"), 4, "client", false},
	"refused in a transaction":  {encodePipeline("MULTI", "NOSUCHCOMMAND", "CLIENT NONSENSE", "EXEC", "GET k"), 5, "transaction", false},
	"DEBUG that is refused":     {encodePipeline("DEBUG NONSENSE", "SCRIPT DEBUG maybe", "GET k"), 3, "admin", false},
	"DEBUG in a transaction":    {encodePipeline("MULTI", "DEBUG SLEEP 0", "EXEC", "GET k"), 4, "admin", true},
	"an unknown subcommand":     {encodePipeline("OBJECT NONSENSE k", "GET k"), 2, "unknown_command", false},
	"a large unknown command":   {string(command.Encode("NOSUCHCOMMAND", strings.Repeat("x", 300<<10))) + encodePipeline("GET k"), 2, "large", false},
	"CLIENT NO-EVICT":           {encodePipeline("CLIENT NO-EVICT on", "GET k"), 2, "client", true},
	"CLIENT TRACKING":           {encodePipeline("HELLO 3", "CLIENT TRACKING on", "GET k"), 3, "client", true},
	"CLIENT TRACKING and RESET": {encodePipeline("HELLO 3", "CLIENT TRACKING on", "RESET", "GET k"), 4, "client", false},
	"CLIENT NO-EVICT and RESET": {encodePipeline("CLIENT NO-EVICT on", "RESET", "GET k"), 3, "client", false},
	"MONITOR and RESET":         {encodePipeline("MONITOR", "RESET", "GET k"), 3, "client", false},
	"READONLY":                  {encodePipeline("READONLY", "READWRITE", "GET k"), 3, "client", false},
	"CONFIG":                    {encodePipeline("CONFIG GET port", "GET k"), 2, "admin", false},
	"DEBUG":                     {encodePipeline("DEBUG SLEEP 0", "GET k"), 2, "admin", true},
	"SCRIPT KILL":               {encodePipeline("SCRIPT KILL", "GET k"), 2, "", false},
	"FUNCTION LIST":             {encodePipeline("FUNCTION LIST", "GET k"), 2, "", false},
	"an unknown command":        {encodePipeline("NOSUCHCOMMAND", "GET k"), 2, "unknown_command", false},
	"an inline command":         {"PING\r\n" + encodePipeline("GET k"), 2, "inline", false},
	"inline, then empty line":   {"GET k\r\n\r\n" + encodePipeline("GET k"), 2, "inline", false},
	"a large command":           {string(command.Encode("SET", "big", strings.Repeat("x", 300<<10))) + encodePipeline("GET k"), 2, "large", false},
	"ASKING":                    {encodePipeline("ASKING", "GET k"), 2, "unknown_command", false},
	"a name in mixed case":      {encodePipeline("client Setname x", "CLIENT getname"), 2, "", false},
}

// TestPinReasons checks that each pin is counted under its reason, and that the session returns to
// a shared upstream when the reason no longer applies.
func TestPinReasons(t *testing.T) {
	suite.Slow(t)
	skipUnlessShared(t)
	node := startRedis(t, "--enable-debug-command", "yes")
	for name, tc := range pinCases {
		t.Run(name, func(t *testing.T) {
			env := newTestEnv(t, node.Addr)
			env.doOnNode(node, "FLUSHALL")
			env.dial().doExpect(pong, "PING") // opens a shared upstream and loads the command table
			c := env.dial()
			c.send(tc.requests)
			for range tc.replies {
				c.read()
			}
			got := env.pinCounts()
			for reason, n := range got {
				if tc.reason == "client" && reason == "login" {
					continue // caused by HELLO or RESET in the same case
				}
				if (tc.reason == "watch" || tc.reason == "admin") && reason == "transaction" {
					continue
				}
				if reason != tc.reason || n > 2 {
					t.Errorf("pins = %v, want one with reason %q", got, tc.reason)
				}
			}
			if got[tc.reason] == 0 && tc.reason != "" {
				t.Errorf("pins = %v, want one with reason %q", got, tc.reason)
			}
			if pinned := env.numPinned(); pinned != map[bool]int{true: 1}[tc.staysPinned] {
				t.Errorf("unexpected number of pinned sessions: %d", pinned)
			}
			if st := env.proxy.Stats(); st.Shared < 1 || st.Upstreams > 4 {
				t.Errorf("%d upstreams, %d of them shared; want at most 4 and at least 1", st.Upstreams, st.Shared)
			}
		})
	}
}

// TestClientLibrariesAreNotPinned checks that the commands client libraries send on connect do not
// pin the session, whether or not the server supports them all.
func TestClientLibrariesAreNotPinned(t *testing.T) {
	skipUnlessShared(t)
	for _, setup := range []string{
		encodePipeline("HELLO 3", "CLIENT SETNAME app", "CLIENT SETINFO lib-name go-redis", "CLIENT SETINFO lib-ver 9.7.0", "SELECT 2"),
		encodePipeline("CLIENT SETINFO LIB-NAME redis-py", "CLIENT SETINFO LIB-VER 5.0.1", "SELECT 1", "PING"),
		encodePipeline("HELLO 2", "CLIENT SETNAME x", "COMMAND DOCS", "PING"),
	} {
		env := newTestEnv(t, startRedis(t).Addr)
		for range 10 {
			c := env.dial()
			c.send(setup + encodeCommand("ECHO end"))
			for c.read() != bulk("end") {
			}
		}
		if pinned := env.numPinned(); pinned != 0 {
			t.Errorf("%q: %d of 10 clients are pinned, want 0; pins = %v", setup, pinned, env.pinCounts())
		}
		if st := env.proxy.Stats(); st.Shared > 3 {
			t.Errorf("%q: %d shared upstreams for identical clients, want at most 3", setup, st.Shared)
		}
	}
}

// numSpares returns the number of idle upstreams in the first loop.
func (env *testEnv) numSpares() (n int) {
	env.t.Helper()
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { n = len(l.backends[0].spares) })
	return n
}

// TestSpareIsReused checks that pinning needs no dial while a spare exists, and that a spare is
// closed after its idle timeout.
func TestSpareIsReused(t *testing.T) {
	skipUnlessShared(t)
	env := newTestEnv(t, startRedis(t).Addr)
	bystander, c := env.dial(), env.dial()
	bystander.doExpect(pong, "PING")
	for range 50 {
		c.doExpect(ok, "MULTI")
		c.send(encodePipeline("INCR n", "EXEC"))
		c.expect(queued)
		c.read()
	}
	if st := env.counters(); st.UpstreamsOpened != 2 || st.Pins["transaction"] != 50 || env.numSpares() != 1 {
		t.Errorf("%d upstreams opened for pins %v, %d spares; want 2 upstreams and 1 spare", st.UpstreamsOpened, st.Pins, env.numSpares())
	}
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		for _, u := range l.backends[0].spares {
			u.idleSince = l.now.Add(-2 * spareIdleTimeout)
		}
		l.nextTickAt = l.now
	})
	eventually(t, "the spare to be closed", func() bool { return env.proxy.Stats().Upstreams == 1 })
	c.send(encodePipeline("MULTI", "INCR n", "EXEC"))
	c.expect(ok, queued, array(integer(51)))
}

// TestHelloReusesSpares checks that HELLO 3 needs no dial when earlier clients have left RESP3
// spares.
func TestHelloReusesSpares(t *testing.T) {
	skipUnlessShared(t)
	env := newTestEnv(t, startRedis(t).Addr)
	sendHello := func(c *client, name string) {
		t.Helper()
		c.doExpectPrefix("%7\r\n", "HELLO", "3", "SETNAME", name)
		c.doExpect("_\r\n", "GET", "nothing")
		c.doExpect(bulk(name), "CLIENT", "GETNAME")
	}
	env.dial().doExpect("$-1\r\n", "GET", "nothing")
	sendHello(env.dial(), "first")
	sendHello(env.dial(), "second")
	opened := env.counters().UpstreamsOpened
	for i := range 20 {
		c := env.dial()
		if i%2 == 0 {
			c.doExpect("$-1\r\n", "GET", "nothing")
		}
		sendHello(c, fmt.Sprint("client-", i))
	}
	if got := env.counters().UpstreamsOpened; got != opened {
		t.Errorf("%d more upstreams were opened, want 0", got-opened)
	}
	// A refused HELLO leaves the client's protocol unchanged, whatever the protocol of the spare.
	c := env.dial()
	c.send(encodePipeline("HELLO 3 AUTH nobody wrong", "GET nothing", "HELLO 3 SETNAME", "GET nothing"))
	c.expectPrefix("-WRONGPASS ")
	c.expect("$-1\r\n")
	c.expectPrefix("-ERR ")
	c.expect("$-1\r\n")
	c.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
}

// TestSpareClosedByServerIsDiscarded checks that a closed spare goes to no session and does not put
// the master in doubt.
func TestSpareClosedByServerIsDiscarded(t *testing.T) {
	skipUnlessShared(t)
	env, _, _ := newTwoNodeEnv(t)
	bystander, c := env.dial(), env.dial()
	bystander.doExpect(ok, "SET", "k", "v")
	c.doExpect(ok, "MULTI")
	c.doExpect(ok, "DISCARD")
	eventually(t, "a spare", func() bool { return env.numSpares() == 1 })
	before := env.tracker.View()
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { sys.ShutdownWrite(l.backends[0].spares[0].fd) })
	eventually(t, "the spare to be discarded", func() bool { return env.numSpares() == 0 })
	if v := env.tracker.View(); v != before {
		t.Errorf("a closed spare changed the View to %+v", v)
	}
	c.doExpect(ok, "MULTI")
	c.doExpect(ok, "DISCARD")
}

// TestFormerlySharedSpareClosedByServerAffectsNoClient checks that a spare is not attributed to the
// last session that used it.
func TestFormerlySharedSpareClosedByServerAffectsNoClient(t *testing.T) {
	skipUnlessShared(t)
	env := newTestEnv(t, startRedis(t).Addr)
	c, bystander := env.dial(), env.dial()
	bystander.doExpect(pong, "PING")
	c.doExpect(ok, "SELECT", "3")
	c.doExpect("-ERR wrong number of arguments for 'get' command\r\n", "GET")
	c.doExpect(ok, "SELECT", "0") // the shared upstream of database 3 is now unused
	eventually(t, "a spare", func() bool { return env.proxy.Stats().Shared == 1 && env.numSpares() > 0 })
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		for _, u := range l.backends[0].spares {
			sys.ShutdownWrite(u.fd)
		}
	})
	eventually(t, "the spares to be discarded", func() bool { return env.numSpares() == 0 })
	c.doExpect(ok, "SELECT", "3")
	c.doExpect(integer(1), "RPUSH", "queue", "x")
	if st := env.counters(); st.Resent != 0 || st.UpstreamsLost != 0 {
		t.Errorf("counters = %+v, want no resent commands or lost upstreams", st)
	}
}

// TestSpareTakesClientName checks that a spare has the client name of its current session, not that
// of an earlier one.
func TestSpareTakesClientName(t *testing.T) {
	skipUnlessShared(t)
	env := newTestEnv(t, startRedis(t).Addr)
	named, nameless, other := env.dial(), env.dial(), env.dial()
	named.doExpect(ok, "CLIENT", "SETNAME", "me")
	other.doExpect(ok, "CLIENT", "SETNAME", "other")
	checkName := func(c *client, want string) {
		t.Helper()
		c.send(encodePipeline("WATCH k", "CLIENT INFO", "UNWATCH"))
		c.expect(ok)
		if got := c.read(); !strings.Contains(got, " name="+want+" ") {
			t.Errorf("CLIENT INFO = %q, want name %q", got, want)
		}
		c.expect(ok)
	}
	for range 3 {
		checkName(named, "me")
		checkName(nameless, "")
		checkName(other, "other")
	}
	if st := env.counters(); st.UpstreamsOpened > 3 {
		t.Errorf("%d upstreams opened, want at most 3", st.UpstreamsOpened)
	}
}

// TestSparesAreBounded checks that at most maxSpares upstreams are retained when many sessions are
// unpinned at once.
func TestSparesAreBounded(t *testing.T) {
	skipUnlessShared(t)
	if testing.Short() {
		t.Skip("opens many connections")
	}
	env := newTestEnv(t, startRedis(t).Addr)
	var clients []*client
	for i := range maxSpares + 20 {
		c := env.dial()
		c.doExpect(ok, "WATCH", fmt.Sprint("k", i))
		clients = append(clients, c)
	}
	for _, c := range clients {
		c.doExpect(ok, "UNWATCH")
	}
	if st := env.proxy.Stats(); st.Upstreams > maxSpares+1 {
		t.Errorf("%d upstreams remain, want at most maxSpares+1", st.Upstreams)
	}
}

// TestDedicatedModeCountsNoPins checks that sessions on a dedicated listener, which share nothing,
// are never counted as pinned.
func TestDedicatedModeCountsNoPins(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	c := env.dial()
	c.send(encodePipeline("MULTI", "INCR n", "EXEC", "WATCH k", "BLPOP nothing 0.01", "HELLO 2"))
	for range 6 {
		c.read()
	}
	if pins := env.pinCounts(); len(pins) > 0 {
		t.Errorf("pins = %v, want none", pins)
	}
	if st := env.proxy.Stats(); st.Shared != 0 || st.Upstreams != 1 {
		t.Errorf("%d upstreams, %d shared; want 1, 0", st.Upstreams, st.Shared)
	}
}

// TestSessionsArePinnedWithoutCommandTable checks that commands count as unknown if the server
// refuses COMMAND.
func TestSessionsArePinnedWithoutCommandTable(t *testing.T) {
	skipUnlessShared(t)
	a := redistest.NewScriptedNode(t)
	a.Handle("COMMAND", redistest.Error("NOPERM this user has no permissions to run the 'command' command"))
	env := newTestEnv(t, a.Addr())
	env.scriptedNodes = append(env.scriptedNodes, a)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "v")
	c.doExpect(bulk("v"), "GET", "k")
	if pins := env.pinCounts(); pins["unknown_command"] == 0 {
		t.Errorf("pins = %v, want some with reason unknown_command", pins)
	}
}

// TestExpiredPinLeavesUpstreamAsSpare covers a command that expires while its exclusive upstream is
// being dialed. The upstream becomes a spare once it is ready.
func TestExpiredPinLeavesUpstreamAsSpare(t *testing.T) {
	skipIfShort(t)
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(100e6) })
	bystander, neighbour, c := env.dial(), env.dial(), env.dial()
	bystander.doExpect(ok, "SET", "k", "v")
	neighbour.doExpect(ok, "SELECT", "3")
	neighbour.doExpect("$-1\r\n", "GET", "nothing")
	c.doExpect(ok, "SELECT", "3") // replayed on each new upstream
	closeSpares := func() {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.pruneSpares(l.backends[0], true) })
	}
	closeSpares()
	gate := env.gateCommand(a, "SELECT", redistest.OK)
	c.doExpectPrefix("-MASTERDOWN ", "FLUSHDB")
	gate.open()
	eventually(t, "a spare", func() bool { return env.numSpares() == 1 })
	if n := env.numPinned(); n != 0 {
		t.Errorf("%d sessions are pinned, want 0", n)
	}
	opened := env.counters().UpstreamsOpened
	c.doExpect(ok, "MULTI")
	c.doExpect(ok, "DISCARD")
	if got := env.counters().UpstreamsOpened; got != opened {
		t.Errorf("%d upstreams were opened instead of using the spare", got-opened)
	}

	closeSpares()
	a.Handle("SELECT", redistest.Error("LOADING Redis is loading the dataset in memory"))
	c.doExpectPrefix("-MASTERDOWN ", "FLUSHDB")
	eventually(t, "no session to be pinned", func() bool { return env.numPinned() == 0 })
	a.Handle("SELECT", redistest.OK)
	env.waitUntilServing(a.Addr())
	c.doExpect(bulk("v"), "GET", "k")
	if n := env.numSpares(); n != 0 {
		t.Errorf("%d unneeded spares were opened", n)
	}
}

// TestFailoverClosesClientWithUnknownState checks that a client that selected a database with a
// renamed command cannot write to another database after a failover.
func TestFailoverClosesClientWithUnknownState(t *testing.T) {
	one, two := startRedis(t, "--rename-command", "SELECT", "PICK"), startRedis(t, "--rename-command", "SELECT", "PICK")
	env := newTestEnv(t, one.Addr)
	c, d := env.dial(), env.dial()
	c.doExpect(ok, "PICK", "1")
	c.doExpect(ok, "SET", "k", "v")
	d.doExpectPrefix("-ERR unknown command", "SELECT", "1")
	env.switchMaster(two.Addr)
	c.expectClosed()
	d.doExpect("$-1\r\n", "GET", "k")
}

// TestModuleCommandClientSurvivesFailover covers a command that looks like that of a module loaded
// after holdfast fetched the command table.
func TestModuleCommandClientSurvivesFailover(t *testing.T) {
	one, two := startRedis(t, "--rename-command", "GET", "json.get"), startRedis(t, "--rename-command", "GET", "json.get")
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.doExpect("$-1\r\n", "JSON.GET", "k")
	env.switchMaster(two.Addr)
	c.doExpect("$-1\r\n", "JSON.GET", "k")
}

// TestUserWithoutCommandTableUsesExclusiveUpstreams covers a user who may not run COMMAND. Its commands use
// exclusive upstreams, but do not each open a new one.
func TestUserWithoutCommandTableUsesExclusiveUpstreams(t *testing.T) {
	skipUnlessShared(t)
	node := startRedis(t, "--user", "default", "on", "nopass", "~*", "&*", "+@all", "-command")
	env := newTestEnv(t, node.Addr)
	a, b := env.dial(), env.dial()
	for n := range 50 {
		b.doExpect(integer(n+1), "INCR", "n")
	}
	if n := env.counters().UpstreamsOpened; n > 10 {
		t.Errorf("%d upstreams were opened, want at most 10", n)
	}
	a.doExpect(ok, "CLIENT", "SETNAME", "a")
	b.sendCommand("BLPOP", "q", "0")
	env.waitForBlockedClients(node, 1)
	env.proxy.forEachSession(func(_ *loop, s *session) {
		if s.mayBeBlocked() && s.sharedState() != nil {
			t.Error("BLPOP blocks on a shared upstream")
		}
	})
	a.doExpect(integer(1), "LPUSH", "q", "x")
	b.expect(array(bulk("q"), bulk("x")))
}

// A pinned session that has lost its upstream must request one for a command that is streamed.
func TestLargeCommandOfPinnedSessionAfterFailover(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.doExpect(ok, "WATCH", "k")
	env.switchMaster(two.Addr)
	env.waitForViewApplied()
	c.doExpect(ok, "SET", "k", strings.Repeat("x", 1<<20))
}

// TestDeferredLargeCommandKeepsItsPin checks that a large command that waits for the reply to its
// upstream's label keeps that upstream. Otherwise it would take and label a spare forever.
func TestDeferredLargeCommandKeepsItsPin(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Shared })
	c := env.dial()
	c.doExpect("+OK\r\n", "CLIENT", "SETNAME", "app")
	c.doExpect(":1\r\n", "RPUSH", "list", "a")
	c.doExpect(array(bulk("list"), bulk("a")), "BLPOP", "list", strings.Repeat("k", 4*maxBufferedCommand), "0")
}
