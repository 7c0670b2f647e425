package proxy

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// acknowledged has clients hear of a write when so many replicas have it.
func acknowledged(by config.Replicas, within time.Duration) func(*config.Config) {
	return func(cfg *config.Config) {
		cfg.Listeners[0].Acknowledge, cfg.Listeners[0].AcknowledgeTimeout = by, config.Duration(within)
	}
}

// TestAcknowledgedMeansReplicated: nothing is said of a write that the replica does not
// have, nor of what comes behind it; and of reads at once.
func TestAcknowledgedMeansReplicated(t *testing.T) {
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Server: server, Replicas: 1})
			w := newWorld(t, c.Nodes[0].Addr, acknowledged(1, patience))
			a, b := w.dial(), w.dial()
			a.want(ok, "SET", "k", "0")
			must(t, c.Nodes[1].Freeze())
			b.want(bulk("0"), "GET", "k")
			a.send(lines("GET k", "SET k 1", "GET k", "MULTI", "INCR k", "EXEC", "SET k"))
			a.expect(bulk("0"))
			eventually(t, "the write to be executed", func() bool { return w.do(c.Nodes[0], "GET", "k") == "2" })
			a.silent(200 * time.Millisecond)
			b.want(bulk("2"), "GET", "k")
			must(t, c.Nodes[1].Thaw())
			a.expect(ok, bulk("1"), ok, queued, array(integer(2)))
			a.expectPrefix("-ERR wrong number of arguments")
		})
	}
}

// frozenReplica returns a client that waits for its writes to be confirmed by a replica, which has frozen
// since it has k, a large value.
func frozenReplica(t *testing.T) (w *world, c *redistest.Cluster, a *client, large string) {
	t.Helper()
	c = redistest.New(t, redistest.Options{Replicas: 1})
	w = newWorld(t, c.Nodes[0].Addr, acknowledged(1, patience))
	a, large = w.dial(), strings.Repeat("x", 1<<20)
	a.want(ok, "SET", "k", large)
	must(t, c.Nodes[1].Freeze())
	return w, c, a, large
}

// TestWhatReplicasDoNotGetIsAnsweredAtOnce, also in a transaction, and one that was not executed.
func TestWhatReplicasDoNotGetIsAnsweredAtOnce(t *testing.T) {
	w, c, a, large := frozenReplica(t)
	a.wantPrefix("$", "INFO", "server")
	a.want(array(bulk("maxmemory"), bulk("0")), "CONFIG", "GET", "maxmemory")
	a.send(lines("MULTI", "GET k", "PING", "EXEC"))
	a.expect(ok, queued, queued, array(bulk(large), pong))
	a.want(ok, "WATCH", "k")
	w.do(c.Nodes[0], "SET", "k", "v")
	a.send(lines("MULTI", "SET k 1", "EXEC"))
	a.expect(ok, queued, "*-1\r\n")
	a.want(bulk("v"), "GET", "k")
	must(t, c.Nodes[1].Thaw())
}

// TestUnconfirmedWriteIsSaidToBe, and nothing else changes for its client.
func TestUnconfirmedWriteIsSaidToBe(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newWorld(t, c.Nodes[0].Addr, acknowledged(config.AckAll, 300*time.Millisecond))
	a := w.dial()
	a.want(ok, "SET", "k", "0")
	must(t, c.Nodes[1].Freeze())
	a.send(lines("INCR k", "GET k"))
	a.expectPrefix("-UNCERTAIN executed, but 1 replicas did not confirm it within 300ms")
	a.expect(bulk("1"))
	must(t, c.Nodes[1].Thaw())
	a.want(integer(2), "INCR", "k")
	if n := w.counters().Unconfirmed; n != 1 {
		t.Errorf("%d are counted", n)
	}
}

// TestConfirmedByWhoIsNotPromoted: that a replica has a write says nothing once another one may be
// promoted, which may lack it. And what nobody will confirm delays no write to the new master.
func TestConfirmedByWhoIsNotPromoted(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	old, next, other := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	w := newWorld(t, old.Addr, acknowledged(1, patience), func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(patience) })
	a, b := w.dial(), w.dial()
	a.want(ok, "SET", "k", "0")
	w.do(next, "REPLICAOF", "NO", "ONE") // it gets nothing more
	must(t, other.Freeze())
	a.cmd("SET", "k", "1")
	eventually(t, "its reply to be withheld", func() (is bool) {
		w.onLoop(w.p.loops[0], func(l *loop) { is = len(l.backends[0].ackTrackers[0].sessions) > 0 })
		return is
	})
	w.overtake(next.Addr)
	must(t, other.Thaw())
	a.silent(200 * time.Millisecond)
	follow(t, other, next.Addr)
	w.move(next.Addr)
	a.expectPrefix("-UNCERTAIN executed, but the master was lost before 1 replicas confirmed it")
	b.want(ok, "SET", "k", "2")
}

