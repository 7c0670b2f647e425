package clients

import (
	"fmt"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

var applications = []applicationSpec{
	{name: "Sidekiq", backlog: 8, popped: 2, systemInstalled: true, program: "ruby sidekiq_app.rb", workers: []string{"sidekiq -c 2 -r ./sidekiq_app.rb"}},
	{name: "Celery", backlog: 40, popped: 8, systemInstalled: true, program: "{python} celery_app.py", workers: []string{"{python} -m celery -A celery_app worker -c 2"}},
	{name: "rq", backlog: 20, popped: 2, systemInstalled: true, program: "{python} rq_app.py", workers: []string{"{python} rq_app.py worker", "{python} rq_app.py worker"}},
	{name: "BullMQ", backlog: 8, program: "node ../node/bullmq.js"},
	{name: "asynq", backlog: 8, program: "{go} asynq {host} {port}"},
	{name: "redsync", program: "{go} redsync {host} {port}"},
	{name: "go-redis", program: "{go} go-redis-pool {host} {port}"},
	{name: "redis-py", systemInstalled: true, program: "{python} pool.py"},
}

// TestApplicationsSurviveSwitchoverReloadAndCrash runs all applications at once, with the
// configuration of "holdfast init --for queue", on replicas that lag.
func TestApplicationsSurviveSwitchoverReloadAndCrash(t *testing.T) {
	// The master dies under load, so a pop may be replicated and never answered.
	t.Run("sudden crash", func(t *testing.T) { testApplications(t, 2, 3*time.Second, 0) })
	// Many more writes miss the replicas. Every replicated pop is answered, so no job may be lost.
	t.Run("replication fails first", func(t *testing.T) { testApplications(t, 2, 3*time.Second, time.Second) })
}

// The Sentinels are slow enough here for holdfast to request the failover.
func TestQueueRecipeSurvivesSwitchoverAndCrash(t *testing.T) {
	withTwoAndThreeNodes(t, func(t *testing.T, replicas int) { testApplications(t, replicas, 10*time.Second, 0) })
}

func testApplications(t *testing.T, replicas int, downAfter, unreplicated time.Duration) {
	requireApplications(t)
	goProgram := buildGo(t)
	// The lags differ, so that one replica still lacks a write when the other has confirmed it.
	lags := []time.Duration{2 * time.Millisecond, 4 * time.Millisecond, 12 * time.Millisecond}[:replicas+1]
	c := redistest.New(t, redistest.Options{Replicas: replicas, Sentinels: 3, DownAfter: downAfter, Lags: lags})
	slowest := c.Nodes[replicas] // the worst case for reads
	r := startRecipe(t, c, "", "queue", "--set", "reads=replicas", "--set", "prefer="+slowest.Addr)
	h, addrs := r.Holdfast, map[string]string{"ACKNOWLEDGE": r.addr, "CLOSE": r.workerAddr} // the programs' variables
	var apps []*application
	for _, spec := range applications {
		apps = append(apps, startApplication(t, spec, goProgram, addrs))
	}
	// step runs an event and waits until each application has made progress after it.
	step := func(name string, event func() error) {
		t.Helper()
		start := time.Now()
		if err := event(); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		master, err := c.Master(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		reads := replicaReads(t, c, master)
		for _, a := range apps {
			a.markProgress()
		}
		for _, a := range apps {
			a.awaitProgress("after the " + name)
		}
		eventually(t, func() (bool, string) {
			noneLeft := replicas == 1 && name == "crash"
			return noneLeft || replicaReads(t, c, master) > reads, "no replica has answered a GET after the " + name
		})
		t.Logf("%s and progress: %v; replicas answered %d reads", name, time.Since(start).Round(time.Millisecond), replicaReads(t, c, master)-reads)
	}

	step("start", func() error { return nil })
	step("switchover", func() error { switchOver(t, c, h); return nil })
	step("reload", func() error {
		_, err := h.RunCommand(t.Context(), "reload")
		return err
	})
	for _, a := range apps {
		a.expectNoErrors()
		// So far, workers mostly waited for jobs. With a backlog they are busy during the crash, and
		// the newest jobs are still in Redis.
		a.fillBacklog()
	}
	step("backlog", func() error { return c.AwaitReady(t.Context()) })
	step("crash", func() error {
		return crashMaster(t, c, unreplicated, func() {
			if unreplicated == 0 {
				for _, a := range apps {
					a.markPoppedJobs()
				}
			}
		})
	})
	for _, a := range apps {
		a.stopProducing()
	}
	for _, a := range apps {
		a.finish()
	}
}

// switchOver runs holdfast switchover and returns the new master.
func switchOver(t *testing.T, c *redistest.Cluster, h *rig.Holdfast) *redistest.Node {
	t.Helper()
	old, err := c.Master(t.Context())
	must(t, err)
	out, err := h.RunCommand(t.Context(), "switchover", "mymaster")
	t.Log(out)
	must(t, err)
	master, err := c.AwaitMaster(t.Context(), func(n *redistest.Node) bool { return n != old })
	must(t, err)
	return master
}

// crashMaster makes the master's last writes miss the replicas, and its last commands go
// unanswered. It calls died at the master's death, and returns when there is a new one.
func crashMaster(t *testing.T, c *redistest.Cluster, unreplicated time.Duration, died func()) error {
	old, err := c.Master(t.Context())
	if err != nil {
		return err
	}
	old.CutReplication()
	time.Sleep(unreplicated)
	if err := old.Freeze(); err != nil {
		return err
	}
	time.Sleep(300 * time.Millisecond)
	old.Kill()
	died()
	_, err = c.AwaitMaster(t.Context(), func(n *redistest.Node) bool { return n != old })
	return err
}

// replicaReads returns the number of GET commands that the live nodes other than master have run.
func replicaReads(t *testing.T, c *redistest.Cluster, master *redistest.Node) (sum int) {
	t.Helper()
	for _, n := range c.Nodes {
		if n == master || !n.Alive() {
			continue
		}
		// A failover closes the connections to replicas.
		eventually(t, func() (bool, string) {
			info, err := n.Info(t.Context(), "commandstats")
			var calls int
			fmt.Sscanf(info["cmdstat_get"], "calls=%d", &calls) // missing before the first call
			sum += calls
			return err == nil, fmt.Sprint(err)
		})
	}
	return sum
}
