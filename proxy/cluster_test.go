package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// newClusterEnv starts a proxy in front of three real nodes and three real Sentinels.
func newClusterEnv(t *testing.T, release config.Release, overrides ...func(*config.Config)) (env *testEnv, c *redistest.Cluster) {
	t.Helper()
	if testing.Short() {
		t.Skip("a real failover takes several seconds")
	}
	// After a tied election the Sentinels wait twice the failover timeout, which must fit into
	// testTimeout.
	c = redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, FailoverTimeout: testTimeout / 4})
	env = newTestEnvWithSentinels(t, c.SentinelAddrs(), func(cfg *config.Config) {
		cfg.Failover.Release = release
		cfg.Sentinel.PollInterval = config.Duration(time.Second)
		for _, override := range overrides {
			override(cfg)
		}
	})
	env.waitUntilServing(c.Nodes[0].Addr)
	return env, c
}

// listWriter pushes elements to a list, one at a time, and records the replies.
type listWriter struct {
	c         *client
	key       string
	acked     []string // acknowledged elements
	uncertain []string // elements answered with -UNCERTAIN
	failed    []string // other replies and errors
	stop      chan struct{}
	done      chan struct{} // closed when the fields above are safe to read
}

// startListWriter starts a writer with its own client and list.
func (env *testEnv) startListWriter(i int) *listWriter {
	lw := &listWriter{c: env.dial(), key: fmt.Sprint("writer-", i), stop: make(chan struct{}), done: make(chan struct{})}
	go lw.run()
	return lw
}

// run writes until stop is closed or the connection fails.
func (lw *listWriter) run() {
	defer close(lw.done)
	for n := 0; ; n++ {
		select {
		case <-lw.stop:
			return
		default:
		}
		element := fmt.Sprint(n)
		if _, err := lw.c.nc.Write(command.Encode("RPUSH", lw.key, element)); err != nil {
			lw.failed = append(lw.failed, err.Error())
			return
		}
		switch reply, err := lw.c.tryRead(); {
		case err != nil:
			lw.failed = append(lw.failed, err.Error())
			return
		case reply[0] == ':':
			lw.acked = append(lw.acked, element)
		case strings.HasPrefix(reply, "-UNCERTAIN "):
			lw.uncertain = append(lw.uncertain, element)
		default:
			lw.failed = append(lw.failed, reply)
		}
	}
}

// stopAndVerify stops the writer and compares its records with the list on master. It returns the
// number of acknowledged elements that are missing.
func (lw *listWriter) stopAndVerify(env *testEnv, master *redistest.Node) (lost int) {
	close(lw.stop)
	<-lw.done
	var stored []string
	for _, e := range env.doOnNode(master, "LRANGE", lw.key, "0", "-1").([]any) {
		stored = append(stored, fmt.Sprint(e))
	}
	if len(lw.failed) > 0 {
		env.t.Errorf("%s got unexpected replies or errors: %q", lw.key, lw.failed[:min(3, len(lw.failed))])
	}
	seen := map[string]bool{}
	for _, e := range stored {
		if seen[e] {
			env.t.Errorf("%s: %s was applied twice", lw.key, e)
		}
		seen[e] = true
		if !slices.Contains(lw.acked, e) && !slices.Contains(lw.uncertain, e) {
			env.t.Errorf("%s: %s was applied and answered with neither OK nor UNCERTAIN", lw.key, e)
		}
	}
	for _, e := range lw.acked {
		if !seen[e] {
			lost++
		}
	}
	return lost
}

