package proxy

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
)

// commandStats returns up-to-date statistics by command name.
func (env *testEnv) commandStats() map[string]CommandStats {
	for range 2 { // the first request may find an earlier one pending
		env.proxy.Stats()
		env.syncLoops()
	}
	byName := map[string]CommandStats{}
	for _, c := range env.proxy.Stats().Masters[0].Commands {
		byName[c.Name] = c
	}
	return byName
}

// commandCounts maps a name to its calls and errors.
type commandCounts map[string][2]uint64

// expectCommands checks the counts of all names.
func (env *testEnv) expectCommands(want commandCounts) {
	env.t.Helper()
	got := commandCounts{}
	for name, c := range env.commandStats() {
		got[name] = [2]uint64{c.Calls, c.Errors}
	}
	if !maps.Equal(got, want) {
		env.t.Errorf("calls and errors by name:\n got %v\nwant %v", got, want)
	}
}

func TestCommandsAreCountedByName(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	a, b := env.dial(), env.dial() // on different loops, if there are several
	for _, c := range []*client{a, b} {
		c.doExpect(ok, "SET", "k", "v")
		c.send(encodePipeline("GET k", "get k", "LPUSH k a", "GeT k", "GET") + "GET k\r\n")
		c.expect(bulk("v"), bulk("v"))
		c.expectPrefix("-WRONGTYPE")
		c.expect(bulk("v"))
		c.expectPrefix("-ERR wrong number")
		c.expect(bulk("v"))
	}
	a.doExpect(ok, "SET", "large", strings.Repeat("x", 3<<20))
	a.doExpect(ok, "CLIENT", "SETNAME", "me")
	a.doExpectPrefix("-ERR", "CLIENT", "NOSUCH")
	a.send(encodePipeline("MULTI", "INCR k", "EXEC", "CLIENT REPLY SKIP", "INCR k", "PING"))
	a.expect(ok, queued)
	a.expectPrefix("*1\r\n-ERR") // an error inside the reply does not count
	a.expect(pong)
	b.doExpectPrefix("-ERR", "SELECT", "1000")
	env.expectCommands(commandCounts{"set": {3, 0}, "get": {10, 2}, "lpush": {2, 2}, "client": {3, 1},
		"multi": {1, 0}, "incr": {2, 1}, "exec": {1, 0}, "ping": {1, 0}, "select": {1, 1}})
}

// TestUnknownNamesShareOneLabel checks that clients cannot create labels, nor reveal the secret name
// of a renamed command.
func TestUnknownNamesShareOneLabel(t *testing.T) {
	cluster := redistest.New(t, redistest.Options{Args: []string{"--rename-command", "DBSIZE", "secret"}})
	env := newTestEnv(t, cluster.Nodes[0].Addr)
	c := env.dial()
	for i := range 20 {
		c.doExpectPrefix("-ERR unknown command", fmt.Sprint("module.", i))
	}
	c.doExpectPrefix("-ERR unknown command", "get\xff")
	c.doExpect(integer(0), "secret")
	c.send("*1\r\n$x\r\n")
	c.expectPrefix("-ERR Protocol error")
	env.expectCommands(commandCounts{"other": {23, 22}})
}

func TestOwnRepliesAreCountedByName(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Password = "secret" })
	c := env.dial()
	c.doExpect(textNoAuth, "GET", "k")
	c.doExpect(textWrongPass, "AUTH", "wrong")
	c.doExpect(ok, "AUTH", "secret")
	c.doExpectPrefix("-ERR replication", "PSYNC", "?", "-1")
	c.doExpect(ok, "QUIT")
	env.expectCommands(commandCounts{"get": {1, 1}, "auth": {2, 1}, "psync": {1, 1}, "quit": {1, 0}})
}

// TestFailoverErrorsAreCountedByName also checks that a resent command counts once.
func TestFailoverErrorsAreCountedByName(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	a.Handle("SET", redistest.Hang)
	c := env.dial()
	c.send(encodePipeline("SET k 1", "INCR n", "GET k"))
	env.awaitCommand(a, "SET")
	env.switchMaster(b.Addr())
	c.expectPrefix("-UNCERTAIN ")
	c.expectPrefix("-UNCERTAIN ")
	c.expect("$-1\r\n")
	env.expectCommands(commandCounts{"set": {1, 1}, "incr": {1, 1}, "get": {1, 0}})
}

func TestExpiredCommandsAreCountedByName(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(50 * time.Millisecond) })
	env.fenceMaster()
	c := env.dial()
	c.send(encodePipeline("SET k 1", "GET k"))
	c.expectPrefix("-MASTERDOWN ")
	c.expectPrefix("-MASTERDOWN ")
	env.expectCommands(commandCounts{"set": {1, 1}, "get": {1, 1}})
	if stats := env.commandStats(); stats["set"].Latency.Count+stats["get"].Latency.Count != 1 {
		t.Errorf("want one sample for the held pipeline: %+v", stats)
	}
}

