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
	"holdfast/internal/redistest"
	"holdfast/internal/respclient"
)

// switchoverEnv is a cluster, a holdfast in front of it, and the node that is master.
type switchoverEnv struct {
	*redistest.Cluster
	*process
	t         *testing.T
	oldMaster *redistest.Node
}

// startSwitchoverEnv has the master fed by two replicas and three Sentinels, that take nobody
// for dead while the test lasts.
func startSwitchoverEnv(t *testing.T, extraConfig string) *switchoverEnv {
	t.Helper()
	if testing.Short() {
		t.Skip("starts processes")
	}
	c := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: time.Minute})
	p := startProcess(t, c, "failover: {release: promoted}\n"+extraConfig)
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

// switchover runs the command until it ends, and returns all that it said.
func (w *switchoverEnv) switchover(args ...string) (code int, output string) {
	w.t.Helper()
	code, out, err := runCLI(w.t, append([]string{"switchover", "mymaster", "-a", w.health}, args...)...)
	w.t.Log("\n" + out + err)
	return code, out + err
}

// wantMasterUnchanged checks that the old master is as it was, and serves.
func (w *switchoverEnv) wantMasterUnchanged() {
	w.t.Helper()
	if now, err := w.Master(w.t.Context()); err != nil || now != w.oldMaster {
		w.t.Errorf("the master is %v, %v", now, err)
	}
	w.wantFenceRemoved()
	w.dial(w.t).expect(w.t, "SET after x", "+OK")
}

// wantFenceRemoved checks that the old master takes writes, as far as we are concerned.
func (w *switchoverEnv) wantFenceRemoved() {
	w.t.Helper()
	if got, err := w.oldMaster.Do(w.t.Context(), "CONFIG", "GET", "min-replicas-to-write"); err != nil || fmt.Sprint(got) != "[min-replicas-to-write 0]" {
		w.t.Errorf("left behind: %v, %v", got, err)
	}
}

// listWriter appends numbers to a list of its own, one after the other, and keeps
// those that were acknowledged.
type listWriter struct {
	key   string
	acked []string
	err   error // a refusal of another kind than it may be
}

// write writes to addr until stop.
func (w *listWriter) write(addr string, stop <-chan struct{}, allowedError string) {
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
		case allowedError != "" && (err != nil || strings.HasPrefix(line, allowedError)):
			if err != nil {
				return // thrown out: the old master is no master any more
			}
		default:
			w.err = fmt.Errorf("%q, %w", line, err)
			return
		}
	}
}

// wantNoWritesLost checks that the node has all that was acknowledged, in order.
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
		t.Errorf("%s: %d acknowledged, %d there, %v", w.key, len(w.acked), len(stored), w.err)
	}
	for _, id := range w.acked {
		if !slices.Contains(stored, id) {
			t.Errorf("%s: %s is lost", w.key, id)
		}
	}
}

// TestSwitchover: writers through holdfast, and past it, lose nothing, and those
// through it see nothing.
func TestSwitchover(t *testing.T) {
	for _, fence := range []bool{false, true} {
		t.Run(fmt.Sprintf("fence-writers=%v", fence), func(t *testing.T) {
			w := startSwitchoverEnv(t, "")
			var wg sync.WaitGroup
			stop := make(chan struct{})
			var proxied []*listWriter
			for i := range 4 {
				writer := &listWriter{key: fmt.Sprintf("through:%d", i)}
				proxied = append(proxied, writer)
				wg.Go(func() { writer.write(w.address, stop, "") })
			}
			direct := &listWriter{key: "past"}
			var args []string
			if fence {
				args = append(args, "--fence-writers")
				wg.Go(func() { direct.write(w.oldMaster.Addr, stop, "-NOREPLICAS") })
			}
			code, output := w.switchover(args...)
			close(stop)
			wg.Wait()
			if code != exitOK || !strings.Contains(output, "commands waited for") || !strings.Contains(output, "0 uncertain") {
				t.Fatalf("%d %s", code, output)
			}
			now, err := w.AwaitMaster(t.Context(), func(n *redistest.Node) bool { return n != w.oldMaster })
			if err != nil {
				t.Fatal(err)
			}
			for _, writer := range proxied {
				writer.wantNoWritesLost(t, now, true)
			}
			if fence {
				direct.wantNoWritesLost(t, now, false)
			}
			w.wantFenceRemoved()
		})
	}
}

// TestSwitchoverTo: the node that is asked for becomes master, and has its own priority again.
func TestSwitchoverTo(t *testing.T) {
	w := startSwitchoverEnv(t, "")
	last := slices.MaxFunc(w.Nodes, func(a, b *redistest.Node) int { // Sentinel itself prefers the lowest run id
		return strings.Compare(w.runID(a), w.runID(b))
	})
	for _, sentinel := range w.Sentinels { // else they ask for priorities every ten seconds
		if _, err := sentinel.Do(t.Context(), "SENTINEL", "DEBUG", "info-period", "500"); err != nil {
			t.Fatal(err)
		}
	}
	if code, output := w.switchover("--to", w.oldMaster.Addr); code != exitFailure || !strings.Contains(output, "is not a replica that can take over; these can: ") {
		t.Errorf("%d %s", code, output)
	}
	if code, output := w.switchover("--to", last.Addr, "--if-local"); code != exitOK || !strings.Contains(output, "serving "+last.Addr) {
		t.Fatalf("%d %s", code, output)
	}
	if got, err := last.Do(t.Context(), "CONFIG", "GET", "replica-priority"); err != nil || fmt.Sprint(got) != "[replica-priority 100]" {
		t.Errorf("left behind: %v, %v", got, err)
	}
}

