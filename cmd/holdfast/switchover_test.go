package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast/health"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/suite"
)

// switchoverEnv is a cluster, a holdfast in front of it, and the initial master.
type switchoverEnv struct {
	*redistest.Cluster
	*process
	t         *testing.T
	oldMaster *redistest.Node
}

// startSwitchoverEnv starts a master, two replicas, three Sentinels and holdfast. The Sentinels'
// down-after time is longer than the test.
func startSwitchoverEnv(t *testing.T, extraConfig string) *switchoverEnv {
	t.Helper()
	return startEnvWithNodeArgs(t, "failover: {release: promoted}\n"+extraConfig)
}

// startEnvWithNodeArgs is startSwitchoverEnv with holdfast's default settings, and arguments for
// the nodes.
func startEnvWithNodeArgs(t *testing.T, extraConfig string, nodeArgs ...string) *switchoverEnv {
	t.Helper()
	if testing.Short() {
		t.Skip("starts processes")
	}
	c := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: time.Minute, Args: nodeArgs})
	p := startProcess(t, c, extraConfig)
	p.awaitReadyz(t, 200, "ready")
	for range 3 {
		p.log.await(t, "Sentinel connected")
	}
	old, err := c.Master(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return &switchoverEnv{c, p, t, old}
}

// switchover runs holdfast switchover and returns its exit code and combined output.
func (env *switchoverEnv) switchover(args ...string) (code int, output string) {
	env.t.Helper()
	code, out, err := runCLI(env.t, append([]string{"switchover", "mymaster", "-a", env.health}, args...)...)
	env.t.Log("\n" + out + err)
	return code, out + err
}

// wantMasterUnchanged checks that the old master is still the master and accepts writes.
func (env *switchoverEnv) wantMasterUnchanged() {
	env.t.Helper()
	if master, err := env.Master(env.t.Context()); err != nil || master != env.oldMaster {
		env.t.Errorf("master = %v, %v; want the old master", master, err)
	}
	env.wantFenceRemoved()
	env.dial(env.t).expect(env.t, "SET after x", "+OK")
}

// wantFenceRemoved checks that min-replicas-to-write is restored on the old master.
func (env *switchoverEnv) wantFenceRemoved() {
	env.t.Helper()
	if got, err := env.oldMaster.Do(env.t.Context(), "CONFIG", "GET", "min-replicas-to-write"); err != nil || fmt.Sprint(got) != "[min-replicas-to-write 0]" {
		env.t.Errorf("the fence was not removed: %v, %v", got, err)
	}
}

// listWriter appends consecutive numbers to its own list and records those that were acknowledged.
type listWriter struct {
	key   string
	acked []string
	err   error // the first unexpected error
}

// write writes to addr until stop is closed. If allowedErrors are given, replies with these
// prefixes and a closed connection are not errors.
func (w *listWriter) write(addr string, stop <-chan struct{}, allowedErrors ...string) {
	c, err := respclient.Dial(addr, 0)
	if err != nil {
		w.err = err
		return
	}
	defer c.Close()
	for n := 0; ; n++ {
		select {
		case <-stop:
			return
		default:
		}
		fmt.Fprintf(c, "RPUSH %s %d\r\n", w.key, n)
		switch line, err := c.Frame(); {
		case err == nil && line[0] == ':':
			w.acked = append(w.acked, fmt.Sprint(n))
		case len(allowedErrors) > 0 && (err != nil || slices.ContainsFunc(allowedErrors, func(prefix string) bool { return strings.HasPrefix(line, prefix) })):
			if err != nil {
				return // the old master closes its clients when it is demoted
			}
		default:
			w.err = fmt.Errorf("%q, %w", line, err)
			return
		}
	}
}

// wantNoWritesLost checks that n has every acknowledged write. If exactly is set, it must have no
// others, and in the same order.
func (w *listWriter) wantNoWritesLost(t *testing.T, n *redistest.Node, exactly bool) {
	t.Helper()
	got, err := n.Do(t.Context(), "LRANGE", w.key, "0", "-1")
	if err != nil {
		t.Fatal(err)
	}
	var stored []string
	for _, id := range got.([]any) {
		stored = append(stored, id.(string))
	}
	if w.err != nil || len(w.acked) == 0 || exactly && !slices.Equal(stored, w.acked) {
		t.Errorf("%s: %d acknowledged, %d stored, error %v", w.key, len(w.acked), len(stored), w.err)
	}
	for _, id := range w.acked {
		if !slices.Contains(stored, id) {
			t.Errorf("%s: write %s was lost", w.key, id)
		}
	}
}

