package proxy

import (
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/clientload"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
)

// loadSum adds up what TakeLoad returns.
type loadSum struct{ table clientload.Table }

// take collects twice, because a new connection may wait for the second collection. The rates of
// the report are the counts.
func (sum *loadSum) take(env *testEnv) clientload.Report {
	for range 2 {
		sum.table.Merge(env.proxy.TakeLoad(env.ctx))
	}
	return sum.table.Report(time.Second)
}

func (env *testEnv) takeLoad() clientload.Report { return new(loadSum).take(env) }

func (env *testEnv) awaitNoClients() {
	env.t.Helper()
	eventually(env.t, "all clients to close", func() bool { return env.proxy.Stats().Clients == 0 })
}

// expectLoad checks all rows of one grouping.
func expectLoad(t *testing.T, report clientload.Report, by string, want map[string]clientload.Rates) {
	t.Helper()
	got := map[string]clientload.Rates{}
	for _, row := range report.By[by] {
		if tlsEverywhere { // the bytes include those of TLS records
			row.BytesIn, row.BytesOut = want[row.Value].BytesIn, want[row.Value].BytesOut
		}
		got[row.Value] = row.Rates
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("load by %s:\n got %+v\nwant %+v", by, got, want)
	}
}

// exchange sends each command in turn, and adds it and its reply to load.
func (c *client) exchange(load *clientload.Rates, commands ...string) {
	c.t.Helper()
	for _, words := range commands {
		reply := c.do(strings.Fields(words)...)
		load.Commands++
		load.BytesIn += float64(len(encodeCommand(words)))
		load.BytesOut += float64(len(reply))
		if reply[0] == '-' {
			load.Errors++
		}
	}
}

func TestLoadOfClosedClientsCountsUnderTheirName(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
	var sum loadSum
	want := clientload.Rates{Connections: 6}
	for i := range 6 {
		c := env.dial()
		c.exchange(&want, "SELECT 1")
		sum.table.Merge(env.proxy.TakeLoad(env.ctx)) // in the middle of the handshake
		c.exchange(&want, []string{"CLIENT SETNAME report", "HELLO 3 SETNAME report"}[i%2], "CLIENT SETINFO lib-name redis-py", "SET k value", "INCR k")
		if i < 3 {
			c.close()
		} else {
			c.reset()
		}
		env.awaitNoClients()
	}
	report := sum.take(env)
	expectLoad(t, report, "name", map[string]clientload.Rates{"report": want})
	expectLoad(t, report, "host", map[string]clientload.Rates{"127.0.0.1": want})
	expectLoad(t, report, "library", map[string]clientload.Rates{"redis-py": want})
	expectLoad(t, report, "user", map[string]clientload.Rates{"": want})
}

func TestIdleClientsHaveNoMeterAndLoadIsTakenOnce(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	var clients []*client
	want := clientload.Rates{Connections: 2*clientListBatchSize + 10}
	for range int(want.Connections) {
		c := env.dialFrom("127.0.0.9", "")
		c.exchange(&want, "PING")
		clients = append(clients, c)
	}
	expectLoad(t, env.takeLoad(), "host", map[string]clientload.Rates{"127.0.0.9": want})
	expectLoad(t, env.takeLoad(), "host", map[string]clientload.Rates{})
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		if n := len(l.meters.active); n != 0 {
			t.Errorf("idle clients have %d meters", n)
		}
	})

	want = clientload.Rates{}
	clients[7].exchange(&want, "GET k", "NOSUCHCOMMAND")
	expectLoad(t, env.takeLoad(), "host", map[string]clientload.Rates{"127.0.0.9": want})
}

func TestLoadShowsOnlyAcceptedUsers(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	admin := env.dial()
	admin.doExpect("+OK\r\n", "ACL", "SETUSER", "app", "on", ">word", "+@all", "~*")
	admin.close()
	env.awaitNoClients()
	env.takeLoad()

	accepted, failed := clientload.Rates{Connections: 1}, clientload.Rates{Connections: 1}
	env.dial().exchange(&accepted, "AUTH app word", "AUTH word app", "GET k")
	env.dial().exchange(&failed, "AUTH word app", "HELLO 3 AUTH word app")
	expectLoad(t, env.takeLoad(), "user", map[string]clientload.Rates{"app": accepted, "": failed})
}

