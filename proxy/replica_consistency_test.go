package proxy

import (
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel"
)

func withStrongReads(cfg *config.Config) { cfg.Listeners[0].Consistency = config.Strong }

// newLaggingReplicaEnv returns a proxy that has read k from its only replica, and the relay that
// carries the replication stream.
func newLaggingReplicaEnv(t *testing.T, overrides ...func(*config.Config)) (*testEnv, *redistest.Cluster, *redistest.Relay) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	relay := delayReplication(t, c, 0)[0]
	env := newReplicaReadsEnv(t, c, overrides...)
	env.writeAndAwaitReplicaRead("k", "old")
	return env, c, relay
}

// awaitReplicaReads repeats read until replicas have answered it n times in a row.
func (env *testEnv) awaitReplicaReads(n uint64, read func()) {
	env.t.Helper()
	eventually(env.t, "replicas to answer every read", func() bool {
		before, _ := env.replicaReadCounts()
		for range n {
			read()
		}
		after, _ := env.replicaReadCounts()
		return after-before >= n
	})
}

// keepWriting runs write in a loop until the test ends.
func keepWriting(t *testing.T, write func()) {
	var stop atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		for !stop.Load() {
			write()
			time.Sleep(200 * time.Microsecond)
		}
	})
	t.Cleanup(func() { stop.Store(true); wg.Wait() })
}

