package proxy

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/sentinel"
)

// witness is a client that knows what it has seen of counters, which only grow.
type witness struct {
	c    *client
	seen map[string]int
	read int
	back int // so often it has found less than it had seen
}

// counters are those that all witnesses read and write.
const sharedCounters = 8

// step sends some commands together, in so many of a hundred cases also writes, and judges the replies.
func (w *witness) step(rng *rand.Rand, writes int) error {
	var out strings.Builder
	var keys []string
	writing := rng.IntN(100) < writes
	for range 1 + rng.IntN(32) {
		key := "n" + strconv.Itoa(rng.IntN(sharedCounters))
		if keys = append(keys, key); writing && rng.IntN(4) == 0 {
			out.WriteString(line("INCR " + key))
		} else {
			out.WriteString(line("GET " + key))
		}
	}
	if _, err := w.c.nc.Write([]byte(out.String())); err != nil {
		return err
	}
	for _, key := range keys {
		reply, err := w.c.next()
		if err != nil {
			return err
		}
		n, bad := valueOf(reply)
		if bad {
			return fmt.Errorf("answered %q", reply)
		}
		if w.read++; n < w.seen[key] {
			w.back++
		}
		w.seen[key] = n
	}
	return nil
}

// valueOf is the number in a reply, 0 in a null.
func valueOf(reply string) (n int, bad bool) {
	parts := strings.Split(strings.TrimSuffix(reply, "\r\n"), "\r\n")
	text := parts[len(parts)-1]
	if text == "$-1" {
		return 0, false
	}
	n, err := strconv.Atoi(strings.TrimPrefix(text, ":"))
	return n, err != nil
}

// lagging has all replicas follow their master by way of relays.
func lagging(t *testing.T, c *redistest.Cluster, delays ...time.Duration) (relays []*redistest.Relay) {
	t.Helper()
	for i, d := range delays {
		r, err := redistest.NewRelay(c.Nodes[0].Addr, d)
		must(t, err)
		t.Cleanup(r.Close)
		follow(t, c.Nodes[1+i], r.Addr())
		relays = append(relays, r)
	}
	return relays
}

// witnessed has witnesses go on for a while and returns what they have read and how often they went
// back in time.
func (w *world) witnessed(n, writes int, whilst func()) (read, back int) {
	w.t.Helper()
	var all sync.WaitGroup
	var over atomic.Bool
	witnesses := make([]*witness, n)
	for i := range witnesses {
		k := &witness{c: w.dial(), seen: map[string]int{}}
		witnesses[i] = k
		all.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(i), 1))
			for !over.Load() {
				if err := k.step(rng, writes); err != nil {
					w.t.Errorf("a client: %v", err)
					return
				}
				time.Sleep(time.Duration(rng.IntN(4)) * time.Millisecond)
			}
		})
	}
	whilst()
	over.Store(true)
	all.Wait()
	for _, k := range witnesses {
		read += k.read
		back += k.back
	}
	return read, back
}

// TestReadsNeverGoBackInTime, though replicas lag, each by another time, and one jumps back to
// what another has. That these witnesses would notice shows a listener that promises nothing.
func TestReadsNeverGoBackInTime(t *testing.T) {
	enough, _ := strconv.ParseUint(os.Getenv("HOLDFAST_TEST_READS"), 10, 64) // so many at replicas, if set
	for _, server := range redistest.AvailableServers(t) {
		for _, promise := range []config.Consistency{config.BySession, config.Eventual} {
			t.Run(server+"/"+string(promise), func(t *testing.T) {
				c := redistest.New(t, redistest.Options{Server: server, Replicas: 2})
				w := newReading(t, c, func(cfg *config.Config) { cfg.Listeners[0].Consistency = promise })
				relays := lagging(t, c, time.Millisecond, 5*time.Millisecond)
				read, back := w.witnessed(20, 2, func() {
					for i, done := 0, uint64(0); i < 3 || done < enough; i++ {
						time.Sleep(200 * time.Millisecond)
						relays[0].SetDelay(time.Duration(rand.IntN(10)) * time.Millisecond)
						jump(t, c.Nodes[1], c.Nodes[2], relays[0].Addr())
						done, _ = w.readAt()
					}
				})
				n, old := w.readAt()
				t.Logf("%d reads, %d at replicas, %d too old, %d back in time", read, n, old, back)
				switch {
				case promise == config.BySession && back > 0:
					t.Errorf("%d of %d answers were older than what their client had seen", back, read)
				case promise == config.Eventual && back == 0:
					t.Error("nobody has noticed how far replicas lag")
				case n < uint64(read)/10:
					t.Errorf("replicas have answered %d of %d", n, read)
				}
			})
		}
	}
}

