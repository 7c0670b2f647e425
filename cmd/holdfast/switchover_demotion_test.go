package main

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
)

// fullCopies returns the number of full copies that all nodes have sent.
func (env *switchoverEnv) fullCopies() (sum int) {
	env.t.Helper()
	for _, n := range env.Nodes {
		info, err := n.Info(env.t.Context(), "stats")
		if err != nil {
			env.t.Fatal(err)
		}
		var copies int
		fmt.Sscan(info["sync_full"], &copies)
		sum += copies
	}
	return sum
}

// startExpiringKeys makes the master's replication stream grow without any client, so that a master
// that keeps its role after the promotion gets ahead of its successor.
func (env *switchoverEnv) startExpiringKeys() {
	env.t.Helper()
	mustDo(env.t, env.oldMaster, "EVAL", "for i = 1, 5000 do redis.call('set', 'expiring:' .. i, 'x', 'px', 10 * i) end return 0", 0)
}

// startWriter starts a client of holdfast. The result stops it, and checks that it saw no error and
// that the master has all its writes.
func (env *switchoverEnv) startWriter() (check func()) {
	writer, stop := &listWriter{key: "list"}, make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() { writer.write(env.address, stop) })
	return func() {
		env.t.Helper()
		close(stop)
		wg.Wait()
		master, err := env.AwaitMaster(env.t.Context(), nil)
		if err != nil {
			env.t.Fatal(err)
		}
		writer.wantNoWritesLost(env.t, master, true)
	}
}

func TestSwitchoverMakesNoFullCopy(t *testing.T) {
	env := startEnvWithNodeArgs(t, "")
	env.startExpiringKeys()
	direct, err := respclient.Dial(env.oldMaster.Addr, testTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer direct.Close()
	defer env.startWriter()()
	// The demotion has about 50 ms, which a loaded machine can miss. A late demotion always needs a copy.
	for range 4 {
		before := env.fullCopies()
		code, output := env.switchover()
		if code != exitOK {
			t.Fatalf("exit code %d", code)
		}
		if strings.Contains(output, "2 of 2 replicas following") && strings.Contains(output, "full copies: 0\n") {
			if got := env.fullCopies() - before; got != 0 {
				t.Errorf("the nodes made %d full copies", got)
			}
			(&client{direct}).wantClosed(t)
			return
		}
		if err := env.Cluster.AwaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	t.Error("each switchover made a full copy")
}

// Without the rights for a demotion, or with the flag, the old master is left to Sentinel.
func TestLateDemotionIsReportedWithItsCopies(t *testing.T) {
	for reason, denied := range map[string]string{"(--late-demotion)": "", "'replicaof' command": "-replicaof", "'client|kill' command": "-client|kill"} {
		t.Run(reason, func(t *testing.T) {
			user := []string{"--user", "holdfast", "on", ">secret", "~*", "&*", "+@all", cmp.Or(denied, "+ping")}
			env := startEnvWithNodeArgs(t, "redis: {username: holdfast, password: secret}\n", user...)
			var args []string
			if denied == "" {
				args = []string{"--late-demotion"}
			}
			var wg sync.WaitGroup
			stop := make(chan struct{})
			wg.Go(func() { (&listWriter{key: "direct"}).write(env.oldMaster.Addr, stop) }) // takes the other replica past the promotion
			code, output := env.switchover(args...)
			close(stop)
			wg.Wait()
			if code != exitOK || !strings.Contains(output, "will probably need a full copy") || !strings.Contains(output, reason) || !strings.Contains(output, "full copies so far: 1\n") {
				t.Errorf("exit code %d, want 0 and one full copy for the reason %s", code, reason)
			}
			if strings.Contains(output, "demoted: ") {
				t.Error("the old master was demoted early")
			}
		})
	}
}

// The leading Sentinel dies after the promotion, before it has told the others.
func TestDemotionIsUndoneIfNoMasterIsAnnounced(t *testing.T) {
	env := startEnvWithNodeArgs(t, "failover: {fence_timeout: 3s}\n")
	for _, sentinel := range env.Sentinels {
		mustDo(t, sentinel, "SENTINEL", "SIMULATE-FAILURE", "crash-after-promotion")
	}
	check := env.startWriter()
	if code, output := env.switchover(); code != exitFailure || !strings.Contains(output, "demoted: ") || !strings.Contains(output, env.oldMaster.Addr+" is the master again") {
		t.Errorf("exit code %d, want 1 and a demotion that is undone", code)
	}
	env.wantMasterUnchanged()
	check()
}

// A holdfast that stops no longer polls the Sentinels, and must not conclude that they announce
// nothing.
func TestDemotionIsCompletedIfHoldfastStops(t *testing.T) {
	env := startEnvWithNodeArgs(t, "")
	out, done := newLogBuffer(), make(chan int, 1)
	go func() { done <- run(t.Context(), []string{"switchover", "-a", env.health}, out, out) }()
	out.await(t, "demoted: ")
	env.signal(t, syscall.SIGTERM)
	if code := env.awaitExit(t); code != exitOK {
		t.Errorf("holdfast exited with %d, want 0", code)
	}
	<-done
	if role, err := env.oldMaster.Role(t.Context()); role != "slave" || !strings.Contains(env.log.String(), "is now a replica of") {
		t.Errorf("the old master has role %s, %v; output:\n%s", role, err, out)
	}
}

func TestWritableOldMasterIsNotDemotedEarly(t *testing.T) {
	env := startEnvWithNodeArgs(t, "", "--replica-read-only", "no")
	if code, output := env.switchover(); code != exitOK || !strings.Contains(output, "replica-read-only no") || strings.Contains(output, "demoted: ") {
		t.Errorf("exit code %d, want 0 and a late demotion", code)
	}
}

// The only Sentinel dies after it has announced the new master, but before its failover has ended.
func TestDemotionIsNotUndoneAfterAnnouncement(t *testing.T) {
	if testing.Short() {
		t.Skip("starts processes")
	}
	c := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 1, DownAfter: time.Minute})
	p := startProcess(t, c, "")
	p.awaitReadyz(t, 200, "ready")
	out, done := newLogBuffer(), make(chan int, 1)
	go func() { done <- run(t.Context(), []string{"switchover", "-a", p.health}, out, out) }()
	out.await(t, "serving ", "epoch 1")
	c.Sentinels[0].Kill()
	code := <-done
	if role, err := c.Nodes[0].Role(t.Context()); code != exitOK || role != "slave" {
		t.Errorf("exit code %d, and the old master has role %s, %v; output:\n%s", code, role, err, out)
	}
}

// Once the old master is demoted, the timeout no longer decides the result.
func TestSwitchoverSucceedsIfFailoverOutlastsTimeout(t *testing.T) {
	env := startEnvWithNodeArgs(t, "")
	code, output := env.switchover("--timeout", "1s")
	if strings.Contains(output, "demoted: ") && (code != exitOK || !strings.Contains(output, "is now a replica of")) {
		t.Errorf("exit code %d, want 0 and a complete demotion", code)
	}
}