// runID is that of a replica; the master has none that counts.
func (w *switchoverEnv) runID(n *redistest.Node) string {
	w.t.Helper()
	info, err := n.Info(w.t.Context(), "server")
	if err != nil {
		w.t.Fatal(err)
	}
	if n == w.oldMaster {
		return ""
	}
	return info["run_id"]
}

// TestSwitchoverChecks: what cannot work is not begun, and a dry run changes
// nothing.
func TestSwitchoverChecks(t *testing.T) {
	w := startSwitchoverEnv(t, "")
	if code, output := w.switchover("--dry-run", "--fence-writers"); code != exitOK || !strings.Contains(output, "dry run") {
		t.Errorf("%d %s", code, output)
	}
	w.wantMasterUnchanged()
	for _, n := range w.Nodes {
		if n != w.oldMaster {
			if err := n.Freeze(); err != nil {
				t.Fatal(err)
			}
			code, output := w.switchover()
			if code != exitFailure || !strings.Contains(output, "the replica "+n.Addr+" may be chosen, but") {
				t.Errorf("an unreachable replica: %d %s", code, output)
			}
			if err := n.Thaw(); err != nil {
				t.Fatal(err)
			}
			break
		}
	}
	if code, _, output := runCLI(t, "switchover", "other", "-a", w.health); code != exitFailure {
		t.Errorf("an unknown master: %d %s", code, output)
	}
	w.wantMasterUnchanged()
	if len(w.log.matching("master fenced")) != 0 {
		t.Errorf("somebody had to wait:\n%s", w.log)
	}
}

// startBlockedClient has something under way that does not end: a command behind one that waits.
func (w *switchoverEnv) startBlockedClient() {
	w.t.Helper()
	c := w.dial(w.t)
	c.expect(w.t, "PING", "+PONG")
	c.SendRaw("BLPOP queue 0\r\nPING\r\n")
	w.awaitStatus(w.t, "a client is blocked", func(health.Status) bool {
		info, _ := w.oldMaster.Info(w.t.Context(), "clients")
		return info["blocked_clients"] == "1"
	})
}

// TestSwitchoverAbortsIfDrainFails: what cannot be drained is not switched, and all goes on.
func TestSwitchoverAbortsIfDrainFails(t *testing.T) {
	w := startSwitchoverEnv(t, "")
	w.startBlockedClient()
	if code, output := w.switchover("--fence-writers"); code != exitFailure || !strings.Contains(output, "1 clients still wait for answers") {
		t.Errorf("%d %s", code, output)
	}
	w.wantMasterUnchanged()
}

// TestSwitchoverInterrupted: whoever asked goes away in the middle, or holdfast has
// to end.
func TestSwitchoverInterrupted(t *testing.T) {
	for _, term := range []bool{false, true} {
		t.Run(fmt.Sprintf("term=%v", term), func(t *testing.T) {
			w := startSwitchoverEnv(t, "drain: {timeout: 100ms}\n")
			w.startBlockedClient()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			out, code := newLogBuffer(), make(chan int)
			go func() {
				code <- run(ctx, []string{"switchover", "mymaster", "-a", w.health, "--fence-writers"}, out, out)
			}()
			out.await(t, "covered are all writers")
			if term {
				w.signal(t, syscall.SIGTERM)
				if got := w.awaitExit(t); got != exitOK {
					t.Errorf("holdfast ends with %d", got)
				}
				w.wantFenceRemoved()
			} else {
				cancel()
			}
			if got := <-code; got != exitFailure {
				t.Errorf("the command ends with %d", got)
			}
			if !term {
				w.log.await(t, "switchover: ", "put back: ")
				w.log.await(t, `"to":"serving"`, "role:master")
				w.wantMasterUnchanged()
			}
		})
	}
}

// TestSwitchoverLeavesAForeignFence: the fence of another holdfast, or of one that was
// killed, is taken for what it is, and not for the operator's setting.
func TestSwitchoverLeavesAForeignFence(t *testing.T) {
	w := startSwitchoverEnv(t, "")
	const fence = "1234567"
	if _, err := w.oldMaster.Do(t.Context(), "CONFIG", "SET", "min-replicas-to-write", fence); err != nil {
		t.Fatal(err)
	}
	if code, output := w.switchover("--fence-writers"); code != exitFailure || !strings.Contains(output, "min-replicas-to-write "+fence+": the fence of another switchover") {
		t.Errorf("%d %s", code, output)
	}
	if got, err := w.oldMaster.Do(t.Context(), "CONFIG", "GET", "min-replicas-to-write"); err != nil || fmt.Sprint(got) != "[min-replicas-to-write "+fence+"]" {
		t.Errorf("somebody else's fence became %v, %v", got, err)
	}
}

// TestNoSuccessorServesDuringASwitchover: it would know nothing of the fence.
func TestNoSuccessorServesDuringASwitchover(t *testing.T) {
	w := startSwitchoverEnv(t, "")
	w.startBlockedClient()
	out, done, abortsAt := newLogBuffer(), make(chan int, 1), time.Now().Add(2*time.Second)
	go func() {
		done <- run(t.Context(), []string{"switchover", "mymaster", "-a", w.health, "--fence-writers"}, out, out)
	}()
	out.await(t, "covered are all writers")
	_, stdout, stderr := runCLI(t, "reload", "-a", w.health)
	if !strings.Contains(stdout+stderr, `a switchover of "mymaster" is under way`) && time.Now().Before(abortsAt) {
		t.Errorf("reload says %q %q", stdout, stderr)
	}
	<-done
	if code, stdout, stderr := runCLI(t, "reload", "-a", w.health); code != exitOK {
		t.Errorf("afterwards reload says %q %q", stdout, stderr)
	}
}
