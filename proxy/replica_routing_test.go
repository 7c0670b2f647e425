package proxy

import (
	"crypto/sha1"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/replication"
	"holdfast/sentinel"
)

// withReplicaReads makes the first listener send reads to replicas.
func withReplicaReads(cfg *config.Config) {
	l := &cfg.Listeners[0]
	l.Mode, l.Reads = config.Shared, config.FromReplicas
}

// newReplicaReadsEnv starts a proxy in front of the master and replicas of c, with a scripted
// Sentinel, and waits until the replicas are usable.
func newReplicaReadsEnv(t testing.TB, c *redistest.Cluster, overrides ...func(*config.Config)) *testEnv {
	t.Helper()
	env := newTestEnv(t, c.Nodes[0].Addr, append([]func(*config.Config){withReplicaReads}, overrides...)...)
	env.announceReplicas(c.Nodes[0], c.Nodes[1:]...)
	return env
}

// announceReplicas makes the Sentinel report the given replicas, and waits until the View includes
// them.
func (env *testEnv) announceReplicas(master *redistest.Node, replicas ...*redistest.Node) {
	env.t.Helper()
	env.sentinel.Update(func(st *redistest.SentinelState) {
		m := st.Masters[masterName]
		m.Replicas = nil
		for _, n := range replicas {
			m.Replicas = append(m.Replicas, redistest.PeerState{Addr: n.Addr, ID: n.Name})
		}
	})
	eventually(env.t, "the replicas to be known", func() bool { return countLinkedReplicas(env.tracker.View()) == len(replicas) })
}

// replicaReadCounts returns how many commands replicas have answered, and how many of their replies
// were too old to use.
func (env *testEnv) replicaReadCounts() (answered, tooOld uint64) {
	env.syncLoops()
	m := env.proxy.masters[0]
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.replicaReads {
		answered += c.answered.Load()
		tooOld += c.tooOld.Load()
	}
	return answered, tooOld
}

// writeAndAwaitReplicaRead returns a new client that has set key and then read it from a replica.
func (env *testEnv) writeAndAwaitReplicaRead(key, value string) *client {
	env.t.Helper()
	a := env.dial()
	a.doExpect(ok, "SET", key, value)
	before, _ := env.replicaReadCounts()
	eventually(env.t, "a replica to answer", func() bool {
		a.doExpect(bulk(value), "GET", key)
		n, _ := env.replicaReadCounts()
		return n > before
	})
	return a
}

// TestReadsGoToReplicas checks that replicas answer all reads of a client that does not write.
func TestReadsGoToReplicas(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newReplicaReadsEnv(t, c)
	a := env.writeAndAwaitReplicaRead("k", "v")
	before, _ := env.replicaReadCounts()
	for range 100 {
		a.send(encodePipeline("GET k", "EXISTS k", "GET none"))
		a.expect(bulk("v"), integer(1), "$-1\r\n")
	}
	n, tooOld := env.replicaReadCounts()
	t.Logf("replicas answered %d of 300 reads; %d replies were too old", n-before, tooOld)
	if n-before != 300 {
		t.Errorf("replicas answered %d of 300 reads, want all; %d replies were too old", n-before, tooOld)
	}
}

// TestReadAfterPubSubMessageIsNotStale checks that a read sees data at least as new as the last
// message. A message may announce a write that no replica has yet.
func TestReadAfterPubSubMessageIsNotStale(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	relay := delayReplication(t, c, 0)[0]
	a, b := env.dial(), env.dial()
	b.doExpect(ok, "SET", "k", "0")
	eventually(t, "a replica to answer", func() bool { a.doExpect(bulk("0"), "GET", "k"); n, _ := env.replicaReadCounts(); return n > 0 })
	a.sendCommand("SUBSCRIBE", "ch")
	a.expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	relay.SetDelay(time.Second)
	b.doExpect(ok, "SET", "k", "1")
	b.doExpect(integer(1), "PUBLISH", "ch", "k has changed")
	a.expect(array(bulk("message"), bulk("ch"), bulk("k has changed")))
	a.sendCommand("UNSUBSCRIBE", "ch")
	a.expect(array(bulk("unsubscribe"), bulk("ch"), integer(0)))
	a.doExpect(bulk("1"), "GET", "k")
}