// TestReadSeesWritesOfOtherConnections writes in every way that changes k, while the replica gets
// nothing.
func TestReadSeesWritesOfOtherConnections(t *testing.T) {
	suite.Slow(t)
	large := strings.Repeat("x", 200<<10)
	for name, tc := range map[string]struct {
		commands [][]string
		want     string
	}{
		"SET":               {[][]string{{"SET", "k", "new"}}, bulk("new")},
		"second key":        {[][]string{{"MSET", "a", "1", "k", "new"}}, bulk("new")},
		"destination":       {[][]string{{"SET", "a", "new"}, {"RENAME", "a", "k"}}, bulk("new")},
		"movable keys":      {[][]string{{"ZUNIONSTORE", "k", "1", "none"}}, "$-1\r\n"},
		"other database":    {[][]string{{"SELECT", "1"}, {"SET", "k", "new"}, {"COPY", "k", "k", "DB", "0", "REPLACE"}}, bulk("new")},
		"transaction":       {[][]string{{"MULTI"}, {"SET", "k", "new"}, {"EXEC"}}, bulk("new")},
		"undeclared key":    {[][]string{{"EVAL", "return redis.call('SET', 'k', 'new')", "0"}}, bulk("new")},
		"script that fails": {[][]string{{"EVAL", "redis.call('SET', 'k', 'new') error('x')", "0"}}, bulk("new")},
		"no keys":           {[][]string{{"FLUSHDB"}}, "$-1\r\n"},
		"large command":     {[][]string{{"MSET", "a", large, "k", "new"}}, bulk("new")},
		"large reply":       {[][]string{{"EVAL", "redis.call('SET', 'k', 'new') return string.rep('x', 900000)", "0"}}, bulk("new")},
	} {
		t.Run(name, func(t *testing.T) {
			env, _, relay := newLaggingReplicaEnv(t, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
			readers := env.dialMany(2)
			for _, reader := range readers {
				env.awaitReplicaReads(1, func() { reader.doExpect(bulk("old"), "GET", "k") })
			}
			relay.SetDelay(time.Second)
			writer := env.dial()
			for _, cmd := range tc.commands {
				writer.do(cmd...)
			}
			for _, reader := range append(readers, env.dial()) {
				reader.doExpect(tc.want, "GET", "k")
			}
		})
	}
}

// TestReadSeesWritesOfOtherListeners covers listeners that do not read from replicas themselves.
func TestReadSeesWritesOfOtherListeners(t *testing.T) {
	skipIfTLS(t)
	modes := []config.Mode{config.Shared, config.Dedicated, config.Tunnel}
	for i, mode := range modes {
		t.Run(string(mode), func(t *testing.T) {
			env, _, relay := newLaggingReplicaEnv(t, func(cfg *config.Config) {
				other := cfg.Listeners[0]
				other.Reads, other.Mode = config.FromMaster, modes[i]
				cfg.Listeners = append(cfg.Listeners, other)
			})
			relay.SetDelay(time.Second)
			dialTo(t, env.proxy.Stats().Listeners[1].Address).doExpect(ok, "SET", "k", "new")
			env.dial().doExpect(bulk("new"), "GET", "k")
		})
	}
}

// TestKeylessReadsSeeEveryWrite covers reads whose keys are unknown.
func TestKeylessReadsSeeEveryWrite(t *testing.T) {
	env, _, relay := newLaggingReplicaEnv(t)
	script := "return redis.call('EXISTS', 'added')"
	env.awaitReplicaReads(1, func() { env.dial().doExpect(integer(0), "EVAL_RO", script, "0") })
	relay.SetDelay(time.Second)
	env.dial().doExpect(ok, "SET", "added", "v")
	env.dial().doExpect(integer(2), "DBSIZE")
	env.dial().doExpect(array(bulk("added")), "KEYS", "a*")
	env.dial().doExpect(integer(1), "EVAL_RO", script, "0")
}

// TestRenewedKeyDoesNotVanish renews a key that expires on the replica.
func TestRenewedKeyDoesNotVanish(t *testing.T) {
	suite.Slow(t)
	env, c, relay := newLaggingReplicaEnv(t)
	writer, reader := env.dial(), env.dial()
	writer.doExpect(ok, "SET", "lease", "me", "PX", "1500")
	eventually(t, "the replica to have the key", func() bool { return env.doOnNode(c.Nodes[1], "EXISTS", "lease") == int64(1) })
	relay.SetDelay(5 * time.Second)
	eventually(t, "the key to expire on the replica", func() bool {
		expired := env.doOnNode(c.Nodes[1], "EXISTS", "lease") == int64(0)
		writer.doExpect(ok, "SET", "lease", "me", "PX", "1500")
		reader.doExpect(bulk("me"), "GET", "lease")
		return expired
	})
}

// TestReadInFlightSeesRenewal stops the replica with a slow read in flight, and changes its key.
func TestReadInFlightSeesRenewal(t *testing.T) {
	for _, read := range [][]string{{"GETRANGE", "k", "0", "-1"}, {"EVAL_RO", "return redis.call('GET', KEYS[1])", "1", "k"}} {
		t.Run(read[0], func(t *testing.T) {
			env, c, relay := newLaggingReplicaEnv(t)
			reader := env.dial()
			env.awaitReplicaReads(3, func() { reader.doExpect(bulk("old"), read...) })
			relay.SetDelay(time.Second)
			must(t, c.Nodes[1].Freeze())
			reader.sendCommand(read...)
			inFlight := false
			eventually(t, "the read to be sent", func() bool {
				env.forEachSession(func(s *session) { inFlight = inFlight || s.batch != nil })
				return inFlight
			})
			env.dial().doExpect(ok, "SET", "k", "new")
			must(t, c.Nodes[1].Thaw())
			reader.expect(bulk("new"))
		})
	}
}

// TestNewClientSeesEarlierDirectWrite covers a client that has written through another holdfast, and
// then reconnects to this one.
func TestNewClientSeesEarlierDirectWrite(t *testing.T) {
	env, c, relay := newLaggingReplicaEnv(t)
	relay.SetDelay(2 * maxInitialAge)
	env.doOnNode(c.Nodes[0], "SET", "k", "new")
	time.Sleep(maxInitialAge)
	env.dial().doExpect(bulk("new"), "GET", "k")
}

// TestReadSeesUncertainWrite checks that any connection can find out whether a write has run.
func TestReadSeesUncertainWrite(t *testing.T) {
	skipIfTLS(t)
	c := redistest.New(t, redistest.Options{Replicas: 1})
	relay := delayReplication(t, c, 0)[0]
	env := newReplicaReadsEnv(t, c)
	reader, writer := env.writeAndAwaitReplicaRead("k", "old"), env.dial()
	relay.SetDelay(2 * time.Second)
	script := "redis.call('SET', 'k', 'new') return string.rep('x', 4000000)"
	env.doOnNode(c.Nodes[0], "CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0") // closes the connection in place of the reply
	writer.doExpectPrefix("-UNCERTAIN", "EVAL", script, "0")
	reader.doExpect(bulk("new"), "GET", "k")
}

// TestReplicaAnswersWhileOtherKeysAreWritten checks that a lagging replica answers short
// connections, a client that writes other keys, and a client that keeps reading one key after it has
// read that key from the master.
func TestReplicaAnswersWhileOtherKeysAreWritten(t *testing.T) {
	env, c, relay := newLaggingReplicaEnv(t)
	relay.SetDelay(5 * time.Millisecond)
	keepWriting(t, func() { _, _ = c.Nodes[0].Do(t.Context(), "INCR", "n") })
	env.awaitReplicaReads(20, func() {
		a := env.dial()
		a.doExpect(bulk("old"), "GET", "k")
		a.close()
	})
	a := env.dial()
	env.awaitReplicaReads(20, func() {
		a.doExpect(ok, "SET", "other", "v")
		a.doExpect(bulk("old"), "GET", "k")
	})
	a.doExpect(ok, "SET", "k", "new")
	before, _ := env.replicaReadCounts()
	for start, n := time.Now(), before; n == before; n, _ = env.replicaReadCounts() {
		if a.doExpect(bulk("new"), "GET", "k"); time.Since(start) > testTimeout {
			t.Fatal("a client that reads without a pause stays on the master")
		}
	}
}

// TestConnectionKeepsWhatItSawOfDirectWrites checks that a connection does not go back in time,
// although holdfast has not seen the writes.
func TestConnectionKeepsWhatItSawOfDirectWrites(t *testing.T) {
	suite.Slow(t)
	for name, observe := range map[string][]string{
		"read":        {"GET k", "INFO cpu"}, // the second command takes the pipeline to the master
		"other key":   {"LLEN jobs", "CLIENT GETNAME"},
		"transaction": {"MULTI", "LLEN jobs", "EXEC"},
		"error":       {"HMSET jobs f v"},
		"statistics":  {"INFO keyspace"},
		"lock":        {"SET lock me NX"},
		"pop":         {"LPOP jobs"},
		"script":      {"EVAL_RO return(1) 0"},
	} {
		t.Run(name, func(t *testing.T) {
			env, c, relay := newLaggingReplicaEnv(t)
			a := env.dial()
			env.awaitReplicaReads(3, func() { a.doExpect(bulk("old"), "GET", "k") })
			relay.SetDelay(time.Second)
			env.doOnNode(c.Nodes[0], "SET", "k", "new")
			env.doOnNode(c.Nodes[0], "RPUSH", "jobs", "k")
			a.send(encodePipeline(observe...))
			for range observe {
				a.read()
			}
			for range 3 * maxDiverted {
				a.doExpect(bulk("new"), "GET", "k")
			}
		})
	}
}

// TestReadAfterEventSeesDirectWrite checks that every connection sees the write that another one was
// told about.
func TestReadAfterEventSeesDirectWrite(t *testing.T) {
	for name, tc := range map[string]struct{ wait, notify []string }{
		"message": {[]string{"SUBSCRIBE", "ch"}, []string{"PUBLISH", "ch", "k"}},
		"job":     {[]string{"BLPOP", "jobs", "0"}, []string{"RPUSH", "jobs", "k"}},
	} {
		t.Run(name, func(t *testing.T) {
			env, c, relay := newLaggingReplicaEnv(t)
			waiter, reader := env.dial(), env.dial()
			if waiter.sendCommand(tc.wait...); name == "message" {
				waiter.read()
			}
			env.awaitReplicaReads(1, func() { reader.doExpect(bulk("old"), "GET", "k") })
			relay.SetDelay(time.Second)
			env.doOnNode(c.Nodes[0], "SET", "k", "new")
			env.doOnNode(c.Nodes[0], tc.notify[0], tc.notify[1], tc.notify[2])
			waiter.read()
			reader.doExpect(bulk("new"), "GET", "k")
		})
	}
}

// TestStrongReadsSeeDirectWrites also covers session consistency during a reload, when the other
// process writes directly.
func TestStrongReadsSeeDirectWrites(t *testing.T) {
	for _, name := range []string{"strong", "acknowledge", "overlap"} {
		t.Run(name, func(t *testing.T) {
			env, c, relay := newLaggingReplicaEnv(t, func(cfg *config.Config) {
				if name != "overlap" {
					withStrongReads(cfg)
				}
				if l := &cfg.Listeners[0]; name == "acknowledge" {
					l.Acknowledge, l.AcknowledgeTimeout = config.AckAll, config.Duration(testTimeout)
				}
			})
			endOverlap := func() {}
			if name == "overlap" {
				endOverlap = env.proxy.BeginOverlap()
			}
			a, n := env.dial(), 0
			writeAndRead := func() {
				n++
				env.doOnNode(c.Nodes[0], "SET", "k", n)
				a.send(encodePipeline("GET k", "GET k"))
				a.expect(bulk(strconv.Itoa(n)), bulk(strconv.Itoa(n)))
			}
			relay.SetDelay(2 * time.Millisecond)
			env.awaitReplicaReads(10, writeAndRead)
			relay.SetDelay(5 * maxReplicaWait)
			for range 3 {
				writeAndRead()
			}
			env.doOnNode(c.Nodes[0], "SET", "k", "last")
			endOverlap()
			env.dial().doExpect(bulk("last"), "GET", "k")
		})
	}
}

// TestStrongReadsNeedMaster checks that replicas do not answer while there is no master.
func TestStrongReadsNeedMaster(t *testing.T) {
	env, _, _ := newLaggingReplicaEnv(t, withStrongReads)
	a := env.dial()
	env.awaitReplicaReads(1, func() { a.doExpect(bulk("old"), "GET", "k") })
	env.fenceMaster()
	env.waitForViewApplied()
	a.sendCommand("GET", "k")
	a.expectNoReply(100 * time.Millisecond)
	env.abortFailover()
	a.expect(bulk("old"))
}

// awaitCheckpoint waits until the master's offset after all recorded writes is known, and the
// replicas have reached it.
func (env *testEnv) awaitCheckpoint(replicas ...*redistest.Node) {
	env.t.Helper()
	keys := env.proxy.masters[0].keys
	eventually(env.t, "the master's offset to be known", func() bool { return keys.After(keys.LastWrite()) != nil })
	want := keys.After(keys.LastWrite()).Offset
	for _, n := range replicas {
		eventually(env.t, "the replica to catch up", func() bool {
			info, _ := n.Info(env.t.Context(), "replication")
			offset, _ := strconv.ParseInt(info["slave_repl_offset"], 10, 64)
			return offset >= want
		})
	}
}

// TestReplicasAnswerClientsThatHaveNotRead kills the master before anybody has read.
func TestReplicasAnswerClientsThatHaveNotRead(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c, func(cfg *config.Config) { cfg.Limits.Loops = 4 })
	writer := env.dial()
	writer.doExpect(ok, "SET", "k", "v")
	env.awaitCheckpoint(c.Nodes[1])
	c.Nodes[0].Kill()
	env.waitForView("without a master", func(v *sentinel.View) bool { return !v.Serving() })
	env.waitForViewApplied()
	env.proxy.masters[0].keys.RecordMessage() // as if one had arrived at the last moment
	writer.doExpect(bulk("v"), "GET", "k")
	for range 4 {
		env.dial().doExpect(bulk("v"), "GET", "k")
	}

	// The connection to the replica stays logged in, but must not let new clients in for long.
	env.doOnNode(c.Nodes[1], "CONFIG", "SET", "requirepass", "secret")
	time.Sleep(authResultTTL)
	late := env.dial()
	late.sendCommand("GET", "k")
	late.expectNoReply(300 * time.Millisecond)
	late.close()
}

