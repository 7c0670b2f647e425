package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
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

const longFence = "failover: {fence_timeout: 1m}\n"

// switchOverWithSlowPromotion runs a switchover whose promotion comes after the demotion, and at least
// delay later. Sentinel leaves about 50 ms for the demotion, which a loaded machine can miss, so the
// test promotes the selected replica itself. The simulator tests that the time suffices.
func (env *switchoverEnv) switchOverWithSlowPromotion(delay time.Duration, args ...string) (code int, output string) {
	t := env.t
	renameSlaveOf := func(to string) {
		for _, sentinel := range env.Sentinels {
			mustDo(t, sentinel, "SENTINEL", "SET", "mymaster", "rename-command", "SLAVEOF", to)
		}
	}
	renameSlaveOf("UNKNOWN")
	out, done := newLogBuffer(), make(chan int, 1)
	go func() { done <- run(t.Context(), append([]string{"switchover", "-a", env.health}, args...), out, out) }()
	line := out.await(t, "demoted: ")
	env.awaitSentinelLog("+failover-state-wait-promotion")
	time.Sleep(delay)
	renameSlaveOf("SLAVEOF")
	for _, n := range env.Nodes {
		if strings.Contains(line, "replica of "+n.Addr+",") {
			env.awaitOffsetOfOldMaster(n)
			mustDo(t, n, "REPLICAOF", "NO", "ONE")
		}
	}
	code = <-done
	t.Log(out)
	return code, out.String()
}

func (env *switchoverEnv) await(check func() error) {
	env.t.Helper()
	ctx, cancel := context.WithTimeout(env.t.Context(), testTimeout)
	defer cancel()
	if err := rig.Poll(ctx, 5*time.Millisecond, check); err != nil {
		env.t.Fatal(err)
	}
}

func (env *switchoverEnv) awaitSentinelLog(text string) {
	env.await(func() error {
		if !slices.ContainsFunc(env.Sentinels, func(n *redistest.Node) bool { return strings.Contains(n.Log(), text) }) {
			return fmt.Errorf("no Sentinel has logged %s", text)
		}
		return nil
	})
}

func (env *switchoverEnv) awaitOffsetOfOldMaster(n *redistest.Node) {
	env.await(func() error {
		want, oldErr := env.oldMaster.Info(env.t.Context(), "replication")
		got, err := n.Info(env.t.Context(), "replication")
		if err = cmp.Or(oldErr, err); err == nil && got["master_repl_offset"] != want["master_repl_offset"] {
			err = fmt.Errorf("%s is behind the old master", n)
		}
		return err
	})
}

func TestSwitchoverMakesNoFullCopy(t *testing.T) {
	env := startEnvWithNodeArgs(t, longFence)
	env.startExpiringKeys()
	direct, err := respclient.Dial(env.oldMaster.Addr, testTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer direct.Close()
	defer env.startWriter()()
	before := env.fullCopies()
	code, output := env.switchOverWithSlowPromotion(0)
	if code != exitOK || !strings.Contains(output, "2 of 2 replicas following") || !strings.Contains(output, "full copies: 0\n") {
		t.Errorf("exit code %d, want 0 and two replicas that follow without a full copy", code)
	}
	if got := env.fullCopies() - before; got != 0 {
		t.Errorf("the nodes made %d full copies", got)
	}
	(&client{direct}).wantClosed(t)
}

// Without the rights for a demotion, or with the flag, the old master is left to Sentinel.
func TestLateDemotionIsReportedWithItsCopies(t *testing.T) {
	suite.Slow(t)
	for reason, denied := range map[string]string{"(--late-demotion)": "", "'replicaof' command": "-replicaof", "'client|kill' command": "-client|kill"} {
		t.Run(reason, func(t *testing.T) {
			env := startEnvWithout(t, "-client|pause", cmp.Or(denied, "+ping")) // a pause sometimes avoids the copy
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
	suite.Slow(t)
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
	suite.Slow(t)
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
	suite.Slow(t)
	const timeout = 5 * time.Second
	env := startEnvWithNodeArgs(t, longFence)
	for _, sentinel := range env.Sentinels {
		mustDo(t, sentinel, "SENTINEL", "SET", "mymaster", "failover-timeout", 60000)
	}
	code, output := env.switchOverWithSlowPromotion(timeout, "--timeout", timeout.String())
	if code != exitOK || !strings.Contains(output, "is now a replica of") {
		t.Errorf("exit code %d, want 0 and a complete demotion", code)
	}
}