// TestReplicaReadsContinueWithoutMaster checks that clients that only read are served while there
// is no master. A write is held, and so is everything pipelined after it.
func TestReplicaReadsContinueWithoutMaster(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newReplicaReadsEnv(t, c)
	a, b := env.writeAndAwaitReplicaRead("a", "1"), env.writeAndAwaitReplicaRead("b", "1")
	env.fenceMaster()
	for range 10 {
		a.doExpect(bulk("1"), "GET", "a")
	}
	b.send(encodePipeline("GET b", "INCR b", "GET b"))
	b.expectNoReply(100 * time.Millisecond)
	a.doExpect(bulk("1"), "GET", "a")
	env.abortFailover()
	b.expect(bulk("1"), integer(2), bulk("2"))

	c.Nodes[0].Kill()
	env.waitForView("without a master", func(v *sentinel.View) bool { return !v.Serving() })
	for range 10 {
		a.doExpect(bulk("1"), "GET", "a")
	}
	_, err := c.Nodes[1].Do(t.Context(), "REPLICAOF", "NO", "ONE")
	must(t, err)
	a.doExpect(bulk("1"), "GET", "a")
	makeReplicaOf(t, c.Nodes[2], c.Nodes[1].Addr)
	a.doExpect(bulk("1"), "GET", "a")
	env.switchMaster(c.Nodes[1].Addr)
	env.announceReplicas(c.Nodes[1], c.Nodes[2])
	for _, cl := range []*client{a, b} {
		cl.doExpect(ok, "SET", "c", "3")
		cl.doExpect(bulk("3"), "GET", "c")
	}
	env.writeAndAwaitReplicaRead("c", "4")
}

// TestReadsMoveToRemainingReplica runs without a master. One replica hangs with reads in flight.
// The other is promoted and closes its connections, as Sentinel makes it do.
func TestReadsMoveToRemainingReplica(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newReplicaReadsEnv(t, c)
	var clients []*client
	for range 20 {
		clients = append(clients, env.writeAndAwaitReplicaRead("k", "v"))
	}
	readOnAllClients := func() {
		t.Helper()
		for _, a := range clients {
			a.sendCommand("GET", "k")
		}
		for _, a := range clients {
			a.expect(bulk("v"))
		}
	}
	c.Nodes[0].Kill()
	env.waitForView("without a master", func(v *sentinel.View) bool { return !v.Serving() })
	for _, n := range c.Nodes[1:] {
		eventually(t, "the replica's link to go down", func() bool {
			info, err := n.Info(t.Context(), "replication")
			return err == nil && info["master_link_status"] == "down"
		})
	}
	readOnAllClients()
	must(t, c.Nodes[1].Freeze())
	defer c.Nodes[1].Thaw()
	readOnAllClients()
	readOnAllClients()
	_, err := c.Nodes[2].Do(t.Context(), "REPLICAOF", "NO", "ONE")
	must(t, err)
	_, err = c.Nodes[2].Do(t.Context(), "CLIENT", "KILL", "TYPE", "normal")
	must(t, err)
	readOnAllClients()
	if v := env.tracker.View(); v.Serving() {
		t.Errorf("View = %+v, want no serving master", v)
	}
}