// TestMasterOffsetIsQueriedWithClientLogin covers a proxy that has no login of its own.
func TestMasterOffsetIsQueriedWithClientLogin(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	for _, n := range c.Nodes {
		env.doOnNode(n, "ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")
	}
	env.doOnNode(c.Nodes[0], "ACL", "SETUSER", "default", "-info")
	a, withoutInfo := env.dial(), env.dial()
	a.doExpect(ok, "AUTH", "app", "secret")
	a.doExpect(ok, "SET", "k", "v")
	keepWriting(t, func() {
		_, _ = withoutInfo.nc.Write([]byte(encodeCommand("SET other v")))
		_, _ = withoutInfo.tryRead()
	})
	env.awaitReplicaReads(10, func() { a.doExpect(bulk("v"), "GET", "k") })
}

// TestNewClientsNeedLoginWithoutMaster checks that a replica without a password does not let in
// clients that the master has refused.
func TestNewClientsNeedLoginWithoutMaster(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	env.writeAndAwaitReplicaRead("k", "v")
	env.doOnNode(c.Nodes[0], "CONFIG", "SET", "requirepass", "secret")
	eventually(t, "the tracker to notice the password", func() bool { return !env.tracker.LastServing().View.Proven })
	c.Nodes[0].Kill()
	env.waitForView("without a master", func(v *sentinel.View) bool { return !v.Serving() })
	a := env.dial()
	a.sendCommand("GET", "k")
	a.expectNoReply(300 * time.Millisecond)
	a.close()
}

