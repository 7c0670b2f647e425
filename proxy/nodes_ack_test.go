package proxy

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// replicaLag is long enough for a test to see that a replica lacks a write.
const replicaLag = 200 * time.Millisecond

// attachMigrationTool receives and acknowledges the writes of master like a replica, but is no
// server. It announces the port of its own connection, on which nothing listens.
func attachMigrationTool(t *testing.T, master *redistest.Node) {
	t.Helper()
	nc, err := net.Dial("tcp", master.Addr)
	must(t, err)
	nc = redistest.WrapClientTLS(nc)
	var wg sync.WaitGroup
	t.Cleanup(func() { nc.Close(); wg.Wait() })
	must(t, nc.SetReadDeadline(time.Now().Add(testTimeout)))
	in := bufio.NewReader(nc)
	send := func(words string) error {
		_, err := io.WriteString(nc, encodeCommand(words))
		return err
	}
	scan := func(format string, into ...any) {
		line := "\n" // sent while the master saves
		for line == "\n" {
			line, err = in.ReadString('\n')
			must(t, err)
		}
		_, err = fmt.Sscanf(line, format, into...)
		must(t, err)
	}
	var offset, size int
	must(t, send(fmt.Sprint("REPLCONF listening-port ", nc.LocalAddr().(*net.TCPAddr).Port)))
	scan("+OK")
	must(t, send("PSYNC ? -1"))
	scan("+FULLRESYNC %s %d", new(string), &offset)
	scan("$%d", &size)
	_, err = in.Discard(size)
	must(t, err)
	wg.Go(func() {
		for buf := make([]byte, 4096); send(fmt.Sprint("REPLCONF ACK ", offset)) == nil; {
			_ = nc.SetReadDeadline(time.Now().Add(time.Second))
			n, err := in.Read(buf)
			if offset += n; err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}
		}
	})
}

// expectConfirmedBy checks for a while that writes succeed, and only when replica has them.
func (env *testEnv) expectConfirmedBy(replica *redistest.Node) {
	env.t.Helper()
	a := env.dial()
	env.repeatForProbes(2, func() {
		reply := a.do("INCR", "n")
		if has := env.doOnNode(replica, "GET", "n"); reply != fmt.Sprintf(":%v\r\n", has) {
			env.t.Errorf("INCR = %q, but %s has %v", reply, replica.Name, has)
		}
	})
}

// expectRefusedWithout stops replica, and checks that writes are then refused.
func (env *testEnv) expectRefusedWithout(replica *redistest.Node) {
	env.t.Helper()
	replica.Kill()
	eventually(env.t, "the master to lack replicas", func() bool { return env.tracker.View().ReplicaSet().Lacks(1) })
	a := env.dial()
	a.doExpectPrefix("-NOREPLICAS ", "SET", "refused", "1")
	a.doExpect(integer(0), "EXISTS", "refused")
}

func TestMigrationToolDoesNotConfirm(t *testing.T) {
	for name, listed := range map[string]bool{"unlisted": false, "listed": true} {
		t.Run(name, func(t *testing.T) {
			c := startSteadyCluster(t, redistest.Options{Replicas: 1, Lags: []time.Duration{0, replicaLag}})
			pauseDiscovery(t, c.Sentinels)
			env := newEnvForCluster(t, c, withAcknowledge(1, testTimeout))
			env.dial().doExpect(ok, "SET", "n", "0")
			attachMigrationTool(t, c.Nodes[0])
			if listed {
				awaitDiscovery(t, c, 2)
				env.waitForListed(c.Sentinels, 2)
			}
			env.expectConfirmedBy(c.Nodes[1])
			env.expectRefusedWithout(c.Nodes[1])
		})
	}
}

func TestAckAllContinuesBesideMigrationTool(t *testing.T) {
	c := startSteadyCluster(t, redistest.Options{Replicas: 1, Lags: []time.Duration{0, replicaLag}})
	pauseDiscovery(t, c.Sentinels)
	env := newEnvForCluster(t, c, withAcknowledge(config.AckAll, testTimeout))
	attachMigrationTool(t, c.Nodes[0])
	env.expectConfirmedBy(c.Nodes[1])
	awaitDiscovery(t, c, 2)
	env.expectConfirmedBy(c.Nodes[1])
	env.expectRefusedWithout(c.Nodes[1])
}

// hideLastReplica waits until no Sentinel lists the last node of c. They can still promote it.
func hideLastReplica(t *testing.T, c *redistest.Cluster) {
	t.Helper()
	doOnEach(t, c.Nodes[len(c.Nodes)-1:], "CONFIG", "SET", "replica-announced", "no")
	awaitDiscovery(t, c, len(c.Nodes)-2)
}