// TestReadsAvoidReplicaThatRefusesStaleData checks that, without a master, reads go to the replica
// that still serves stale data.
func TestReadsAvoidReplicaThatRefusesStaleData(t *testing.T) {
	disableStallRerouting(t) // a rerouted read would go to the master
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newReplicaReadsEnv(t, c)
	a := env.writeAndAwaitReplicaRead("k", "v")
	for _, n := range c.Nodes[1:] {
		env.doOnNode(n, "CONFIG", "SET", "replica-serve-stale-data", "no")
	}
	c.Nodes[0].Kill()
	env.waitForView("without a master", func(v *sentinel.View) bool { return !v.Serving() })
	env.waitForViewApplied()
	env.doOnNode(c.Nodes[2], "CONFIG", "SET", "replica-serve-stale-data", "yes")
	for range 10 {
		a.doExpect(bulk("v"), "GET", "k")
	}
	env.doOnNode(c.Nodes[2], "CONFIG", "SET", "replica-serve-stale-data", "no")
	a.sendCommand("GET", "k")
	a.expectNoReply(50 * time.Millisecond)
	env.doOnNode(c.Nodes[1], "REPLICAOF", "NO", "ONE")
	env.switchMaster(c.Nodes[1].Addr)
	a.expect(bulk("v"))
}

// TestReadsSurviveReplicaFailures kills one replica and freezes the other while clients read.
func TestReadsSurviveReplicaFailures(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newReplicaReadsEnv(t, c)
	var clients []*client
	for range 10 {
		clients = append(clients, env.writeAndAwaitReplicaRead("k", "v"))
	}
	for _, injectFault := range []func(){
		c.Nodes[1].Kill,
		func() { must(t, c.Nodes[2].Freeze()) },
	} {
		for i, a := range clients {
			if i == len(clients)/2 {
				injectFault()
			}
			a.send(encodePipeline("GET k", "GET k"))
		}
		for _, a := range clients {
			a.expect(bulk("v"), bulk("v"))
			a.doExpect(bulk("v"), "GET", "k")
		}
	}
	must(t, c.Nodes[2].Thaw())
}

// TestReadsReturnToReplicaAfterLag checks that a replica is used again after a lag spike, even if
// clients read and write without a pause.
func TestReadsReturnToReplicaAfterLag(t *testing.T) {
	skipIfShort(t)
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	a, b := env.writeAndAwaitReplicaRead("k", "v"), env.dial()
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		for _, pool := range l.backends[0].replicaPools {
			for _, r := range pool.conns {
				r.lag.Raise(time.Second)
			}
		}
	})
	b.doExpect(ok, "SET", "n", "0")
	a.doExpect(ok, "SET", "k", "v")
	before, _ := env.replicaReadCounts()
	eventually(t, "the replica to answer", func() bool {
		b.doExpectPrefix(":", "INCR", "n")
		a.doExpect(bulk("v"), "GET", "k")
		n, _ := env.replicaReadCounts()
		return n > before
	})
}

// TestSkipPriorityZeroReplicas checks that a listener can exclude replicas with priority 0 from
// reads.
func TestSkipPriorityZeroReplicas(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newReplicaReadsEnv(t, c, func(cfg *config.Config) { cfg.Listeners[0].SkipPriority0 = true })
	env.sentinel.Update(func(st *redistest.SentinelState) {
		st.Masters[masterName].Replicas[0].Fields = map[string]string{"slave-priority": "0"}
	})
	eventually(t, "the View to show priority 0", func() bool {
		return slices.ContainsFunc(env.tracker.View().Replicas(), func(r sentinel.Replica) bool { return r.Priority == 0 })
	})
	a := env.writeAndAwaitReplicaRead("k", "v")
	for range 100 {
		a.doExpect(bulk("v"), "GET", "k")
	}
	for _, r := range env.proxy.Stats().Masters[0].Reads {
		if r.Address != c.Nodes[2].Addr {
			t.Errorf("replica %s answered %d reads, want none", r.Address, r.Answered)
		}
	}
}