// TestAllAreMoreThanTheSentinelsList: a replica that they do not list does not confirm in place of one
// that may be promoted.
func TestAllAreMoreThanTheSentinelsList(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	w := newWorld(t, c.Nodes[0].Addr, acknowledged(config.AckAll, patience))
	w.follow(c.Nodes[0], c.Nodes[1])
	eventually(t, "the other to follow", func() bool { return w.tracker.View().Attached() == 2 })
	must(t, c.Nodes[1].Freeze())
	a := w.dial()
	a.cmd("SET", "k", "1")
	eventually(t, "the write to be executed", func() bool { return w.do(c.Nodes[0], "GET", "k") == "1" })
	a.silent(200 * time.Millisecond)
	must(t, c.Nodes[1].Thaw())
	a.expect(ok)
}

// TestMasterThatWasRestarted says nothing about what it had written before.
func TestMasterThatWasRestarted(t *testing.T) {
	w, a, _ := twoNodes(t, acknowledged(1, patience))
	a.Handle("PUBLISH", redistest.Raw(":0\r\n"))
	a.Handle("WAIT", redistest.Raw(":0\r\n"))
	c := w.dial()
	c.cmd("INCR", "n")
	_, err := a.AwaitCommand(w.ctx, "WAIT")
	must(t, err)
	a.Update(func(st *redistest.NodeState) { st.RunID = strings.Repeat("1", 40) })
	a.Handle("WAIT", redistest.Raw(":1\r\n"))
	a.CloseConns()
	c.expectPrefix("-UNCERTAIN executed, but the master was lost")
	c.want(integer(1), "INCR", "n")
}

// TestRightsThatAskingNeeds are few. Without INFO, a master that stays in service is still believed.
func TestRightsThatAskingNeeds(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	_, err := c.Nodes[0].Do(t.Context(), "ACL", "SETUSER", "own", "on", ">p", "resetchannels", "-@all", "+spublish", "+role", "+wait", "&holdfast:wait")
	must(t, err)
	w := newWorld(t, c.Nodes[0].Addr, acknowledged(1, patience), func(cfg *config.Config) { cfg.Redis.Username, cfg.Redis.Password = "own", "p" })
	a := w.dial()
	a.want(ok, "SET", "k", "0")
	must(t, c.Nodes[1].Freeze())
	a.cmd("SET", "k", "1")
	eventually(t, "the write to be executed", func() bool { return w.do(c.Nodes[0], "GET", "k") == "1" })
	w.fence()
	w.abort()
	must(t, c.Nodes[1].Thaw())
	a.expect(ok)
}

// TestWhoCannotBeAskedIsNotAskedAllTheTime, though clients wait for the answer.
func TestWhoCannotBeAskedIsNotAskedAllTheTime(t *testing.T) {
	const limit = 500 * time.Millisecond
	w, a, _ := twoNodes(t, acknowledged(1, limit))
	a.Handle("PUBLISH", redistest.Raw("-NOPERM\r\n"))
	c := w.dial()
	c.cmd("INCR", "n")
	for range 20 {
		w.await(a, "INCR")
		w.dial().cmd("INCR", "n")
	}
	c.expectPrefix("-UNCERTAIN executed, but 1 replicas did not confirm it within 500ms")
	if n := a.CountCommands("PUBLISH"); n > int(limit/ackWaitTimeout)+2 {
		t.Errorf("asked %d times", n)
	}
}

