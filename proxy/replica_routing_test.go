package proxy

import (
	"crypto/sha1"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/sentinel"
)

// fromReplicas has clients read from replicas.
func fromReplicas(cfg *config.Config) {
	l := &cfg.Listeners[0]
	l.Mode, l.Reads = config.Shared, config.FromReplicas
}

// newReading starts a proxy in front of a master and its replicas, which a scripted Sentinel
// names, and waits until they may be read from.
func newReading(t testing.TB, c *redistest.Cluster, changes ...func(*config.Config)) *world {
	t.Helper()
	w := newWorld(t, c.Nodes[0].Addr, append([]func(*config.Config){fromReplicas}, changes...)...)
	w.follow(c.Nodes[0], c.Nodes[1:]...)
	return w
}

// follow has the Sentinel name a master's replicas.
func (w *world) follow(master *redistest.Node, replicas ...*redistest.Node) {
	w.t.Helper()
	w.sentinel.Update(func(st *redistest.SentinelState) {
		m := st.Masters[masterName]
		m.Replicas = nil
		for _, n := range replicas {
			m.Replicas = append(m.Replicas, redistest.PeerState{Addr: n.Addr, ID: n.Name})
		}
	})
	eventually(w.t, "the replicas to be known", func() bool { return countLinkedReplicas(w.tracker.View()) == len(replicas) })
}

// readAt is how many commands replicas have answered.
func (w *world) readAt() (n, old uint64) {
	w.settled()
	m := w.p.masters[0]
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.replicaReads {
		n += c.answered.Load()
		old += c.tooOld.Load()
	}
	return n, old
}

// reader is a client that has written a key and is answered by replicas by now.
func (w *world) reader(key, value string) *client {
	w.t.Helper()
	a := w.dial()
	a.want(ok, "SET", key, value)
	before, _ := w.readAt()
	eventually(w.t, "a replica to answer", func() bool {
		a.want(bulk(value), "GET", key)
		n, _ := w.readAt()
		return n > before
	})
	return a
}

// TestReadsGoToReplicas, and the master has nothing to do with them.
func TestReadsGoToReplicas(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	w := newReading(t, c)
	a := w.reader("k", "v")
	before, _ := w.readAt()
	for range 100 {
		a.send(lines("GET k", "EXISTS k", "GET none"))
		a.expect(bulk("v"), integer(1), "$-1\r\n")
	}
	n, old := w.readAt()
	t.Logf("%d of 300, %d too old", n-before, old)
	if n-before != 300 {
		t.Errorf("replicas have answered %d of 300 reads; %d were too old", n-before, old)
	}
}

// TestReadsAfterAMessage are of data that are as new: what a client hears while it is subscribed may be
// about a write that no replica has yet.
func TestReadsAfterAMessage(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newReading(t, c)
	link := lagging(t, c, 0)[0]
	a, b := w.dial(), w.dial()
	b.want(ok, "SET", "k", "0")
	eventually(t, "a replica to answer", func() bool { a.want(bulk("0"), "GET", "k"); n, _ := w.readAt(); return n > 0 })
	a.cmd("SUBSCRIBE", "ch")
	a.expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	link.SetDelay(time.Second)
	b.want(ok, "SET", "k", "1")
	b.want(integer(1), "PUBLISH", "ch", "k has changed")
	a.expect(array(bulk("message"), bulk("ch"), bulk("k has changed")))
	a.cmd("UNSUBSCRIBE", "ch")
	a.expect(array(bulk("unsubscribe"), bulk("ch"), integer(0)))
	a.want(bulk("1"), "GET", "k")
}

