package redistest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"
)

func mustDo(t *testing.T, n *Node, args ...any) any {
	t.Helper()
	reply, err := n.Do(timeoutContext(t, 20*time.Second), args...)
	if err != nil {
		t.Fatalf("%v: %v", args, err)
	}
	return reply
}

func TestRestartKeepsOrWipesData(t *testing.T) {
	ctx := timeoutContext(t, 30*time.Second)
	c := New(t, Options{Args: []string{"--appendonly", "yes", "--appendfsync", "always"}})
	n := c.Nodes[0]
	for _, stop := range []func(){n.Kill, n.Stop, func() {}} {
		mustDo(t, n, "SET", "k", "v")
		pid := n.Pid()
		stop()
		if err := n.Restart(ctx, KeepData); err != nil {
			t.Fatal(err)
		}
		if got := mustDo(t, n, "GET", "k"); got != "v" {
			t.Errorf("GET after a restart with KeepData = %v, want v", got)
		}
		if n.Pid() == pid || !hasExited(pid) {
			t.Errorf("old process %d is still running", pid)
		}
	}
	if err := n.Restart(ctx, WipeData); err != nil {
		t.Fatal(err)
	}
	if got := mustDo(t, n, "DBSIZE"); got != int64(0) {
		t.Errorf("DBSIZE after a restart with WipeData = %v, want 0", got)
	}
}

func TestKilledNodeRefusesConnections(t *testing.T) {
	ctx := timeoutContext(t, 30*time.Second)
	c := New(t, Options{})
	n := c.Nodes[0]
	n.Kill()
	if n.Alive() {
		t.Error("Alive() = true after Kill")
	}
	if _, err := n.Do(ctx, "PING"); err == nil {
		t.Error("PING succeeded after Kill")
	}
	if err := n.Freeze(); err == nil {
		t.Error("Freeze succeeded after Kill")
	}
	n.Kill()
	n.Stop()
	if err := n.Restart(ctx, KeepData); err != nil || !n.Alive() {
		t.Errorf("restart: %v", err)
	}
}

// Restart must return errPortTaken even if another server answers on the node's port.
func TestRestartOnTakenPort(t *testing.T) {
	ctx := timeoutContext(t, 30*time.Second)
	c := New(t, Options{})
	n := c.Nodes[0]
	n.Kill()
	other, err := ListenScripted(n.Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	other.Handle("PING", OK)
	other.Handle("INFO", Raw("$14\r\nprocess_id:1\r\n\r\n"))
	if err := n.Restart(ctx, KeepData); !errors.Is(err, errPortTaken) {
		t.Errorf("Restart on a taken port: %v, want errPortTaken", err)
	}
	if n.Alive() {
		t.Error("Alive() = true after a failed Restart")
	}
	other.Close()
	if err := n.Restart(ctx, KeepData); err != nil {
		t.Error(err)
	}
}

func TestFreezeAndThaw(t *testing.T) {
	c := New(t, Options{})
	n := c.Nodes[0]
	if err := n.Freeze(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := n.Do(ctx, "PING"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("PING to a frozen node: %v, want a timeout", err)
	}
	if err := n.Thaw(); err != nil {
		t.Fatal(err)
	}
	if got := mustDo(t, n, "PING"); got != "PONG" {
		t.Errorf("PING to a thawed node = %v, want PONG", got)
	}
	if err := n.Freeze(); err != nil {
		t.Fatal(err)
	}
	n.Stop()
	if n.Alive() {
		t.Error("Stop did not stop a frozen node")
	}
}

func TestWipedSentinelKnowsOnlyMaster(t *testing.T) {
	t.Parallel()
	ctx := timeoutContext(t, failoverTestTimeout)
	c := New(t, Options{Replicas: 1, Sentinels: 1})
	if err := c.Failover(ctx); err != nil {
		t.Fatal(err)
	}
	master, err := c.AwaitMaster(ctx, func(n *Node) bool { return n != c.Nodes[0] })
	if err != nil {
		t.Fatal(err)
	}
	s := c.Sentinels[0]
	epoch := func() string { return fieldMap(mustDo(t, s, "SENTINEL", "MASTER", c.MasterName()))["config-epoch"] }
	id := mustDo(t, s, "SENTINEL", "MYID")
	// GET-MASTER-ADDR-BY-NAME reports the new master early, but the configuration file changes only
	// when the failover has ended.
	err = poll(ctx, func() error {
		if addr, err := monitoredMaster(s.confPath()); err != nil || addr != master.Addr {
			return fmt.Errorf("master in the configuration file = %s, %v", addr, err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Restart(ctx, KeepData); err != nil {
		t.Fatal(err)
	}
	if got := mustDo(t, s, "SENTINEL", "MYID"); got != id || epoch() == "0" {
		t.Errorf("restarted Sentinel has id %v (want %v), epoch %s (want non-zero)", got, id, epoch())
	}
	if err := s.Restart(ctx, WipeData); err != nil {
		t.Fatal(err)
	}
	if got := mustDo(t, s, "SENTINEL", "MYID"); got == id || epoch() != "0" {
		t.Errorf("wiped Sentinel has id %v (want other than %v), epoch %s (want 0)", got, id, epoch())
	}
	if addr, err := s.masterAddr(ctx, c.MasterName()); err != nil || addr != master.Addr {
		t.Errorf("wiped Sentinel reports master %s, %v, want %s", addr, err, master)
	}
}

func TestDoConvertsReplies(t *testing.T) {
	ctx := timeoutContext(t, 30*time.Second)
	c := New(t, Options{})
	n := c.Nodes[0]
	if got := mustDo(t, n, "EVAL", "return {1, 'two', {false, {ok='three'}}, redis.error_reply('OH no')}", 0); fmt.Sprint(got) != "[1 two [<nil> three] OH no]" {
		t.Errorf("nested reply = %v", got)
	}
	if got := mustDo(t, n, "GET", []byte("nothing")); got != nil {
		t.Errorf("null reply = %v, want nil", got)
	}
	if _, err := n.Do(ctx, "INCR"); !errors.As(err, new(ReplyError)) {
		t.Errorf("error reply = %v, want a ReplyError", err)
	}
	big := make([]byte, 1<<20)
	mustDo(t, n, "SET", "big", big)
	if got, _ := mustDo(t, n, "GET", "big").(string); len(got) != len(big) {
		t.Errorf("large value has %d bytes, want 1 MiB", len(got))
	}
	if info, err := n.Info(ctx, "server"); err != nil || info["process_id"] != fmt.Sprint(n.Pid()) {
		t.Errorf("process_id = %s, %v, want %d", info["process_id"], err, n.Pid())
	}
}