// TestManyWaitTogether: one question is for everybody who waits by then.
func TestManyWaitTogether(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newWorld(t, c.Nodes[0].Addr, acknowledged(1, patience))
	var all sync.WaitGroup
	for i := range 50 {
		a := w.dial()
		all.Go(func() {
			key := "n" + strconv.Itoa(i)
			for n := 1; n <= 100; n += 2 {
				a.send(lines("INCR "+key, "INCR "+key, "GET "+key))
				a.expect(integer(n), integer(n+1), bulk(strconv.Itoa(n+1)))
			}
		})
	}
	all.Wait()
	asked := uint64(0)
	w.onLoop(w.p.loops[0], func(l *loop) { asked = l.backends[0].ackTrackers[0].requestSeq })
	if asked == 0 || asked > 2500 {
		t.Errorf("%d questions for 2500 pairs of writes", asked)
	}
	t.Logf("%d questions for 5000 writes", asked)
}

// TestLargeReplyToAWriteWaits, too, though it is passed on as it comes.
func TestLargeReplyToAWriteWaits(t *testing.T) {
	w, c, a, large := frozenReplica(t)
	a.cmd("GETDEL", "k")
	eventually(t, "it to be executed", func() bool { return w.do(c.Nodes[0], "EXISTS", "k") == int64(0) })
	a.silent(200 * time.Millisecond)
	must(t, c.Nodes[1].Thaw())
	a.expect(bulk(large))
	a.want(pong, "PING")
}

// TestTransactionThatSubscribesWaits: the reply to its EXEC has more elements than it announces.
func TestTransactionThatSubscribesWaits(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newWorld(t, c.Nodes[0].Addr, acknowledged(1, patience))
	a := w.dial()
	a.want(ok, "MULTI")
	a.want(queued, "INCR", "n")
	a.want(queued, "SUBSCRIBE", "a", "b", "c")
	must(t, c.Nodes[1].Freeze())
	a.cmd("EXEC")
	eventually(t, "it to be executed", func() bool { return w.do(c.Nodes[0], "GET", "n") == "1" })
	a.silent(200 * time.Millisecond)
	must(t, c.Nodes[1].Thaw())
	subscribed := func(channel string, n int) string { return array(bulk("subscribe"), bulk(channel), integer(n)) }
	a.expect(array(integer(1), subscribed("a", 1)), subscribed("b", 2), subscribed("c", 3))
	a.want(array(bulk("pong"), bulk("")), "PING")
}

// TestWithheldRepliesAreBounded, as those are that a client does not read.
func TestWithheldRepliesAreBounded(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newWorld(t, c.Nodes[0].Addr, acknowledged(1, patience), func(cfg *config.Config) {
		cfg.Limits.ClientBuffer, cfg.Hold.MaxBytes = 64<<10, 64<<10
	})
	a := w.dial()
	a.want(ok, "SET", "k", strings.Repeat("x", 1<<20))
	must(t, c.Nodes[1].Freeze())
	a.send(line("INCR n") + strings.Repeat(line("GET k"), 10))
	eventually(t, "the client to be cut", func() bool { return w.counters().Closed["slow"] == 1 })
	must(t, c.Nodes[1].Thaw())
}

// TestQuestionThatFailsIsAskedOnANewConnection, and no stray reply is taken for its answer.
func TestQuestionThatFailsIsAskedOnANewConnection(t *testing.T) {
	confirms := redistest.Raw(integer(1))
	for name, fails := range map[string]redistest.Handler{
		"no answer":   redistest.Hang,
		"closed":      func(c *redistest.Conn, _ []string) { c.Close() },
		"two answers": redistest.Raw(integer(1) + integer(1)),
		"nonsense":    redistest.Raw("nonsense\r\n"),
		"endless":     redistest.Raw("$100000000\r\n" + strings.Repeat("x", 2*maxBufferedReply)),
	} {
		t.Run(name, func(t *testing.T) {
			w, a, _ := twoNodes(t, acknowledged(1, patience))
			a.Handle("PUBLISH", redistest.Raw(integer(0)))
			a.Handle("WAIT", redistest.Sequence(confirms, fails, confirms))
			c := w.dial()
			c.want(ok, "SET", "k", "1")
			c.want(ok, "SET", "k", "2")
			if n := a.CountCommands("WAIT"); n < 3 {
				t.Errorf("acknowledged after %d questions", n)
			}
		})
	}
}

// TestTimeoutHoldsWhileAQuestionIsOpen: a master that does not answer it prolongs nothing.
func TestTimeoutHoldsWhileAQuestionIsOpen(t *testing.T) {
	w, a, _ := twoNodes(t, acknowledged(1, 50*time.Millisecond), func(cfg *config.Config) { cfg.Sentinel.Timeout = config.Duration(time.Minute) })
	a.Handle("PUBLISH", redistest.Hang)
	w.dial().wantPrefix("-UNCERTAIN executed", "SET", "k", "1")
}