// TestReadsGoOnWithoutAMaster, of clients that want nothing else; what writes waits, and all
// that is behind it.
func TestReadsGoOnWithoutAMaster(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	w := newReading(t, c)
	a, b := w.reader("a", "1"), w.reader("b", "1")
	w.fence()
	for range 10 {
		a.want(bulk("1"), "GET", "a")
	}
	b.send(lines("GET b", "INCR b", "GET b"))
	b.silent(100 * time.Millisecond)
	a.want(bulk("1"), "GET", "a")
	w.abort()
	b.expect(bulk("1"), integer(2), bulk("2"))

	c.Nodes[0].Kill()
	w.believe("without a master", func(v *sentinel.View) bool { return !v.Serving() })
	for range 10 {
		a.want(bulk("1"), "GET", "a")
	}
	_, err := c.Nodes[1].Do(t.Context(), "REPLICAOF", "NO", "ONE")
	must(t, err)
	a.want(bulk("1"), "GET", "a")
	follow(t, c.Nodes[2], c.Nodes[1].Addr)
	a.want(bulk("1"), "GET", "a")
	w.move(c.Nodes[1].Addr)
	w.follow(c.Nodes[1], c.Nodes[2])
	for _, k := range []*client{a, b} {
		k.want(ok, "SET", "c", "3")
		k.want(bulk("3"), "GET", "c")
	}
	w.reader("c", "4")
}

// TestReadersFindTheReplicaThatIsLeft while there is no master: one replica hangs with reads in
// flight, and the other one is promoted and closes its connections, as Sentinel has it do.
func TestReadersFindTheReplicaThatIsLeft(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	w := newReading(t, c)
	var all []*client
	for range 20 {
		all = append(all, w.reader("k", "v"))
	}
	everybody := func() {
		t.Helper()
		for _, a := range all {
			a.cmd("GET", "k")
		}
		for _, a := range all {
			a.expect(bulk("v"))
		}
	}
	c.Nodes[0].Kill()
	w.believe("without a master", func(v *sentinel.View) bool { return !v.Serving() })
	for _, n := range c.Nodes[1:] {
		eventually(t, "the replica to notice", func() bool {
			info, err := n.Info(t.Context(), "replication")
			return err == nil && info["master_link_status"] == "down"
		})
	}
	everybody()
	must(t, c.Nodes[1].Freeze())
	defer c.Nodes[1].Thaw()
	everybody()
	everybody()
	_, err := c.Nodes[2].Do(t.Context(), "REPLICAOF", "NO", "ONE")
	must(t, err)
	_, err = c.Nodes[2].Do(t.Context(), "CLIENT", "KILL", "TYPE", "normal")
	must(t, err)
	everybody()
	if v := w.tracker.View(); v.Serving() {
		t.Errorf("there is a master: %+v", v)
	}
}

// TestReplicaThatAnswersNobody now: without a master, who reads finds the other one.
func TestReplicaThatAnswersNobody(t *testing.T) {
	nobodyLeaves(t) // who does asks the master next
	c := redistest.New(t, redistest.Options{Replicas: 2})
	w := newReading(t, c)
	a := w.reader("k", "v")
	for _, n := range c.Nodes[1:] {
		w.do(n, "CONFIG", "SET", "replica-serve-stale-data", "no")
	}
	c.Nodes[0].Kill()
	w.believe("without a master", func(v *sentinel.View) bool { return !v.Serving() })
	w.do(c.Nodes[2], "CONFIG", "SET", "replica-serve-stale-data", "yes")
	for range 10 {
		a.want(bulk("v"), "GET", "k")
	}
	w.do(c.Nodes[2], "CONFIG", "SET", "replica-serve-stale-data", "no")
	a.cmd("GET", "k")
	a.silent(50 * time.Millisecond)
	w.do(c.Nodes[1], "REPLICAOF", "NO", "ONE")
	w.move(c.Nodes[1].Addr)
	a.expect(bulk("v"))
}

// TestReplicaTakesNobodyWithIt: one dies, one is frozen, and clients go on reading.
func TestReplicaTakesNobodyWithIt(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	w := newReading(t, c)
	var all []*client
	for range 10 {
		all = append(all, w.reader("k", "v"))
	}
	for _, harm := range []func(){
		c.Nodes[1].Kill,
		func() { must(t, c.Nodes[2].Freeze()) },
	} {
		for i, a := range all {
			if i == len(all)/2 {
				harm()
			}
			a.send(lines("GET k", "GET k"))
		}
		for _, a := range all {
			a.expect(bulk("v"), bulk("v"))
			a.want(bulk("v"), "GET", "k")
		}
	}
	must(t, c.Nodes[2].Thaw())
}

