package redismodel

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

func (w *modelWorld) expect(what string, got, want any) {
	if w.t.Helper(); got != want {
		w.t.Errorf("%s: got %#v, want %#v", what, got, want)
	}
}

// write sets a key on a node and returns the entry.
func (w *modelWorld) write(node int) *Entry {
	w.t.Helper()
	w.expect("SET", do(w.dial(node), "SET", "k", "v"), replyOK)
	return w.nodes[node].Last()
}

func TestExecutions(t *testing.T) {
	var got []string
	record := func(e *Execution) {
		index := -1
		if e.Entry != nil {
			index = e.Entry.Index
		}
		got = append(got, fmt.Sprintf("%s db=%d entry=%d tx=%d %c", e.Args[0], e.Conn.DB, index, e.Tx, e.Reply[0]))
	}
	withModel(t, Options{OnExecute: record}, 2, func(w *modelWorld) {
		for _, commands := range [][]string{
			{"BLPOP l 0", "BLPOP l 0.001"},
			{"set k 1", "GET", "EVALSHA $get.sha 1 k", "MULTI", "INCR k", "RPUSH l a", "SELECT 1", "GET k", "EXEC"},
			{"EVAL $fail 1 k v READONLY␣no", "PUBLISH c x", "DEL none", "MULTI", "nope", "EXEC"},
		} {
			w.dial(0).send(requests(commands...))
			w.pause()
		}
		w.expect("SET on the replica", do(w.dial(1), "SET", "k", "1"), errReadOnly)
		w.expect("the replica's last entry", w.nodes[1].Last(), w.nodes[0].Last())
		w.expect("the index before it", w.nodes[1].Last().Prev.Index, 2)
	})
	want := []string{
		"set db=0 entry=0 tx=0 +", "MULTI db=0 entry=-1 tx=0 +",
		"INCR db=0 entry=1 tx=1 :", "RPUSH db=0 entry=1 tx=1 :", "SELECT db=1 entry=-1 tx=1 +", "GET db=1 entry=-1 tx=1 $", "EXEC db=1 entry=1 tx=1 *",
		"BLPOP db=0 entry=2 tx=0 *", "BLPOP db=0 entry=-1 tx=0 *",
		"EVAL db=0 entry=3 tx=0 -", "PUBLISH db=0 entry=-1 tx=0 :", "DEL db=0 entry=-1 tx=0 :", "MULTI db=0 entry=-1 tx=0 +",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestLag(t *testing.T) {
	withModel(t, Options{}, 3, func(w *modelWorld) {
		master, fast, slow := w.nodes[0], w.nodes[1], w.nodes[2]
		slow.SetLag(100 * time.Millisecond)
		c, start := w.dial(0), w.net.Now()
		do(c, "SET", "k", "1")
		w.expect("WAIT 1", do(c, "WAIT", "1", "0"), ":1\r\n")
		w.expect("the slow replica has the write", slow.Has(master.Last()), false)
		w.expect("WAIT 2", do(c, "WAIT", "2", "0"), ":2\r\n")
		w.expect("time until both have acknowledged", (w.net.Now() - start).Round(10*time.Millisecond), 200*time.Millisecond)

		last := w.write(0)
		master.Kill()
		w.net.Sleep(time.Second)
		w.expect("the killed master has its last write", master.Has(last), true)
		w.expect("the fast replica has it", fast.Has(last), true)
		w.expect("the slow replica has it", slow.Has(last), false)
		w.expect("the link has been down for", slow.LinkDownFor().Round(10*time.Millisecond), time.Second)
	})
}

func TestPromotionDropsWhatIsNotApplied(t *testing.T) {
	withModel(t, Options{SyncDelay: time.Second, LoadTime: time.Second}, 2, func(w *modelWorld) {
		old, promoted := w.nodes[0], w.nodes[1]
		promoted.SetLag(100 * time.Millisecond)
		lost := w.write(0)
		promoted.ReplicaOf("")
		kept := w.write(1)
		old.ReplicaOf(promoted.Addr())
		w.net.Sleep(900 * time.Millisecond)
		w.expect("the new master has the lost write", promoted.Has(lost), false)
		w.expect("the old master has it before the transfer", old.Has(lost), true)
		w.net.Sleep(200 * time.Millisecond)
		w.expect("GET", do(w.dial(0), "GET", "k"), errLoading)
		w.await("the link", old.LinkUp)
		w.expect("the old master has the lost write", old.Has(lost), false)
		w.expect("it has the new master's write", old.Has(kept), true)
	})
}

func TestStalledLink(t *testing.T) {
	stalls := map[string]struct{ begin, end func(*modelWorld) }{
		"partition":      {func(w *modelWorld) { w.net.Partition(w.nodes[0].Host, w.nodes[1].Host) }, func(w *modelWorld) { w.net.Heal() }},
		"frozen master":  {func(w *modelWorld) { w.freeze(0) }, func(w *modelWorld) { w.thaw(0) }},
		"frozen replica": {func(w *modelWorld) { w.freeze(1) }, func(w *modelWorld) { w.thaw(1) }},
	}
	for name, stall := range stalls {
		for _, d := range []time.Duration{50 * time.Second, 70 * time.Second} {
			t.Run(fmt.Sprint(name, " ", d), func(t *testing.T) {
				withModel(t, Options{}, 2, func(w *modelWorld) {
					master, replica, short := w.nodes[0], w.nodes[1], d < time.Minute
					e := w.write(0)
					stall.begin(w)
					w.net.Sleep(d)
					w.expect("the replica has the write", replica.Has(e), master.frozen) // the kernel still sends it
					w.expect("its link is up", replica.LinkUp(), short || replica.frozen)
					w.expect("the master lists it", len(master.ReplicaAddrs()) == 1, short || master.frozen)
					stall.end(w)
					w.net.Sleep(choose(short, stallPoll, 2*time.Second))
					w.expect("the replica has the write afterwards", replica.Has(e), true)
					w.expect("replicas afterwards", len(master.ReplicaAddrs()), 1)
					w.expect("full syncs", master.fullSyncs, int64(1))
				})
			})
		}
	}
}

func TestFreeze(t *testing.T) {
	withModel(t, Options{}, 1, func(w *modelWorld) {
		n, calls := w.nodes[0], 0
		n.Freeze()
		n.Do(func() { calls++ })
		c := w.dial(0).(*modelWire)
		c.send(requests("PING"))
		w.net.Sleep(time.Second)
		w.expect("reply while frozen", c.poll(), "")
		w.expect("calls while frozen", calls, 0)
		n.Thaw()
		w.expect("reply", c.next(), "+PONG\r\n")
		w.expect("calls", calls, 1)

		n.Freeze()
		n.Do(func() { calls++ })
		unaccepted := w.dial(0)
		n.Kill()
		n.Start(Empty)
		w.expect("accepted connection", c.next(), closed)
		w.expect("unaccepted connection", unaccepted.next(), closed)
		w.expect("calls after the kill", calls, 1)
	})
}

func TestSlowScriptEnds(t *testing.T) {
	withModel(t, Options{}, 1, func(w *modelWorld) {
		n, c, other := w.nodes[0], w.dial(0), w.dial(0)
		c.send(requests("PING", "EVAL $slow 1 k v 1000", "INCR n"))
		w.pause()
		w.expect("responsive during the script", n.Responsive(), false)
		w.expect("GET behind the script", do(other, "GET", "k"), bulk("v"))
		w.expect("the script's client", c.next()+c.next()+c.next(), "+PONG\r\n"+bulk("v")+":1\r\n")

		c.send(requests("MULTI", "EVAL $slow 1 k w 6000", "EXEC"))
		w.pause()
		w.expect("GET after the threshold", do(other, "GET", "k"), errBusy)
		w.expect("the transaction", c.next()+c.next()+c.next(), "+OK\r\n+QUEUED\r\n"+bulks("w"))
		w.expect("GET afterwards", do(other, "GET", "k"), bulk("w"))
	})
}

func TestStart(t *testing.T) {
	withModel(t, Options{LoadTime: time.Second}, 1, func(w *modelWorld) {
		n := w.nodes[0]
		saved := w.write(0)
		n.Save()
		unsaved := w.write(0)
		for _, d := range []Data{AppendOnly, Snapshot, Empty} {
			runID := n.RunID()
			n.Kill()
			n.Start(d)
			w.expect("same run id", n.RunID() == runID, false)
			w.expect("has the saved write", n.Has(saved), d != Empty)
			w.expect("has the unsaved write", n.Has(unsaved), d == AppendOnly)
			w.expect("GET at once", do(w.dial(0), "GET", "k"), choose(d == Empty, "$-1\r\n", errLoading))
			w.net.Sleep(time.Second)
			w.expect("GET later", do(w.dial(0), "GET", "k"), choose(d == Empty, "$-1\r\n", bulk("v")))
		}
	})
}

func TestCursorBelongsToAProcess(t *testing.T) {
	withModel(t, Options{}, 2, func(w *modelWorld) {
		const keys = 100
		master, replica := w.dial(0), w.dial(1)
		for i := range keys {
			do(master, "SET", fmt.Sprint(i), "v")
		}
		w.pause()
		scan := func(first, rest wire) int {
			seen := map[string]bool{}
			for c, cursor := first, "68719476736"; cursor != "0"; c = rest { // 0 with a high bit set
				page := respclient.Decode(do(c, "SCAN", cursor, "COUNT", "30"))
				cursor = page.Elems[0].Text
				for _, key := range page.Elems[1].Elems {
					seen[key.Text] = true
				}
			}
			return len(seen)
		}
		w.expect("keys on the master", scan(master, master), keys)
		w.expect("keys on the replica", scan(replica, replica), keys)
		w.expect("a scan that moves misses keys", scan(master, replica) < keys, true)
	})
}

// TestReplicasConverge applies random faults and role changes in any state. When they end, all nodes
// must have the master's data.
func TestReplicasConverge(t *testing.T) {
	for seed := range uint64(200) {
		r := simnet.NewRand(seed, "faults")
		withModel(t, Options{SyncDelay: r.Between(0, time.Second), LoadTime: r.Between(0, time.Second)}, 3, func(w *modelWorld) {
			for range 100 {
				i := r.IntN(3)
				n, other := w.nodes[i], w.nodes[(i+1+r.IntN(2))%3]
				write := func() {
					if n.Running() {
						w.dial(i).send(requests("INCR k", "RPUSH l a b", simnet.Pick(r, "BLPOP l 1", "WAIT 2 100", "EVAL $slow 1 s v 300")))
					}
				}
				start := func() { n.Start(Data(r.IntN(3))) }
				simnet.Pick(r, write, write, write, start, start, n.Kill, n.Save, n.Freeze, n.Thaw, n.Thaw, w.net.Heal,
					func() { w.net.Partition(n.Host, other.Host) },
					func() { n.SetLag(r.Between(0, time.Second)) },
					func() { n.PauseWrites(r.Between(0, time.Second)) },
					func() { n.Do(func() { n.ReplicaOf(simnet.Pick(r, "", other.Addr())) }) },
				)()
				w.net.Sleep(simnet.Pick(r, 0, networkDelay, 300*time.Millisecond))
			}
			w.net.Heal()
			for _, n := range w.nodes {
				n.Thaw()
				n.Start(Snapshot)
			}
			w.net.Sleep(5 * time.Second)
			master := w.nodes[0]
			for _, n := range w.nodes {
				n.ReplicaOf(choose(n == master, "", master.Addr()))
			}
			w.net.Sleep(10 * time.Second)
			c := w.dial(0)
			do(c, "INCR", "k")
			w.expect(fmt.Sprint("seed ", seed, ": WAIT"), do(c, "WAIT", "2", "5000"), ":2\r\n")
			w.expect(fmt.Sprint("seed ", seed, ": replicas"), len(master.ReplicaAddrs()), 2)
			for _, n := range w.nodes {
				if !slices.Equal(n.history, master.history) || fmt.Sprint(n.dbs[0]) != fmt.Sprint(master.dbs[0]) {
					t.Errorf("seed %d: %s has other data than the master", seed, n.Host.Name)
				}
			}
		})
	}
}

func TestSettingsAfterRestart(t *testing.T) {
	withModel(t, Options{}, 2, func(w *modelWorld) {
		n, c := w.nodes[1], w.dial(1)
		n.SetConfig("replica-serve-stale-data", "no")
		n.SetUser("app", "secret")
		w.expect("CONFIG SET", do(c, "CONFIG", "SET", "replica-serve-stale-data", "yes"), replyOK)
		w.expect("REPLICAOF", do(c, "REPLICAOF", "NO", "ONE"), replyOK)
		w.kill(0)
		n.Kill()
		n.Start(Empty)
		c = w.dial(1)
		w.expect("master without CONFIG REWRITE", n.MasterAddr(), w.addr(0))
		w.expect("AUTH", do(c, "AUTH", "app", "secret"), replyOK)
		w.expect("GET", do(c, "GET", "k"), errMasterDown)
		w.expect("CLIENT ID", do(c, "CLIENT", "ID"), integer(n.Conns()[0].ID))
		w.expect("COMMAND", integer(len(respclient.Decode(do(c, "COMMAND")).Elems)), do(c, "COMMAND", "COUNT"))
	})
}