// TestPlannedFailoverLosesNothing has real Sentinels promote another node while clients write. No
// client may be disconnected, and no acknowledged write may be lost.
func TestPlannedFailoverLosesNothing(t *testing.T) {
	for _, release := range []config.Release{config.Confirmed, config.Promoted} {
		t.Run(string(release), func(t *testing.T) {
			env, c := newClusterEnv(t, release)
			old := c.Nodes[0].Addr
			var writers []*listWriter
			for i := range 4 {
				writers = append(writers, env.startListWriter(i))
			}
			blocked, subscriber := env.dial(), env.dial()
			blocked.send(encodeCommand("BLPOP queue 0"))
			subscriber.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
			waitForWrites(env, writers, 20)
			if err := c.Failover(env.ctx); err != nil {
				t.Fatal(err)
			}
			env.waitForView("serving a new master", func(v *sentinel.View) bool { return v.Serving() && v.Master != old })
			waitForWrites(env, writers, 20)
			master, err := c.AwaitMaster(env.ctx, func(n *redistest.Node) bool { return n.Addr != old })
			if err != nil {
				t.Fatal(err)
			}
			for _, lw := range writers {
				if lost := lw.stopAndVerify(env, master); lost > 0 || len(lw.uncertain) > 0 {
					t.Errorf("%s: of %d acknowledged writes %d are lost; %d are uncertain", lw.key, len(lw.acked), lost, len(lw.uncertain))
				}
			}
			env.dial().doExpect(integer(1), "RPUSH", "queue", "x")
			blocked.expect(array(bulk("queue"), bulk("x")))
			env.dial().doExpect(integer(1), "PUBLISH", "ch", "hello")
			subscriber.expect(array(bulk("message"), bulk("ch"), bulk("hello")))
			st := env.proxy.Stats()
			if reports := st.Masters[0].Carried; len(reports) != 1 || reports[0].From != old || reports[0].To != master.Addr || reports[0].Cut != 0 {
				t.Errorf("failover reports = %+v, want one from the old to the new master with no client closed", reports)
			}
		})
	}
}

// TestClientsSurviveMasterCrash checks that no client is disconnected, no write is applied twice,
// and in-flight writes are either acknowledged or reported as uncertain.
func TestClientsSurviveMasterCrash(t *testing.T) {
	env, c := newClusterEnv(t, config.Confirmed)
	old := c.Nodes[0]
	var writers []*listWriter
	for i := range 4 {
		writers = append(writers, env.startListWriter(i))
	}
	waitForWrites(env, writers, 20)
	old.Kill()
	env.waitForView("serving a new master", func(v *sentinel.View) bool { return v.Serving() && v.Master != old.Addr })
	waitForWrites(env, writers, 20)
	master, err := c.AwaitMaster(env.ctx, func(n *redistest.Node) bool { return n != old })
	if err != nil {
		t.Fatal(err)
	}
	lost, uncertain := 0, 0
	for _, lw := range writers {
		lost += lw.stopAndVerify(env, master)
		uncertain += len(lw.uncertain)
	}
	if uncertain > len(writers) {
		t.Errorf("%d writes are uncertain, more than were in flight", uncertain)
	}
	t.Logf("%d acknowledged writes were lost to asynchronous replication, %d are uncertain", lost, uncertain)
}

// TestThawedOldMasterReceivesNoWrites covers an old master that resumes unaware of the failover and
// still reports role:master.
func TestThawedOldMasterReceivesNoWrites(t *testing.T) {
	env, c := newClusterEnv(t, config.Confirmed)
	old := c.Nodes[0]
	lw := env.startListWriter(0)
	waitForWrites(env, []*listWriter{lw}, 20)
	if err := old.Freeze(); err != nil {
		t.Fatal(err)
	}
	env.waitForView("serving a new master", func(v *sentinel.View) bool { return v.Serving() && v.Master != old.Addr })
	if err := old.Thaw(); err != nil {
		t.Fatal(err)
	}
	waitForWrites(env, []*listWriter{lw}, 200)
	master, err := c.AwaitMaster(env.ctx, func(n *redistest.Node) bool { return n != old })
	if err != nil {
		t.Fatal(err)
	}
	lw.stopAndVerify(env, master)
	if len(lw.uncertain) > 1 {
		t.Errorf("%d writes are uncertain, more than were in flight", len(lw.uncertain))
	}
	if info, err := old.Info(env.ctx, "clients"); err != nil || info["blocked_clients"] != "0" {
		t.Errorf("INFO clients on the old master = %v, %v; want no blocked clients", info, err)
	}
}

// waitForWrites waits until the proxy has answered perWriter more commands per writer, on average.
func waitForWrites(env *testEnv, writers []*listWriter, perWriter int) {
	env.t.Helper()
	from := env.counters().Answered
	eventually(env.t, "writes to make progress", func() bool {
		for _, lw := range writers {
			select {
			case <-lw.done:
				env.t.Fatalf("%s stopped: %q", lw.key, lw.failed)
			default:
			}
		}
		return env.counters().Answered >= from+uint64(perWriter*len(writers))
	})
}
