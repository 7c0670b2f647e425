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

// pinCounts returns the non-zero pin counters by reason.
func (env *world) pins() map[string]uint64 {
	pins := env.counters().Pins
	maps.DeleteFunc(pins, func(_ string, n uint64) bool { return n == 0 })
	return pins
}

// numPinned returns how many sessions have, or wait for, an exclusive upstream.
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

// TestPinnedGauge checks the number of currently pinned sessions by reason.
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
		t.Errorf("%d permanent pins with reason %q, want 2 with reason client", n, reason)
	}
	clients[0].want(ok, "CLIENT", "NO-EVICT", "off")
	clients[2].want(ok, "DISCARD")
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
	"data":                      {lines("SET k v", "GET k", "INCR n", "DEL k", "KEYS x", "SCAN 0", "SORT l"), 7, "", false},
	"scripts":                   {string(command.Encode("EVAL", "return 1", "0")) + string(command.Encode("SCRIPT", "LOAD", "return 2")) + lines("SCRIPT EXISTS x"), 3, "", false},
	"messages":                  {lines("PUBLISH ch x", "PUBSUB CHANNELS", "SPUBLISH ch x"), 3, "", false},
	"names":                     {lines("CLIENT SETNAME me", "CLIENT GETNAME", "client setname you"), 3, "", false},
	"non-blocking XREAD":        {lines("XADD s 1-1 f v", "XREAD COUNT 1 STREAMS s 0"), 2, "", false},
	"errors":                    {lines("GET", "SET k v NONSENSE", "LPUSH k x", "EVALSHA x 0"), 4, "", false},
	"PING, ECHO, TIME, COMMAND": {lines("PING", "ECHO x", "TIME", "COMMAND COUNT", "COMMAND INFO get"), 5, "", false},
	"HELLO":                     {lines("HELLO 3", "GET k"), 2, "", false},
	"HELLO with a name":         {lines("HELLO 3 SETNAME me", "GET k"), 2, "", false},
	"a login":                   {lines("AUTH default x", "GET k"), 2, "login", false},
	"a refused login":           {lines("AUTH nobody x", "GET k"), 2, "login", false},
	"a database":                {lines("SELECT 5", "GET k"), 2, "", false},
	"an invalid database":       {lines("SELECT 99", "SELECT x", "GET k"), 3, "login", false},
	"RESET":                     {lines("RESET", "GET k"), 2, "login", false},
	"a transaction":             {lines("MULTI", "SET k v", "EXEC", "GET k"), 4, "transaction", false},
	"a discarded transaction":   {lines("MULTI", "SET k v", "DISCARD", "GET k"), 4, "transaction", false},
	"an aborted transaction":    {lines("MULTI", "SET k", "EXEC", "GET k"), 4, "transaction", false},
	"EXEC alone":                {lines("EXEC", "DISCARD", "GET k"), 3, "transaction", false},
	"an open transaction":       {lines("MULTI", "SET k v"), 2, "transaction", true},
	"WATCH and UNWATCH":         {lines("WATCH k", "GET k", "UNWATCH", "GET k"), 4, "watch", false},
	"WATCH and EXEC":            {lines("WATCH k", "MULTI", "GET k", "EXEC", "GET k"), 5, "watch", false},
	"WATCH still active":        {lines("WATCH k", "GET k"), 2, "watch", true},
	"BLPOP":                     {lines("BLPOP nothing 0.01", "GET k"), 2, "blocking", false},
	"BLMOVE":                    {lines("BLMOVE nothing there LEFT RIGHT 0.01", "GET k"), 2, "blocking", false},
	"XREAD BLOCK":               {lines("XREAD BLOCK 5 STREAMS s $", "GET k"), 2, "blocking", false},
	"FLUSHALL":                  {lines("FLUSHALL", "flushdb", "GET k"), 3, "blocking", false},
	"WAIT":                      {lines("SET k v", "WAIT 0 10", "GET k"), 3, "blocking", true},
	"a subscription":            {lines("SUBSCRIBE ch"), 1, "subscribe", true},
	"a subscription that ends":  {lines("SUBSCRIBE ch", "UNSUBSCRIBE ch", "GET k"), 3, "subscribe", false},
	"a pattern that ends":       {lines("PSUBSCRIBE c*", "PUNSUBSCRIBE c*", "GET k"), 3, "subscribe", false},
	"a shard channel that ends": {lines("SSUBSCRIBE ch", "SUNSUBSCRIBE ch", "GET k"), 3, "subscribe", false},
	"CLIENT ID":                 {lines("CLIENT ID", "GET k"), 2, "", false},
	"CLIENT INFO":               {lines("CLIENT INFO", "GET k"), 2, "client", false},
	"CLIENT LIST":               {lines("CLIENT LIST", "GET k"), 2, "client", false},
	"CLIENT on other clients":   {lines("CLIENT KILL ID 999", "CLIENT UNBLOCK 999", "CLIENT PAUSE 0", "CLIENT UNPAUSE", "GET k"), 5, "client", false},
	"read-only CLIENT":          {lines("CLIENT TRACKINGINFO", "CLIENT GETREDIR", "CLIENT HELP", "GET k"), 4, "client", false},
	"CLIENT that is refused":    {lines("CLIENT", "CLIENT NONSENSE", "CLIENT TRACKING maybe", "CLIENT CACHING yes", "GET k"), 5, "client", false},
	"CLIENT setting undone":     {lines("CLIENT NO-EVICT on", "CLIENT NO-EVICT off", "CLIENT REPLY ON", "GET k"), 4, "client", false},
	"refused in a transaction":  {lines("MULTI", "NOSUCHCOMMAND", "CLIENT NONSENSE", "EXEC", "GET k"), 5, "transaction", false},
	"DEBUG that is refused":     {lines("DEBUG NONSENSE", "SCRIPT DEBUG maybe", "GET k"), 3, "admin", false},
	"DEBUG in a transaction":    {lines("MULTI", "DEBUG SLEEP 0", "EXEC", "GET k"), 4, "admin", true},
	"an unknown subcommand":     {lines("OBJECT NONSENSE k", "GET k"), 2, "unknown_command", false},
	"a large unknown command":   {string(command.Encode("NOSUCHCOMMAND", strings.Repeat("x", 300<<10))) + lines("GET k"), 2, "large", false},
	"CLIENT NO-EVICT":           {lines("CLIENT NO-EVICT on", "GET k"), 2, "client", true},
	"CLIENT TRACKING":           {lines("HELLO 3", "CLIENT TRACKING on", "GET k"), 3, "client", true},
	"CLIENT TRACKING and RESET": {lines("HELLO 3", "CLIENT TRACKING on", "RESET", "GET k"), 4, "client", false},
	"CLIENT NO-EVICT and RESET": {lines("CLIENT NO-EVICT on", "RESET", "GET k"), 3, "client", false},
	"MONITOR and RESET":         {lines("MONITOR", "RESET", "GET k"), 3, "client", false},
	"READONLY":                  {lines("READONLY", "READWRITE", "GET k"), 3, "client", false},
	"CONFIG":                    {lines("CONFIG GET port", "GET k"), 2, "admin", false},
	"DEBUG":                     {lines("DEBUG SLEEP 0", "GET k"), 2, "admin", true},
	"SCRIPT KILL":               {lines("SCRIPT KILL", "GET k"), 2, "", false},
	"FUNCTION LIST":             {lines("FUNCTION LIST", "GET k"), 2, "", false},
	"an unknown command":        {lines("NOSUCHCOMMAND", "GET k"), 2, "unknown_command", false},
	"an inline command":         {"PING\r\n" + lines("GET k"), 2, "inline", false},
	"inline, then empty line":   {"GET k\r\n\r\n" + lines("GET k"), 2, "inline", false},
	"a large command":           {string(command.Encode("SET", "big", strings.Repeat("x", 300<<10))) + lines("GET k"), 2, "large", false},
	"ASKING":                    {lines("ASKING", "GET k"), 2, "unknown_command", false},
	"a name in mixed case":      {lines("client Setname x", "CLIENT getname"), 2, "", false},
}