// No acknowledged write is lost, whether it went through holdfast or, with --fence-writers,
// directly to the master. Clients of holdfast see no errors.
func TestSwitchoverLosesNoAcknowledgedWrite(t *testing.T) {
	suite.Slow(t)
	for _, flags := range []string{"", "--fence-writers", "--late-demotion", "--late-demotion --fence-writers"} {
		t.Run("flags="+flags, func(t *testing.T) {
			fence, refusals := strings.Contains(flags, "fence"), []string{"-NOREPLICAS"}
			if !strings.Contains(flags, "late") {
				refusals = append(refusals, "-READONLY")
			}
			env := startSwitchoverEnv(t, "")
			var wg sync.WaitGroup
			stop := make(chan struct{})
			var proxied []*listWriter
			for i := range 4 {
				writer := &listWriter{key: fmt.Sprintf("through:%d", i)}
				proxied = append(proxied, writer)
				wg.Go(func() { writer.write(env.address, stop) })
			}
			direct := &listWriter{key: "past"}
			if fence {
				wg.Go(func() { direct.write(env.oldMaster.Addr, stop, refusals...) })
			}
			code, output := env.switchover(strings.Fields(flags)...)
			close(stop)
			wg.Wait()
			if code != exitOK || !strings.Contains(output, "commands were held for") || !strings.Contains(output, "0 uncertain") {
				t.Fatalf("exit code %d, output: %s", code, output)
			}
			master, err := env.AwaitMaster(t.Context(), func(n *redistest.Node) bool { return n != env.oldMaster })
			if err != nil {
				t.Fatal(err)
			}
			for _, writer := range proxied {
				writer.wantNoWritesLost(t, master, true)
			}
			if fence {
				direct.wantNoWritesLost(t, master, false)
			}
			env.wantFenceRemoved()
		})
	}
}

// With --to, the requested node becomes master and its replica-priority is restored.
func TestSwitchoverPromotesRequestedReplica(t *testing.T) {
	env := startSwitchoverEnv(t, "")
	last := slices.MaxFunc(env.Nodes, func(a, b *redistest.Node) int { // Sentinel would choose the lowest run ID
		return strings.Compare(env.replicaRunID(a), env.replicaRunID(b))
	})
	for _, sentinel := range env.Sentinels { // by default Sentinels read priorities only every ten seconds
		if _, err := sentinel.Do(t.Context(), "SENTINEL", "DEBUG", "info-period", "500"); err != nil {
			t.Fatal(err)
		}
	}
	if code, output := env.switchover("--to", env.oldMaster.Addr); code != exitFailure || !strings.Contains(output, "is not a replica that can take over; eligible replicas: ") {
		t.Errorf("--to the master: exit code %d, output: %s", code, output)
	}
	if code, output := env.switchover("--to", last.Addr, "--if-local"); code != exitOK || !strings.Contains(output, "serving "+last.Addr) {
		t.Fatalf("--to a replica: exit code %d, output: %s", code, output)
	}
	if got, err := last.Do(t.Context(), "CONFIG", "GET", "replica-priority"); err != nil || fmt.Sprint(got) != "[replica-priority 100]" {
		t.Errorf("replica-priority was not restored: %v, %v", got, err)
	}
}

// replicaRunID returns the run ID of a replica, or "" for the old master.
func (env *switchoverEnv) replicaRunID(n *redistest.Node) string {
	env.t.Helper()
	info, err := n.Info(env.t.Context(), "server")
	if err != nil {
		env.t.Fatal(err)
	}
	if n == env.oldMaster {
		return ""
	}
	return info["run_id"]
}

// A switchover that cannot succeed is not started, and a dry run changes nothing.
func TestRefusedOrDryRunSwitchoverChangesNothing(t *testing.T) {
	env := startSwitchoverEnv(t, "")
	if code, output := env.switchover("--dry-run", "--fence-writers"); code != exitOK || !strings.Contains(output, "dry run") {
		t.Errorf("dry run: exit code %d, output: %s", code, output)
	}
	env.wantMasterUnchanged()
	for _, n := range env.Nodes {
		if n != env.oldMaster {
			if err := n.Freeze(); err != nil {
				t.Fatal(err)
			}
			code, output := env.switchover()
			if code != exitFailure || !strings.Contains(output, "replica "+n.Addr+" could be promoted, but") {
				t.Errorf("unreachable replica: exit code %d, output: %s", code, output)
			}
			if err := n.Thaw(); err != nil {
				t.Fatal(err)
			}
			break
		}
	}
	if code, _, output := runCLI(t, "switchover", "other", "-a", env.health); code != exitFailure {
		t.Errorf("unknown master: exit code %d, output: %s", code, output)
	}
	env.wantMasterUnchanged()
	if len(env.log.matching("master is fenced")) != 0 {
		t.Errorf("the master was fenced:\n%s", env.log)
	}
}