func TestUnconfirmedWriteIsCountedByName(t *testing.T) {
	cluster := redistest.New(t, redistest.Options{Replicas: 1})
	env := newTestEnv(t, cluster.Nodes[0].Addr, withAcknowledge(1, 200*time.Millisecond))
	env.announceReplicas(cluster.Nodes[0], cluster.Nodes[1])
	must(t, cluster.Nodes[1].Freeze())
	c := env.dial()
	c.send(encodePipeline("SET k 1", "GET k"))
	c.expectPrefix("-") // NOREPLICAS if holdfast has already noticed that the replica is silent
	c.read()
	must(t, cluster.Nodes[1].Thaw())
	env.expectCommands(commandCounts{"set": {1, 1}, "get": {1, 0}})
}

func TestReplicaReadsAreCountedByName(t *testing.T) {
	env := newReplicaReadsEnv(t, redistest.New(t, redistest.Options{Replicas: 1}))
	c := env.writeAndAwaitReplicaRead("k", "v")
	gets := env.commandStats()["get"].Calls
	before, _ := env.replicaReadCounts()
	var rounds uint64
	eventually(t, "a replica to answer pipelines, and both names to be timed", func() bool {
		rounds++
		c.send(encodePipeline("STRLEN k", "Exists k"))
		c.expect(integer(1), integer(1))
		answered, _ := env.replicaReadCounts()
		stats := env.commandStats()
		return answered > before+20 && stats["strlen"].Latency.Count > 0 && stats["exists"].Latency.Count > 0
	})
	c.send(encodePipeline("GET k", "LLEN k", "GET k")) // the master gets the rest after the error
	c.expect(bulk("v"))
	c.expectPrefix("-WRONGTYPE")
	c.expect(bulk("v"))
	env.expectCommands(commandCounts{"set": {1, 0}, "get": {gets + 2, 0}, "strlen": {rounds, 0}, "exists": {rounds, 0}, "llen": {1, 1}})
}

// TestLatencyByName checks that a slow command affects only its own name, and that all names of a
// pipeline get samples.
func TestLatencyByName(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.doExpect(integer(0), "EXISTS", "k") // held until there is an upstream
	c.doExpect(integer(1), "EVAL", "local function now() local t = redis.call('TIME') return t[1]*1e6 + t[2] end local start = now() while now() < start + 20000 do end return 1", "0")
	for range 50 {
		c.send(encodePipeline("SET k v", "GET k"))
		c.expect(ok, bulk("v"))
	}
	stats := env.commandStats()
	if eval := stats["eval"].Latency; eval.Count != 1 || eval.Seconds < 0.02 || stats["eval"].P50 < 0.01 || stats["exists"].Latency.Count != 1 {
		t.Errorf("want one sample for EXISTS, and one of at least 20 ms for EVAL: %+v", stats)
	}
	if set, get := stats["set"].Latency.Count, stats["get"].Latency.Count; set == 0 || get == 0 || set+get != 50 {
		t.Errorf("SET has %d samples and GET %d, want some for each and 50 in total", set, get)
	}
}

// TestReloadSplitsCountsByName checks that a command in flight counts as a call in the old process,
// and as an error under the same name in the new one.
func TestReloadSplitsCountsByName(t *testing.T) {
	skipIfTLS(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.sendCommand("BLMOVE", "from", "to", "LEFT", "LEFT", "0")
	eventually(t, "BLMOVE to be in flight", func() bool { return env.counters().InFlight == 1 })
	env.expectCommands(commandCounts{"blmove": {1, 0}})
	env = env.reload()
	env.doOnNode(node, "SET", "to", "no list")
	env.doOnNode(node, "RPUSH", "from", "a")
	c.expectPrefix("-WRONGTYPE")
	env.expectCommands(commandCounts{"blmove": {0, 1}})
}

// BenchmarkCommandStats measures what the statistics by name add to a command that is timed, which
// is the most expensive case.
func BenchmarkCommandStats(b *testing.B) {
	s := &session{backend: &backend{}, pending: &inflight.Queue{}, stopwatch: stopwatch{timedSeq: 1}}
	id := (*command.Table)(nil).ID([]byte("get"))
	s.pending.PushPlain(0, id, true)
	b.ReportAllocs()
	for b.Loop() {
		s.backend.commands.of(id).calls++
		s.timedCommand = notChosen
		s.chooseTimedCommand() // in startStopwatch
		s.chooseTimedCommand() // in forward
		s.backend.commands.addLatency(s.timedCommand, 600*time.Microsecond)
	}
}