// TestPinReasons checks that each pin is counted under its reason, and that the session returns to
// a shared upstream when the reason no longer applies.
func TestPinReasons(t *testing.T) {
	onlyShared(t)
	node := realRedis(t, "--enable-debug-command", "yes")
	for name, tc := range pinCases {
		t.Run(name, func(t *testing.T) {
			env := newWorld(t, node.Addr)
			env.do(node, "FLUSHALL")
			env.dial().want(pong, "PING") // opens a shared upstream and loads the command table
			c := env.dial()
			c.send(tc.requests)
			for range tc.replies {
				c.read()
			}
			got := env.pins()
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
			if pinned := env.own(); pinned != map[bool]int{true: 1}[tc.staysPinned] {
				t.Errorf("unexpected number of pinned sessions: %d", pinned)
			}
			if st := env.p.Stats(); st.Shared < 1 || st.Upstreams > 4 {
				t.Errorf("%d upstreams, %d of them shared; want at most 4 and at least 1", st.Upstreams, st.Shared)
			}
		})
	}
}

// TestClientLibrariesAreNotPinned checks that the commands client libraries send on connect do not
// pin the session, whether or not the server supports them all.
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
			t.Errorf("%q: %d of 10 clients are pinned, want 0; pins = %v", setup, pinned, env.pins())
		}
		if st := env.p.Stats(); st.Shared > 3 {
			t.Errorf("%q: %d shared upstreams for identical clients, want at most 3", setup, st.Shared)
		}
	}
}