// TestReadOnlyFunctionsGoToReplicas checks that FCALL goes to a replica only for a no-writes
// function. Other functions go to the master, even if the replica is writable or the function was
// read-only before it was replaced.
func TestReadOnlyFunctionsGoToReplicas(t *testing.T) {
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Server: server, Replicas: 1})
			env := newReplicaReadsEnv(t, c)
			env.doOnNode(c.Nodes[1], "CONFIG", "SET", "replica-read-only", "no")
			loadLibrary := func(flags string) {
				env.doOnNode(c.Nodes[0], "FUNCTION", "LOAD", "REPLACE", "#!lua name=lib\n"+
					"redis.register_function('incr', function(keys) return redis.call('INCR', keys[1]) end)\n"+
					"redis.register_function{function_name='get', callback=function(keys) "+
					"if redis.call('GET', keys[1]) == '3' then return redis.call('INCR', keys[1]) end "+
					"return redis.call('GET', keys[1]) end, flags={"+flags+"}}")
			}
			loadLibrary("'no-writes'")
			a := env.writeAndAwaitReplicaRead("k", "1")
			env.awaitReplicaReads(1, func() { a.doExpect(bulk("1"), "FCALL", "get", "1", "k") }) // holdfast has read the code
			before, _ := env.replicaReadCounts()
			for range 100 {
				a.send(encodePipeline("GET k", "FCALL get 1 k", "fcall get 1 k", "FCALL_RO get 1 k"))
				a.expect(bulk("1"), bulk("1"), bulk("1"), bulk("1"))
			}
			if n, _ := env.replicaReadCounts(); n-before < 300 {
				t.Errorf("the replica answered %d of 400 commands, want at least 300", n-before)
			}
			a.send(encodePipeline("GET k", "FCALL incr 1 k", "GET k"))
			a.expect(bulk("1"), integer(2), bulk("2"))
			a.doExpect(integer(3), "FCALL", "incr", "1", "k")
			loadLibrary("")
			a = env.writeAndAwaitReplicaRead("k", "3")
			a.doExpect(integer(4), "FCALL", "get", "1", "k")
			a.doExpectPrefix("-", "FCALL_RO", "incr", "1", "k")
			for _, n := range c.Nodes {
				eventually(t, "both nodes to have the final value", func() bool { return env.doOnNode(n, "GET", "k") == "4" })
			}
		})
	}
}

// TestSlowReplicaReadDoesNotDelayOthers checks that a slow read on a replica delays no other
// client, and that its sender still gets the reply.
func TestSlowReplicaReadDoesNotDelayOthers(t *testing.T) {
	suite.Slow(t)
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	a, b := env.writeAndAwaitReplicaRead("a", "1"), env.writeAndAwaitReplicaRead("b", "1")
	script := "local t = redis.call('time') repeat local u = redis.call('time') until (u[1]-t[1])*1000000+u[2]-t[2] > 1500000 return 7"
	a.sendCommand("EVAL_RO", script, "0")
	env.runOnLoop(env.proxy.loops[0], func(*loop) {}) // wait until the command is sent
	b.doExpect(bulk("1"), "GET", "b")
	a.expectNoReply(10 * time.Millisecond) // b got its reply first
	a.expect(integer(7))
}

// TestLargeReadsFromReplicas checks that large replies from a replica are streamed to the client.
func TestLargeReadsFromReplicas(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	large := strings.Repeat("x", 400<<10)
	env.dial().doExpect(ok, "SET", "large", large)
	eventually(t, "the replica to have the large value", func() bool { return env.doOnNode(c.Nodes[1], "STRLEN", "large") == int64(len(large)) })
	a := env.writeAndAwaitReplicaRead("k", "v")
	for range 20 {
		a.send(encodePipeline("GET k", "GET large", "GET k", "GET large"))
		a.expect(bulk("v"), bulk(large), bulk("v"), bulk(large))
	}
	if n, _ := env.replicaReadCounts(); n < 20 {
		t.Errorf("the replica answered %d reads, want at least 20", n)
	}
}