func TestReplicaWithPriority0DoesNotConfirm(t *testing.T) {
	for name, hidden := range map[string]bool{"listed": false, "hidden": true} {
		t.Run(name, func(t *testing.T) {
			c := startSteadyCluster(t, redistest.Options{Replicas: 2, Priorities: []int{100, 100, 0}, Lags: []time.Duration{0, replicaLag, 0}})
			if hidden {
				hideLastReplica(t, c)
			}
			env := newEnvForCluster(t, c, withAcknowledge(1, testTimeout))
			env.expectConfirmedBy(c.Nodes[1])
			env.expectRefusedWithout(c.Nodes[1])
		})
	}
}

func TestHiddenReplicaConfirmsButServesNoReads(t *testing.T) {
	c := startSteadyCluster(t, redistest.Options{Replicas: 1})
	hideLastReplica(t, c)
	env := newEnvForCluster(t, c, withAcknowledge(1, testTimeout), withReplicaReads)
	env.expectConfirmedBy(c.Nodes[1])
	a := env.dial()
	env.repeatForProbes(1, func() { a.doExpect(integer(1), "EXISTS", "n") })
	if answered, tooOld := env.replicaReadCounts(); answered+tooOld > 0 {
		t.Errorf("the hidden replica got %d reads, want none", answered+tooOld)
	}
}

// tryWrite sets key and reports whether that was confirmed. Only the errors of a failover are allowed.
func (c *client) tryWrite(key string) bool {
	c.t.Helper()
	time.Sleep(commandPause)
	reply := c.do("SET", key, "1")
	if code, _, _ := strings.Cut(reply, " "); reply != ok && code != "-UNCERTAIN" && code != "-NOREPLICAS" {
		c.t.Fatalf("SET = %q", reply)
	}
	return reply == ok
}

// TestAckAllLosesNothingWithUnreachableLeader has a failover that only its leader knows of, while the
// old master still has the other replica.
func TestAckAllLosesNothingWithUnreachableLeader(t *testing.T) {
	c := startSteadyCluster(t, redistest.Options{Replicas: 2})
	unreachable := redistest.NewScriptedServer(t)
	unreachable.Handle("", redistest.Disconnect)
	env := newEnvForCluster(t, c, withAcknowledge(config.AckAll, time.Second), func(cfg *config.Config) {
		cfg.Listeners[0].Consistency = config.Strong
		cfg.Sentinel.Addresses = c.SentinelAddrs()[1:]
		cfg.Sentinel.AddressMap[c.Sentinels[0].Addr] = unreachable.Addr()
	})
	a := env.dial()
	a.retryUntilPrefix(ok, "SET", "first", "1")
	must(t, c.Failover(t.Context()))
	confirmed, n := []any{"first"}, 0
	write := func() bool {
		n++
		succeeded := a.tryWrite(strconv.Itoa(n))
		if succeeded {
			confirmed = append(confirmed, n)
		}
		return succeeded
	}
	eventually(t, "the new master", func() bool { write(); return env.tracker.View().Master != c.Nodes[0].Addr })
	eventually(t, "a write to the new master", write)
	if kept := env.doOnNode(c.NodeAt(env.tracker.View().Master), append([]any{"EXISTS"}, confirmed...)...); kept != int64(len(confirmed)) {
		t.Errorf("the new master has %d of %d confirmed writes", kept, len(confirmed))
	}
}

// TestAckAllWaitsForRejoinedPreferredReplica has an old master with the best priority. From the moment
// it is a replica, a crash would promote it.
func TestAckAllWaitsForRejoinedPreferredReplica(t *testing.T) {
	for name, demote := range map[string]bool{"demoted by holdfast": true, "demoted by the Sentinels": false} {
		t.Run(name, func(t *testing.T) {
			c := startSteadyCluster(t, redistest.Options{Replicas: 2, Priorities: []int{10, 50, 100}, Lags: []time.Duration{replicaLag, 0, 0}})
			env := newEnvForCluster(t, c, withAcknowledge(config.AckAll, time.Second), func(cfg *config.Config) { cfg.Failover.DemoteOldMaster = demote })
			a, preferred := env.dial(), c.Nodes[0]
			a.retryUntilPrefix(ok, "SET", "first", "1")
			env.waitForEvents()
			must(t, c.Failover(t.Context()))
			env.waitUntilServing(c.Nodes[1].Addr)
			// The Sentinels demote it after ten or twenty seconds.
			for n, confirmed := 0, 0; confirmed < 3; n++ {
				must(t, env.ctx.Err())
				info, _ := preferred.Info(env.ctx, "replication") // the demotion closes its clients
				if key := strconv.Itoa(n); info["role"] != "slave" {
					time.Sleep(commandPause)
				} else if a.tryWrite(key) {
					if confirmed++; env.doOnNode(preferred, "EXISTS", key) != int64(1) {
						t.Fatalf("a write was confirmed without the preferred replica, whose link was %s", info["master_link_status"])
					}
				}
			}
		})
	}
}