// numSpares returns the number of idle upstreams in the first loop.
func (env *world) spares() (n int) {
	env.t.Helper()
	env.onLoop(env.p.loops[0], func(l *loop) { n = len(l.backends[0].spares.upstreams) })
	return n
}

// TestSpareIsReused checks that pinning needs no dial while a spare exists, and that a spare is
// closed after its idle timeout.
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
		t.Errorf("%d upstreams opened for pins %v, %d spares; want 2 upstreams and 1 spare", st.UpstreamsOpened, st.Pins, env.spares())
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

// TestHelloReusesSpares checks that HELLO 3 needs no dial when earlier clients have left RESP3
// spares.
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
		t.Errorf("%d more upstreams were opened, want 0", got-opened)
	}
	// A refused HELLO leaves the client's protocol unchanged, whatever the protocol of the spare.
	c := env.dial()
	c.send(lines("HELLO 3 AUTH nobody wrong", "GET nothing", "HELLO 3 SETNAME", "GET nothing"))
	c.expectPrefix("-WRONGPASS ")
	c.expect("$-1\r\n")
	c.expectPrefix("-ERR ")
	c.expect("$-1\r\n")
	c.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
}

// TestSpareClosedByServerIsDiscarded checks that a closed spare goes to no session and does not put
// the master in doubt.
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
	eventually(t, "the spare to be discarded", func() bool { return env.spares() == 0 })
	if v := env.tracker.View(); v != before {
		t.Errorf("a closed spare changed the View to %+v", v)
	}
	c.want(ok, "MULTI")
	c.want(ok, "DISCARD")
}

// TestFormerlySharedSpareClosedByServerAffectsNoClient checks that a spare is not attributed to the
// last session that used it.
func TestFormerlySharedSpareClosedByServerAffectsNoClient(t *testing.T) {
	onlyShared(t)
	env := newWorld(t, realRedis(t).Addr)
	c, bystander := env.dial(), env.dial()
	bystander.want(pong, "PING")
	c.want(ok, "SELECT", "3")
	c.want("-ERR wrong number of arguments for 'get' command\r\n", "GET")
	c.want(ok, "SELECT", "0") // the shared upstream of database 3 is now unused
	eventually(t, "a spare", func() bool { return env.p.Stats().Shared == 1 && env.spares() > 0 })
	env.onLoop(env.p.loops[0], func(l *loop) {
		for _, u := range l.backends[0].spares.upstreams {
			shutdownWrite(u.fd)
		}
	})
	eventually(t, "the spares to be discarded", func() bool { return env.spares() == 0 })
	c.want(ok, "SELECT", "3")
	c.want(integer(1), "RPUSH", "queue", "x")
	if st := env.counters(); st.Resent != 0 || st.UpstreamsLost != 0 {
		t.Errorf("counters = %+v, want no resent commands or lost upstreams", st)
	}
}

// TestSpareTakesClientName checks that a spare has the client name of its current session, not that
// of an earlier one.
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
	onlyShared(t)
	if testing.Short() {
		t.Skip("opens many connections")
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
		t.Errorf("%d upstreams remain, want at most maxSpares+1", st.Upstreams)
	}
}