// TestReplicaThatLaggedOnceIsReadFromAgain, by clients that read all the time while others write.
func TestReplicaThatLaggedOnceIsReadFromAgain(t *testing.T) {
	long(t)
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newReading(t, c)
	a, b := w.reader("k", "v"), w.dial()
	w.onLoop(w.p.loops[0], func(l *loop) {
		for _, crew := range l.backends[0].replicaPools {
			for _, r := range crew.conns {
				r.lag = time.Second
			}
		}
	})
	b.want(ok, "SET", "n", "0")
	a.want(ok, "SET", "k", "v")
	before, _ := w.readAt()
	eventually(t, "the replica to answer", func() bool {
		b.wantPrefix(":", "INCR", "n")
		a.want(bulk("v"), "GET", "k")
		n, _ := w.readAt()
		return n > before
	})
}

// TestReplicasThatAreNeverPromoted are not read from, if the listener says so.
func TestReplicasThatAreNeverPromoted(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	w := newReading(t, c, func(cfg *config.Config) { cfg.Listeners[0].SkipPriority0 = true })
	w.sentinel.Update(func(st *redistest.SentinelState) {
		st.Masters[masterName].Replicas[0].Fields = map[string]string{"slave-priority": "0"}
	})
	eventually(t, "its priority to be known", func() bool {
		return slices.ContainsFunc(w.tracker.View().Replicas(), func(r sentinel.Replica) bool { return r.Priority == 0 })
	})
	a := w.reader("k", "v")
	for range 100 {
		a.want(bulk("v"), "GET", "k")
	}
	for _, r := range w.p.Stats().Masters[0].Reads {
		if r.Address != c.Nodes[2].Addr {
			t.Errorf("%s has answered %d", r.Address, r.Answered)
		}
	}
}

// TestFunctionsThatOnlyReadGoToReplicas, and all others to the master, even if a replica would
// execute them, and if what only read before has been replaced.
func TestFunctionsThatOnlyReadGoToReplicas(t *testing.T) {
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Server: server, Replicas: 1})
			w := newReading(t, c)
			w.do(c.Nodes[1], "CONFIG", "SET", "replica-read-only", "no")
			library := func(flags string) {
				w.do(c.Nodes[0], "FUNCTION", "LOAD", "REPLACE", "#!lua name=lib\n"+
					"redis.register_function('incr', function(keys) return redis.call('INCR', keys[1]) end)\n"+
					"redis.register_function{function_name='get', callback=function(keys) "+
					"if redis.call('GET', keys[1]) == '3' then return redis.call('INCR', keys[1]) end "+
					"return redis.call('GET', keys[1]) end, flags={"+flags+"}}")
			}
			library("'no-writes'")
			a := w.reader("k", "1")
			before, _ := w.readAt()
			for range 100 {
				a.send(lines("GET k", "FCALL get 1 k", "fcall get 1 k", "FCALL_RO get 1 k"))
				a.expect(bulk("1"), bulk("1"), bulk("1"), bulk("1"))
			}
			if n, _ := w.readAt(); n-before < 300 {
				t.Errorf("the replica has answered %d of 400", n-before)
			}
			a.send(lines("GET k", "FCALL incr 1 k", "GET k"))
			a.expect(bulk("1"), integer(2), bulk("2"))
			a.want(integer(3), "FCALL", "incr", "1", "k")
			library("")
			a = w.reader("k", "3")
			a.want(integer(4), "FCALL", "get", "1", "k")
			a.wantPrefix("-", "FCALL_RO", "incr", "1", "k")
			for _, n := range c.Nodes {
				eventually(t, "both nodes to have the same", func() bool { return w.do(n, "GET", "k") == "4" })
			}
		})
	}
}

// TestNobodyWaitsBehindASlowRead of a stranger's at a replica, and the one who has asked for it
// gets it from there.
func TestNobodyWaitsBehindASlowRead(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newReading(t, c)
	a, b := w.reader("a", "1"), w.reader("b", "1")
	script := "local t = redis.call('time') repeat local u = redis.call('time') until (u[1]-t[1])*1000000+u[2]-t[2] > 1500000 return 7"
	a.cmd("EVAL_RO", script, "0")
	w.onLoop(w.p.loops[0], func(*loop) {}) // it is written
	b.want(bulk("1"), "GET", "b")
	a.silent(10 * time.Millisecond) // the other's reply came first
	a.expect(integer(7))
}