// startBlockedClient starts a client that cannot be drained: it does not read a reply that is larger
// than all buffers.
func (env *switchoverEnv) startBlockedClient() {
	env.t.Helper()
	c := env.dial(env.t)
	c.expect(env.t, "SETRANGE large 999999 x", ":1000000")
	c.expect(env.t, "WATCH k", "+OK") // for a connection of its own
	c.SendRaw("MGET" + strings.Repeat(" large", 100) + "\r\n")
	env.awaitStatus(env.t, "a client is blocked", func(health.Status) bool {
		info, _ := env.oldMaster.Info(env.t.Context(), "commandstats")
		return info["cmdstat_mget"] != ""
	})
}

// If the commands in flight cannot be drained, the switchover is aborted and the old master keeps
// serving.
func TestSwitchoverAbortsIfDrainFails(t *testing.T) {
	env := startSwitchoverEnv(t, "")
	env.startBlockedClient()
	if code, output := env.switchover("--fence-writers"); code != exitFailure || !strings.Contains(output, "clients still waiting for replies: 1 (id ") || !strings.Contains(output, ", command MGET)\n") {
		t.Errorf("exit code %d, output: %s", code, output)
	}
	env.wantMasterUnchanged()
}

// The fence is removed if the switchover command is cancelled or holdfast receives SIGTERM.
func TestInterruptedSwitchoverRemovesFence(t *testing.T) {
	suite.Slow(t)
	for _, sigterm := range []bool{false, true} {
		t.Run(fmt.Sprintf("term=%v", sigterm), func(t *testing.T) {
			env := startSwitchoverEnv(t, "drain: {timeout: 100ms}\n")
			env.startBlockedClient()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			out, code := newLogBuffer(), make(chan int)
			go func() {
				code <- run(ctx, []string{"switchover", "mymaster", "-a", env.health, "--fence-writers"}, out, out)
			}()
			out.await(t, "all writers are fenced")
			if sigterm {
				env.signal(t, syscall.SIGTERM)
				if got := env.awaitExit(t); got != exitOK {
					t.Errorf("holdfast exited with %d, want 0", got)
				}
				env.wantFenceRemoved()
			} else {
				cancel()
			}
			if got := <-code; got != exitFailure {
				t.Errorf("switchover exited with %d, want 1", got)
			}
			if !sigterm {
				env.log.await(t, "switchover: ", "restored: ")
				env.log.await(t, `"to":"serving"`, "role:master")
				env.wantMasterUnchanged()
			}
		})
	}
}

// A fence set by another holdfast, or left by one that was killed, is recognised as a fence and not
// as the operator's setting.
func TestSwitchoverKeepsFenceOfAnotherSwitchover(t *testing.T) {
	env := startSwitchoverEnv(t, "")
	const fence = "1234567"
	if _, err := env.oldMaster.Do(t.Context(), "CONFIG", "SET", "min-replicas-to-write", fence); err != nil {
		t.Fatal(err)
	}
	if code, output := env.switchover("--fence-writers"); code != exitFailure || !strings.Contains(output, "min-replicas-to-write "+fence+", set by another switchover") {
		t.Errorf("exit code %d, output: %s", code, output)
	}
	if got, err := env.oldMaster.Do(t.Context(), "CONFIG", "GET", "min-replicas-to-write"); err != nil || fmt.Sprint(got) != "[min-replicas-to-write "+fence+"]" {
		t.Errorf("the other switchover's fence was changed to %v, %v", got, err)
	}
}

// A reload is refused during a switchover, because the successor would not know about the fence.
func TestReloadIsRefusedDuringASwitchover(t *testing.T) {
	suite.Slow(t)
	env := startSwitchoverEnv(t, "")
	env.startBlockedClient()
	out, done, abortsAt := newLogBuffer(), make(chan int, 1), time.Now().Add(2*time.Second)
	go func() {
		done <- run(t.Context(), []string{"switchover", "mymaster", "-a", env.health, "--fence-writers"}, out, out)
	}()
	out.await(t, "all writers are fenced")
	_, stdout, stderr := runCLI(t, "reload", "-a", env.health)
	if !strings.Contains(stdout+stderr, `a switchover of "mymaster" is in progress`) && time.Now().Before(abortsAt) {
		t.Errorf("reload during the switchover: stdout %q, stderr %q", stdout, stderr)
	}
	<-done
	if code, stdout, stderr := runCLI(t, "reload", "-a", env.health); code != exitOK {
		t.Errorf("reload after the switchover: stdout %q, stderr %q", stdout, stderr)
	}
}