// A client that has swapped its user and password must not find the password in a list.
func TestUserOfLoginInFlightIsNotShown(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, withLongNodeTimeout)
	c := env.dial()
	c.doExpect(pong, "PING")
	must(t, node.Freeze())
	c.sendCommand("HELLO", "3", "AUTH", "word", "app")
	eventually(t, "the login to be read", func() bool { return env.proxy.Clients()[0].State != "idle" })
	if user := env.proxy.Clients()[0].User; user != "" {
		t.Errorf("the list of clients has the user %q", user)
	}
	if rows := env.takeLoad().By["user"]; len(rows) != 1 || rows[0].Value != "" {
		t.Errorf("load by user: %+v", rows)
	}
	must(t, node.Thaw())
	c.expectPrefix("-WRONGPASS")
}

func TestLoadIncludesErrorsOfHoldfast(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerPassword, withLongFence, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(50 * time.Millisecond) })
	want := clientload.Rates{Connections: 1}
	c := env.dial()
	c.exchange(&want, "GET k", "AUTH wrong", "AUTH secret")
	env.fenceMaster()
	c.exchange(&want, "SET k v")
	if want.Errors != 3 {
		t.Fatalf("%v replies were errors, want 3", want.Errors)
	}
	expectLoad(t, env.takeLoad(), "name", map[string]clientload.Rates{"": want})
}

func TestLoadOfTunnelHasNoCommands(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withTunnelMode)
	want := clientload.Rates{Connections: 1}
	env.dial().exchange(&want, "CLIENT SETNAME unseen", "PING")
	want.Commands = 0
	expectLoad(t, env.takeLoad(), "host", map[string]clientload.Rates{"127.0.0.1": want})
}

func TestLoadIncludesReplicaReads(t *testing.T) {
	env := newReplicaReadsEnv(t, redistest.New(t, redistest.Options{Replicas: 1}))
	c := env.writeAndAwaitReplicaRead("k", "v")
	env.takeLoad()
	before, _ := env.replicaReadCounts()
	var want clientload.Rates
	eventually(t, "reads from the replica", func() bool {
		c.exchange(&want, "GET k")
		answered, _ := env.replicaReadCounts()
		return answered >= before+10
	})
	c.exchange(&want, "LLEN k")
	expectLoad(t, env.takeLoad(), "host", map[string]clientload.Rates{"127.0.0.1": want})
}

func TestLoadCountsUnderTheProxiedAddress(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withAccessRules(t))
	c := env.dialFrom(balancerIP, headerOfAllowed)
	for _, want := range []clientload.Rates{{Connections: 1}, {}} { // new, and after it was idle
		c.exchange(&want, "PING")
		expectLoad(t, env.takeLoad(), "host", map[string]clientload.Rates{"192.0.2.7": want})
		env.takeLoad()
	}
}

func TestLoadIsNotCountedAgainAfterReload(t *testing.T) {
	for name, override := range map[string]func(*config.Config){"as configured": func(*config.Config) {}, "relayed TLS": withListenerTLS} {
		t.Run(name, func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr, override)
			c := env.dialFrom("127.0.0.9", "")
			c.exchange(new(clientload.Rates), "CLIENT SETNAME app", "INCR k", "LLEN k")
			next := env.reload(override)
			var want clientload.Rates
			c.exchange(&want, "INCR k")
			report := next.takeLoad()
			expectLoad(t, report, "name", map[string]clientload.Rates{"app": want})
			expectLoad(t, report, "host", map[string]clientload.Rates{"127.0.0.9": want})
		})
	}
}

// BenchmarkMeterOfShortConnection measures what the load by client adds to each connection.
func BenchmarkMeterOfShortConnection(b *testing.B) {
	l := &loop{traffic: []*trafficCounters{{}}}
	s := &session{listener: &listener{}, backend: &backend{loop: l}, auth: authState{authenticated: true}}
	s.ensureState().Accept(command.Client, command.Encode("CLIENT", "SETNAME", "report"))
	host := netip.MustParseAddr("10.20.30.40")
	b.ReportAllocs()
	for b.Loop() {
		s.countConnection(host)
		l.meters.onClose(s)
	}
}