// TestQuestionThatIsOpenAtTheEnd: its connection is closed, as the test's end checks.
func TestQuestionThatIsOpenAtTheEnd(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newWorld(t, c.Nodes[0].Addr, acknowledged(1, patience))
	a := w.dial()
	a.want(ok, "SET", "k", "0")
	must(t, c.Nodes[1].Freeze())
	a.cmd("INCR", "k")
	eventually(t, "the write to be executed", func() bool { return w.do(c.Nodes[0], "GET", "k") == "1" })
	a.nc.Close()
	w.stop()
	must(t, c.Nodes[1].Thaw())
}

// silent fails if anything comes within that time.
func (c *client) silent(d time.Duration) {
	c.t.Helper()
	c.nc.SetReadDeadline(time.Now().Add(d))
	room := make([]byte, 100)
	if n, _ := c.nc.Read(room); n > 0 || len(c.in) > 0 {
		c.t.Errorf("%q comes too early", cropped(string(c.in)+string(room[:n])))
	}
}

// TestClientLeavesBeforeALargeReplyToItsWrite: nothing of that reply is kept, and nothing is to be
// written when replicas have confirmed it.
func TestClientLeavesBeforeALargeReplyToItsWrite(t *testing.T) {
	w, c, other, large := frozenReplica(t)
	must(t, c.Nodes[1].Thaw())
	for i := range 5 {
		a := w.dial()
		a.want(pong, "PING")
		a.send(strings.Repeat(line("GETEX k EX 1000"), 20) + line("BLPOP never 0"))
		a.reset()
		other.want(integer(i+1), "INCR", "n")
	}
	other.want(bulk(large), "GETEX", "k", "EX", "1000")
}

// TestManySmallWithheldRepliesAreBounded: what is noted about each counts, too.
func TestManySmallWithheldRepliesAreBounded(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newWorld(t, c.Nodes[0].Addr, acknowledged(1, time.Minute), func(cfg *config.Config) {
		cfg.Limits.ClientBuffer, cfg.Hold.MaxBytes = 4<<10, 64<<10
	})
	a := w.dial()
	a.want(ok, "SET", "k", "v")
	must(t, c.Nodes[1].Freeze())
	a.nc.Write([]byte(strings.Repeat(line("SET k v"), w.p.maxOutputBytes/len(ok)/5))) // fails if the client is cut before the end
	eventually(t, "the client to be cut", func() bool { return w.counters().Closed["slow"] == 1 })
	must(t, c.Nodes[1].Thaw())
}

var withheldValue = strings.Repeat("x", 1<<20)

// withheldReply returns a client whose write is executed, and waits for the frozen replica.
func withheldReply(t *testing.T) (w *world, replica *redistest.Node, a *client) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w = newWorld(t, c.Nodes[0].Addr, acknowledged(1, patience), longDrain, longFence)
	a = w.dial()
	a.want(ok, "SET", "k", withheldValue)
	must(t, c.Nodes[1].Freeze())
	a.cmd("GETDEL", "k")
	eventually(t, "the reply to be withheld", func() (is bool) {
		w.p.forEachSession(func(_ *loop, s *session) { is = s.out.unconfirmed != nil && s.pending == nil })
		return is
	})
	return w, c.Nodes[1], a
}

// TestHalfCloseDuringAFenceLosesNoReply: only commands that wait are dropped.
func TestHalfCloseDuringAFenceLosesNoReply(t *testing.T) {
	w, replica, a := withheldReply(t)
	w.fence()
	w.applied()
	a.cmd("SET", "k", "2")
	a.shutWrite()
	eventually(t, "its end to be noticed", func() bool {
		open := false
		w.p.forEachSession(func(_ *loop, s *session) { open = !s.in.peerClosed })
		return !open
	})
	w.abort()
	must(t, replica.Thaw())
	a.expect(bulk(withheldValue))
	a.expectEnd()
}

// TestWithheldReplyKeepsNobodyOutOfADrain: the listener closes after it.
func TestWithheldReplyKeepsNobodyOutOfADrain(t *testing.T) {
	w, replica, a := withheldReply(t)
	done := w.drain()
	w.dial().want(pong, "PING")
	must(t, replica.Thaw())
	a.expect(bulk(withheldValue))
	w.ends(done)
}