// TestClosingSlowClientUnthrottlesReplica checks that a replica connection that is throttled for
// its only client is read again when holdfast closes that client.
func TestClosingSlowClientUnthrottlesReplica(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	const large = 8 << 20
	env.doOnNode(c.Nodes[0], "SETRANGE", "large", large-1, "x")
	eventually(t, "the replica to have the large value", func() bool { return env.doOnNode(c.Nodes[1], "STRLEN", "large") == int64(large) })
	env.writeAndAwaitReplicaRead("k", "v").sendCommand("GETRANGE", "large", "0", "-1")
	eventually(t, "the replica connection to be throttled", func() (throttled bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			for _, u := range l.watched {
				if u.role == roleReplica && u.throttled && !slices.Contains(l.readQueue, u) {
					throttled = true
					if l.closeSession(u.replica.current().session, closeKilled); !slices.Contains(l.readQueue, u) {
						t.Error("the replica connection is still throttled after its client was closed")
					}
				}
			}
		})
		return throttled
	})
	env.writeAndAwaitReplicaRead("k", "w")
}

// TestPartlyAnsweredBatchResetsReadPosition covers a replica that fails after the first of two
// replies. The client may have seen newer data than the other replicas have, so its next read
// needs the master's position.
func TestPartlyAnsweredBatchResetsReadPosition(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	a := env.writeAndAwaitReplicaRead("k", "v")
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			for s := range l.allSessions() {
				b := &readBatch{session: s, replica: &replicaConn{replInfo: replication.Info{Position: replication.Position{ID: 1, Offset: 1000}}}, cmds: []byte(encodePipeline("GET k", "GET k")), ids: make([]command.ID, 2), count: 2, answered: 1}
				*s.readPos, s.batch = readPosition{Position: replication.Position{ID: 1, Offset: 900}}, b
				keys := s.backend.master.keys
				now := keys.BeginQuery()
				if l.requeueBatch(b, false); s.readPos.sawAllKeys < now {
					t.Errorf("read position = %+v, want that of the master after epoch %d", s.readPos, now)
				}
			}
		})
	}
	a.expect(bulk("v"))
}

// TestReplicaReadsRequireInfoPermission checks that a user who may not run INFO, which reports
// replication offsets, reads from the master.
func TestReplicaReadsRequireInfoPermission(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	for _, n := range c.Nodes {
		env.doOnNode(n, "ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-info")
	}
	a := env.dial()
	a.doExpect(ok, "AUTH", "app", "secret")
	a.doExpect(ok, "SET", "k", "v")
	for range 20 {
		a.doExpect(bulk("v"), "GET", "k")
	}
	if n, _ := env.replicaReadCounts(); n != 0 {
		t.Errorf("the replica answered %d reads, want 0", n)
	}
}

// TestEvalROScriptIsLoadedOnMaster checks that EVALSHA works after an EVAL_RO, and that replicas
// answer later EVAL_RO calls of that script.
func TestEvalROScriptIsLoadedOnMaster(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	a := env.writeAndAwaitReplicaRead("k", "v")
	script := "return redis.call('GET', KEYS[1])"
	a.doExpect(bulk("v"), "EVAL_RO", script, "1", "k")
	a.doExpect(bulk("v"), "EVALSHA", fmt.Sprintf("%x", sha1.Sum([]byte(script))), "1", "k")
	before, _ := env.replicaReadCounts()
	for range 100 {
		a.doExpect(bulk("v"), "EVAL_RO", script, "1", "k")
	}
	if n, _ := env.replicaReadCounts(); n-before < 50 {
		t.Errorf("the replica answered %d of 100 calls, want at least 50", n-before)
	}
}

// A client that gets a new upstream during its batch has internal commands pending. Once they are
// answered, a command that waits for all earlier ones must not wait for them.
func TestRequeuedBatchFollowsAnsweredInternalCommand(t *testing.T) {
	env := newReplicaReadsEnv(t, redistest.New(t, redistest.Options{Replicas: 1}))
	a := env.writeAndAwaitReplicaRead("k", "v")
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			for s := range l.allSessions() {
				s.batch = &readBatch{session: s, replica: &replicaConn{}, cmds: []byte(encodeCommand("GET k")), count: 1}
				l.enqueueInternal(s, cmdPing)
				s.pending.Pop()
				l.sendSyntheticReplies(s)
				if l.requeueBatch(s.batch, true); s.pending != nil {
					t.Error("the client still awaits a reply from the master")
				}
			}
		})
	}
	a.expect(bulk("v"))
}