// TestWitnessesNoticeALiar: a replica that lags and says that it does not makes clients go back in time.
func TestWitnessesNoticeALiar(t *testing.T) {
	if secured {
		t.Skip("nobody can change what is said over TLS")
	}
	c := redistest.New(t, redistest.Options{Replicas: 1})
	liar, err := redistest.NewRelay(c.Nodes[1].Addr, 0)
	must(t, err)
	t.Cleanup(liar.Close)
	offset := regexp.MustCompile(`slave_repl_offset:\d+`)
	liar.SetRewrite(func(said []byte) {
		for _, at := range offset.FindAllIndex(said, -1) {
			number := said[at[0]+len("slave_repl_offset:") : at[1]]
			copy(number, strings.Repeat("9", len(number)))
		}
	})
	_, port, _ := strings.Cut(liar.Addr(), ":")
	w := newWorld(t, c.Nodes[0].Addr, fromReplicas)
	w.do(c.Nodes[1], "CONFIG", "SET", "replica-announce-port", port)
	lagging(t, c, 10*time.Millisecond)
	w.sentinel.Update(func(st *redistest.SentinelState) {
		st.Masters[masterName].Replicas = []redistest.PeerState{{Addr: liar.Addr(), ID: c.Nodes[1].Name}}
	})
	eventually(t, "the replica to be known", func() bool { return countLinkedReplicas(w.tracker.View()) == 1 })
	_, back := w.witnessed(20, 20, func() {
		eventually(t, "it to have answered often", func() bool { n, _ := w.readAt(); return n > 10_000 })
	})
	if back == 0 {
		t.Error("nobody has noticed")
	}
}

// jump has a replica follow another one for a moment, which is behind it, and then its master
// again: it takes over older data, twice.
func jump(t *testing.T, n, other *redistest.Node, back string) {
	t.Helper()
	follow(t, n, other.Addr)
	follow(t, n, back)
}

func follow(t *testing.T, n *redistest.Node, addr string) {
	t.Helper()
	host, port, _ := strings.Cut(addr, ":")
	_, err := n.Do(t.Context(), "REPLICAOF", host, port)
	must(t, err)
	eventually(t, "the replica to follow "+addr, func() bool {
		info, err := n.Info(t.Context(), "replication")
		return err == nil && info["master_link_status"] == "up"
	})
}

// TestReadersDoNotNoticeACrash: while there is no master, who only reads goes on, and finds
// nothing older than before.
func TestReadersDoNotNoticeACrash(t *testing.T) {
	w, c := realCluster(t, config.Confirmed, fromReplicas)
	follows := func(n *redistest.Node) func() bool {
		return func() bool {
			return countLinkedReplicas(w.tracker.View()) == len(c.Nodes)-1 && w.do(n, "GET", "k") == "7"
		}
	}
	w.dial().want(ok, "SET", "k", "7")
	eventually(t, "a replica to follow", follows(c.Nodes[1]))
	eventually(t, "the other to follow", follows(c.Nodes[2]))
	var all sync.WaitGroup
	var over atomic.Bool
	var longest, meanwhile, late atomic.Int64
	all.Go(func() { // how late the machine itself lets somebody go on
		for last := time.Now(); !over.Load(); last = time.Now() {
			time.Sleep(time.Millisecond)
			late.Store(max(late.Load(), int64(time.Since(last))))
		}
	})
	for range 10 {
		a := w.reader("k", "7")
		all.Go(func() {
			for last := time.Now(); !over.Load(); last = time.Now() {
				a.want(bulk("7"), "GET", "k")
				if longest.Store(max(longest.Load(), int64(time.Since(last)))); !w.tracker.View().Serving() {
					meanwhile.Add(1)
				}
				time.Sleep(time.Millisecond)
			}
		})
	}
	c.Nodes[0].Kill()
	w.believe("without a master", func(v *sentinel.View) bool { return !v.Serving() })
	w.believe("with another", func(v *sentinel.View) bool { return v.Serving() && v.Master != c.Nodes[0].Addr })
	w.dial().want(ok, "SET", "k", "7")
	over.Store(true)
	all.Wait()
	t.Logf("%d reads without a master; the longest took %v, a sleep of 1ms up to %v", meanwhile.Load(), time.Duration(longest.Load()), time.Duration(late.Load()))
	if meanwhile.Load() < 100 {
		t.Errorf("only %d reads were answered while there was no master", meanwhile.Load())
	}
}
