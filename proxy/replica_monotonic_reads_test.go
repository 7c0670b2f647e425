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
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// monotonicClient reads and increments counters, and detects reads that return less than it has
// already seen.
type monotonicClient struct {
	c        *client
	seen     map[string]int
	numReads int
	numStale int // reads that returned less than an earlier reply
}

// numCounterKeys is the number of counters that all monotonicClients share.
const numCounterKeys = 8

// runPipeline sends a random pipeline and checks the replies. writePercent percent of the pipelines
// may contain writes.
func (mc *monotonicClient) runPipeline(rng *rand.Rand, writePercent int) error {
	var out strings.Builder
	var keys []string
	writing := rng.IntN(100) < writePercent
	for range 1 + rng.IntN(32) {
		key := "n" + strconv.Itoa(rng.IntN(numCounterKeys))
		if keys = append(keys, key); writing && rng.IntN(4) == 0 {
			out.WriteString(encodeCommand("INCR " + key))
		} else {
			out.WriteString(encodeCommand("GET " + key))
		}
	}
	if _, err := mc.c.nc.Write([]byte(out.String())); err != nil {
		return err
	}
	for _, key := range keys {
		reply, err := mc.c.tryRead()
		if err != nil {
			return err
		}
		n, invalid := parseCounterReply(reply)
		if invalid {
			return fmt.Errorf("unexpected reply %q", reply)
		}
		if mc.numReads++; n < mc.seen[key] {
			mc.numStale++
		}
		mc.seen[key] = n
	}
	return nil
}

// parseCounterReply returns the number in a reply, or 0 for a null reply.
func parseCounterReply(reply string) (n int, invalid bool) {
	parts := strings.Split(strings.TrimSuffix(reply, "\r\n"), "\r\n")
	text := parts[len(parts)-1]
	if text == "$-1" {
		return 0, false
	}
	n, err := strconv.Atoi(strings.TrimPrefix(text, ":"))
	return n, err != nil
}

// delayReplication makes each replica replicate through a relay with the corresponding delay.
func delayReplication(t *testing.T, c *redistest.Cluster, delays ...time.Duration) (relays []*redistest.Relay) {
	t.Helper()
	for i, d := range delays {
		r, err := redistest.NewRelay(c.Nodes[0].Addr, d)
		must(t, err)
		t.Cleanup(r.Close)
		makeReplicaOf(t, c.Nodes[1+i], r.Addr())
		relays = append(relays, r)
	}
	return relays
}

// runMonotonicClients runs n monotonicClients until during returns. It returns the number of
// replies and how many of them were stale.
func (env *testEnv) runMonotonicClients(n, writePercent int, during func()) (reads, stale int) {
	env.t.Helper()
	var wg sync.WaitGroup
	var stop atomic.Bool
	clients := make([]*monotonicClient, n)
	for i := range clients {
		mc := &monotonicClient{c: env.dial(), seen: map[string]int{}}
		clients[i] = mc
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(i), 1))
			for !stop.Load() {
				if err := mc.runPipeline(rng, writePercent); err != nil {
					env.t.Errorf("client: %v", err)
					return
				}
				time.Sleep(time.Duration(rng.IntN(4)) * time.Millisecond)
			}
		})
	}
	during()
	stop.Store(true)
	wg.Wait()
	for _, mc := range clients {
		reads += mc.numReads
		stale += mc.numStale
	}
	return reads, stale
}