// TestDedicatedModeCountsNoPins checks that sessions on a dedicated listener, which share nothing,
// are never counted as pinned.
func TestDedicatedModeCountsNoPins(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	c := env.dial()
	c.send(lines("MULTI", "INCR n", "EXEC", "WATCH k", "BLPOP nothing 0.01", "HELLO 2"))
	for range 6 {
		c.read()
	}
	if pins := env.pins(); len(pins) > 0 {
		t.Errorf("pins = %v, want none", pins)
	}
	if st := env.p.Stats(); st.Shared != 0 || st.Upstreams != 1 {
		t.Errorf("%d upstreams, %d shared; want 1, 0", st.Upstreams, st.Shared)
	}
}

// TestSessionsArePinnedWithoutCommandTable checks that commands count as unknown if the server
// refuses COMMAND.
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
		t.Errorf("pins = %v, want some with reason unknown_command", pins)
	}
}

// TestExpiredPinLeavesUpstreamAsSpare covers a command that expires while its exclusive upstream is
// being dialed. The upstream becomes a spare once it is ready.
func TestExpiredPinLeavesUpstreamAsSpare(t *testing.T) {
	long(t)
	onlyShared(t)
	env, a, _ := twoNodes(t, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(100e6) })
	bystander, neighbour, c := env.dial(), env.dial(), env.dial()
	bystander.want(ok, "SET", "k", "v")
	neighbour.want(ok, "SELECT", "3")
	neighbour.want("$-1\r\n", "GET", "nothing")
	c.want(ok, "SELECT", "3") // replayed on each new upstream
	closeSpares := func() { env.onLoop(env.p.loops[0], func(l *loop) { l.placement.pruneSpares(l.backends[0], true) }) }
	closeSpares()
	gate := env.shut(a, "SELECT", redistest.OK)
	c.wantPrefix("-MASTERDOWN ", "FLUSHDB")
	gate.open()
	eventually(t, "a spare", func() bool { return env.spares() == 1 })
	if n := env.own(); n != 0 {
		t.Errorf("%d sessions are pinned, want 0", n)
	}
	opened := env.counters().UpstreamsOpened
	c.want(ok, "MULTI")
	c.want(ok, "DISCARD")
	if got := env.counters().UpstreamsOpened; got != opened {
		t.Errorf("%d upstreams were opened instead of using the spare", got-opened)
	}

	closeSpares()
	a.Handle("SELECT", redistest.Error("LOADING Redis is loading the dataset in memory"))
	c.wantPrefix("-MASTERDOWN ", "FLUSHDB")
	eventually(t, "no session to be pinned", func() bool { return env.own() == 0 })
	a.Handle("SELECT", redistest.OK)
	env.serving(a.Addr())
	c.want(bulk("v"), "GET", "k")
	if n := env.spares(); n != 0 {
		t.Errorf("%d unneeded spares were opened", n)
	}
}

// TestFailoverClosesClientWithUnknownState checks that a client that selected a database with a
// renamed command cannot write to another database after a failover.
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

// TestModuleCommandClientSurvivesFailover covers a command that looks like that of a module loaded
// after holdfast fetched the command table.
func TestModuleCommandClientSurvivesFailover(t *testing.T) {
	one, two := realRedis(t, "--rename-command", "GET", "json.get"), realRedis(t, "--rename-command", "GET", "json.get")
	env := newWorld(t, one.Addr)
	c := env.dial()
	c.want("$-1\r\n", "JSON.GET", "k")
	env.move(two.Addr)
	c.want("$-1\r\n", "JSON.GET", "k")
}

// TestUnlistedCommandsShareNoConnection covers a user who may not run COMMAND. Its commands use
// exclusive upstreams, but do not each open a new one.
func TestUnlistedCommandsShareNoConnection(t *testing.T) {
	onlyShared(t)
	node := realRedis(t, "--user", "default", "on", "nopass", "~*", "&*", "+@all", "-command")
	env := newWorld(t, node.Addr)
	a, b := env.dial(), env.dial()
	for n := range 50 {
		b.want(integer(n+1), "INCR", "n")
	}
	if n := env.counters().UpstreamsOpened; n > 10 {
		t.Errorf("%d upstreams were opened, want at most 10", n)
	}
	a.want(ok, "CLIENT", "SETNAME", "a")
	b.cmd("BLPOP", "q", "0")
	env.blocked(node, 1)
	env.p.forEachSession(func(_ *loop, s *session) {
		if s.mayBeBlocked() && s.sharedState() != nil {
			t.Error("BLPOP blocks on a shared upstream")
		}
	})
	a.want(integer(1), "LPUSH", "q", "x")
	b.expect(array(bulk("q"), bulk("x")))
}