// TestLargeReadsFromReplicas are passed on as they come.
func TestLargeReadsFromReplicas(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newReading(t, c)
	large := strings.Repeat("x", 400<<10)
	w.dial().want(ok, "SET", "large", large)
	eventually(t, "the replica to have it", func() bool { return w.do(c.Nodes[1], "STRLEN", "large") == int64(len(large)) })
	a := w.reader("k", "v")
	for range 20 {
		a.send(lines("GET k", "GET large", "GET k", "GET large"))
		a.expect(bulk("v"), bulk(large), bulk("v"), bulk(large))
	}
	if n, _ := w.readAt(); n < 20 {
		t.Errorf("the replica has answered %d", n)
	}
}

// TestClosedWhileAReplicaWaitedForIt: a replica is not read while its only client does not keep up,
// and is read again when holdfast closes that client.
func TestClosedWhileAReplicaWaitedForIt(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newReading(t, c)
	const large = 8 << 20
	w.do(c.Nodes[0], "SETRANGE", "large", large-1, "x")
	eventually(t, "the replica to have it", func() bool { return w.do(c.Nodes[1], "STRLEN", "large") == int64(large) })
	w.reader("k", "v").cmd("GETRANGE", "large", "0", "-1")
	eventually(t, "the replica to be halted", func() (halted bool) {
		w.onLoop(w.p.loops[0], func(l *loop) {
			for _, r := range l.replicas.active {
				if r.throttled {
					halted = true
					if l.closeSession(r.inFlight[r.head].session, closeKilled); r.throttled {
						t.Error("the replica waits for nobody")
					}
				}
			}
		})
		return halted
	})
	w.reader("k", "w")
}

// TestHalfAnsweredByAReplica: who has had the first of two answers from a replica that fails then may
// have seen newer data there than the other replicas have.
func TestHalfAnsweredByAReplica(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newReading(t, c)
	a := w.reader("k", "v")
	for _, l := range w.p.loops {
		w.onLoop(l, func(l *loop) {
			for s := range l.allSessions() {
				b := &readBatch{session: s, replica: &replicaConn{replInfo: replicationInfo{replPosition: replPosition{1, 1000}}}, cmds: []byte(lines("GET k", "GET k")), count: 2, answered: 1}
				s.readPos = readPosition{replPosition: replPosition{1, 900}, batch: b}
				if l.replicas.requeueBatch(b, false); s.readPos.replPosition != unknownPosition {
					t.Errorf("it has seen %+v", s.readPos.replPosition)
				}
			}
		})
	}
	a.expect(bulk("v"))
}

// TestReadsNeedLeaveToAsk: a user who may not ask how far nodes are reads from the master.
func TestReadsNeedLeaveToAsk(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newReading(t, c)
	for _, n := range c.Nodes {
		w.do(n, "ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-info")
	}
	a := w.dial()
	a.want(ok, "AUTH", "app", "secret")
	a.want(ok, "SET", "k", "v")
	for range 20 {
		a.want(bulk("v"), "GET", "k")
	}
	if n, _ := w.readAt(); n != 0 {
		t.Errorf("the replica has answered %d", n)
	}
}

// TestTheMasterHasTheScriptsOfReaders: EVALSHA works after an EVAL_RO, which replicas may answer
// from then on.
func TestTheMasterHasTheScriptsOfReaders(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newReading(t, c)
	a := w.reader("k", "v")
	script := "return redis.call('GET', KEYS[1])"
	a.want(bulk("v"), "EVAL_RO", script, "1", "k")
	a.want(bulk("v"), "EVALSHA", fmt.Sprintf("%x", sha1.Sum([]byte(script))), "1", "k")
	before, _ := w.readAt()
	for range 100 {
		a.want(bulk("v"), "EVAL_RO", script, "1", "k")
	}
	if n, _ := w.readAt(); n-before < 50 {
		t.Errorf("the replica has answered %d of 100", n-before)
	}
}