// TestSubscriberReadsFromReplicas checks that a replica answers a RESP3 subscriber, and that its
// replies and the messages do not mix.
func TestSubscriberReadsFromReplicas(t *testing.T) {
	env, c, _ := newLaggingReplicaEnv(t)
	large := strings.Repeat("x", 300<<10)
	a := env.dial()
	a.doExpect(ok, "SET", "large", large)
	a.do("HELLO", "3")
	a.do("SUBSCRIBE", "ch")
	env.awaitReplicaReads(20, func() { a.doExpect(bulk("old"), "GET", "k") })

	message := ">3\r\n" + bulk("message") + bulk("ch") + bulk(large)
	for i := range 40 {
		key, want := "k", bulk("old")
		if i%2 == 0 {
			key, want = "large", bulk(large)
		}
		a.sendCommand("GET", key)
		env.doOnNode(c.Nodes[0], "PUBLISH", "ch", large)
		if first, second := a.read(), a.read(); (first != want || second != message) && (first != message || second != want) {
			t.Fatalf("got %.40q and %.40q, want the value of %s and a message", first, second, key)
		}
	}
}

// TestModuleReadsGoToReplicas uses the vector sets that are built into Redis 8.
func TestModuleReadsGoToReplicas(t *testing.T) {
	c := redistest.New(t, redistest.Options{Server: redistest.RequireServer(t, "redis-8"), Replicas: 1})
	relay := delayReplication(t, c, 0)[0]
	env := newReplicaReadsEnv(t, c)
	a := env.dial()
	a.doExpect(integer(1), "VADD", "v", "VALUES", "2", "1", "0", "a")
	env.awaitReplicaReads(20, func() { a.doExpect(array(bulk("a")), "VSIM", "v", "VALUES", "2", "1", "0") })
	relay.SetDelay(time.Second)
	a.doExpect(integer(1), "VADD", "v", "VALUES", "2", "0", "1", "b")
	env.dial().doExpect(integer(2), "VCARD", "v")
}