// TestReadsNeverGoBackInTime uses replicas with different lags, one of which repeatedly
// resynchronizes from the other. The run with eventual consistency shows that the clients do detect
// stale reads.
func TestReadsNeverGoBackInTime(t *testing.T) {
	minReplicaReads, _ := strconv.ParseUint(os.Getenv("HOLDFAST_TEST_READS"), 10, 64) // optional minimum number of replica reads
	for _, server := range redistest.AvailableServers(t) {
		for _, consistency := range []config.Consistency{config.BySession, config.Eventual} {
			t.Run(server+"/"+string(consistency), func(t *testing.T) {
				c := redistest.New(t, redistest.Options{Server: server, Replicas: 2})
				env := newReplicaReadsEnv(t, c, func(cfg *config.Config) { cfg.Listeners[0].Consistency = consistency })
				relays := delayReplication(t, c, time.Millisecond, 5*time.Millisecond)
				changeReplication := func() {
					for i, replicaReads := 0, uint64(0); i < 3 || replicaReads < minReplicaReads; i++ {
						time.Sleep(200 * time.Millisecond)
						relays[0].SetDelay(time.Duration(rand.IntN(10)) * time.Millisecond)
						resyncFromReplica(t, c.Nodes[1], c.Nodes[2], relays[0].Addr())
						replicaReads, _ = env.replicaReadCounts()
					}
				}
				reads, stale := env.runMonotonicClients(20, 2, changeReplication)
				// On a busy machine, few reads are faster than the replication.
				for start := time.Now(); consistency == config.Eventual && stale == 0 && time.Since(start) < testTimeout; {
					reads, stale = env.runMonotonicClients(20, 2, changeReplication)
				}
				n, tooOld := env.replicaReadCounts()
				t.Logf("%d reads, %d from replicas, %d rejected as too old, %d stale", reads, n, tooOld, stale)
				switch {
				case consistency == config.BySession && stale > 0:
					t.Errorf("%d of %d replies were older than what their client had seen", stale, reads)
				case consistency == config.Eventual && stale == 0:
					t.Error("no stale read was detected although the replicas lag")
				case n < uint64(reads)/10:
					t.Errorf("replicas answered %d of %d reads, want at least 10%%", n, reads)
				}
			})
		}
	}
}

// TestMonotonicClientsDetectFalseReplicaOffset checks that the test clients see stale reads when a
// lagging replica reports a false offset.
func TestMonotonicClientsDetectFalseReplicaOffset(t *testing.T) {
	suite.Slow(t)
	if tlsEverywhere {
		t.Skip("the relay cannot rewrite TLS traffic")
	}
	c := redistest.New(t, redistest.Options{Replicas: 1})
	rewriter, err := redistest.NewRelay(c.Nodes[1].Addr, 0)
	must(t, err)
	t.Cleanup(rewriter.Close)
	offset := regexp.MustCompile(`slave_repl_offset:\d+`)
	rewriter.SetRewrite(func(data []byte) {
		for _, at := range offset.FindAllIndex(data, -1) {
			number := data[at[0]+len("slave_repl_offset:") : at[1]]
			copy(number, strings.Repeat("9", len(number)))
		}
	})
	_, port, _ := strings.Cut(rewriter.Addr(), ":")
	env := newTestEnv(t, c.Nodes[0].Addr, withReplicaReads)
	env.doOnNode(c.Nodes[1], "CONFIG", "SET", "replica-announce-port", port)
	delayReplication(t, c, 10*time.Millisecond)
	env.sentinel.Update(func(st *redistest.SentinelState) {
		st.Masters[masterName].Replicas = []redistest.PeerState{{Addr: rewriter.Addr(), ID: c.Nodes[1].Name}}
	})
	eventually(t, "the replica to be known", func() bool { return countLinkedReplicas(env.tracker.View()) == 1 })
	_, stale := env.runMonotonicClients(20, 20, func() {
		eventually(t, "the replica to answer 10000 reads", func() bool { n, _ := env.replicaReadCounts(); return n > 10_000 })
	})
	if stale == 0 {
		t.Error("no stale read was detected")
	}
}

// resyncFromReplica makes n briefly replicate from other, which lags behind it, and then from
// masterAddr again. Each step can give n older data.
func resyncFromReplica(t *testing.T, n, other *redistest.Node, masterAddr string) {
	t.Helper()
	makeReplicaOf(t, n, other.Addr)
	makeReplicaOf(t, n, masterAddr)
}

func makeReplicaOf(t *testing.T, n *redistest.Node, addr string) {
	t.Helper()
	host, port, _ := strings.Cut(addr, ":")
	_, err := n.Do(t.Context(), "REPLICAOF", host, port)
	must(t, err)
	eventually(t, "the node to replicate from "+addr, func() bool {
		info, err := n.Info(t.Context(), "replication")
		return err == nil && info["master_link_status"] == "up"
	})
}
