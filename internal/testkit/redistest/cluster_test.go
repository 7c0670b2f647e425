package redistest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// failoverTestTimeout limits tests that involve a failover. It is long because a 2 s stall of the
// machine puts the Sentinels into TILT mode for 30 s.
const failoverTestTimeout = 2 * time.Minute

// timeoutContext returns a context that expires after d or at the end of the test.
func timeoutContext(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// hasExited reports whether a process no longer exists or is a zombie.
func hasExited(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err != nil || strings.Contains(string(stat), ") Z ")
}

func TestClusterStartsAndCleansUp(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	ctx := timeoutContext(t, 30*time.Second)
	start := time.Now()
	c, err := Start(ctx, Options{Replicas: 2, Sentinels: 3})
	if errors.Is(err, errNoServer) {
		SkipOrFail(t, err.Error())
	}
	if err != nil {
		t.Fatal(err)
	}
	defer c.Stop()
	t.Logf("started in %v", time.Since(start).Round(time.Millisecond))
	if master, err := c.Master(ctx); err != nil || master != c.Nodes[0] {
		t.Errorf("Master() = %v, %v, want %v", master, err, c.Nodes[0])
	}
	if got := c.SentinelAddrs(); len(got) != 3 || c.NodeAt(got[1]) != c.Sentinels[1] {
		t.Errorf("SentinelAddrs() = %v, want the addresses of the 3 Sentinels", got)
	}
	for _, s := range c.Sentinels {
		if reply, err := s.Do(ctx, "SENTINEL", "CKQUORUM", c.MasterName()); err != nil || !strings.HasPrefix(fmt.Sprint(reply), "OK 3 ") {
			t.Errorf("CKQUORUM at %s: %v, %v", s, reply, err)
		}
		if strings.Contains(s.Log(), "+sdown") {
			t.Errorf("%s marked an instance as down:\n%s", s, s.Log())
		}
	}
	if err := c.Partition(nil, nil); err == nil {
		t.Error("Partition succeeded without namespaces")
	}

	c.Stop()
	c.Stop()
	for _, n := range c.allNodes() {
		if err := syscall.Kill(n.Pid(), 0); !errors.Is(err, syscall.ESRCH) {
			t.Errorf("%s still exists: %v", n, err)
		}
	}
	if _, err := os.Stat(c.tempDir.path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s was not removed: %v", c.tempDir.path, err)
	}
}

func TestClusterWithPasswords(t *testing.T) {
	t.Parallel()
	ctx := timeoutContext(t, failoverTestTimeout)
	c := New(t, Options{Replicas: 1, Sentinels: 3, Password: `dat"a pass`, SentinelPassword: "sentinel pass", MasterName: "other"})
	if _, err := c.Nodes[0].Do(ctx, "SET", "k", "v"); err != nil {
		t.Error(err)
	}
	for _, n := range []*Node{c.Nodes[0], c.Nodes[1], c.Sentinels[0]} {
		anonymous := &Node{Name: n.Name, Addr: n.Addr}
		if _, err := anonymous.Do(ctx, "PING"); err == nil || !strings.HasPrefix(err.Error(), "NOAUTH") {
			t.Errorf("PING to %s without a password: %v, want NOAUTH", n, err)
		}
	}
	if err := c.Failover(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := c.AwaitMaster(ctx, func(n *Node) bool { return n == c.Nodes[1] }); err != nil {
		t.Error(err)
	}
}

func TestFailoverChangesMaster(t *testing.T) {
	t.Parallel()
	ctx := timeoutContext(t, failoverTestTimeout)
	c := New(t, Options{Replicas: 2, Sentinels: 3})
	old := c.Nodes[0]
	if err := c.Failover(ctx); err != nil {
		t.Fatal(err)
	}
	master, err := c.AwaitMaster(ctx, func(n *Node) bool { return n != old })
	if err != nil {
		t.Fatal(err)
	}
	if role, err := master.Role(ctx); err != nil || role != "master" {
		t.Errorf("Role of %s = %s, %v, want master", master, role, err)
	}
	if testing.Short() {
		return
	}
	if err := c.AwaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	if role, err := old.Role(ctx); err != nil || role != "slave" {
		t.Errorf("Role of the old master = %s, %v, want slave", role, err)
	}
}

func TestKilledMasterIsReplaced(t *testing.T) {
	t.Parallel()
	ctx := timeoutContext(t, failoverTestTimeout)
	c := New(t, Options{Replicas: 2, Sentinels: 3, DownAfter: 500 * time.Millisecond})
	c.Nodes[0].Kill()
	if _, err := c.AwaitMaster(ctx, func(n *Node) bool { return n != c.Nodes[0] }); err != nil {
		t.Error(err)
	}
}

func TestMasterWithoutSentinels(t *testing.T) {
	ctx := timeoutContext(t, 30*time.Second)
	c := New(t, Options{Replicas: 1})
	if master, err := c.Master(ctx); err != nil || master != c.Nodes[0] {
		t.Errorf("Master() = %v, %v, want the first node", master, err)
	}
	if _, err := c.Nodes[1].Do(ctx, "REPLICAOF", "NO", "ONE"); err != nil {
		t.Fatal(err)
	}
	if master, err := c.Master(ctx); err == nil {
		t.Errorf("Master() = %v with two masters, want an error", master)
	}
}

// The server binary is a script that reports "Address already in use" on its first run.
func TestPortCollisionIsRetried(t *testing.T) {
	serverPath, err := FindServer("")
	if err != nil {
		SkipOrFail(t, err.Error())
	}
	dir := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\n[ -e %[1]s/once ] && exec %[2]s \"$@\"\ntouch %[1]s/once\n"+
		"echo 'bind: Address already in use'\nexit 1\n", dir, serverPath)
	binary := filepath.Join(dir, "server")
	if err := os.WriteFile(binary, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	c, err := Start(timeoutContext(t, 30*time.Second), Options{Server: binary})
	if err != nil {
		t.Fatal(err)
	}
	c.Stop()
	if _, err := os.Stat(filepath.Join(dir, "once")); err != nil {
		t.Error("the first attempt did not fail: ", err)
	}
}

func TestStartReportsErrors(t *testing.T) {
	ctx := timeoutContext(t, 30*time.Second)
	if _, err := Start(ctx, Options{Server: "no-such-server"}); !errors.Is(err, exec.ErrNotFound) {
		t.Errorf("Start with a missing binary: %v, want exec.ErrNotFound", err)
	}
	if _, err := FindServer(""); err != nil {
		SkipOrFail(t, err.Error())
	}
	_, err := Start(ctx, Options{Args: []string{"--no-such-option", "1"}})
	if err == nil || !strings.Contains(err.Error(), "no-such-option") {
		t.Errorf("Start with a bad argument: %v, want an error that names it", err)
	}
	t.Setenv("HOLDFAST_TEST_SERVER", "/no-such-server")
	if _, err := Start(ctx, Options{}); err == nil || errors.Is(err, errNoServer) {
		t.Errorf("Start with a missing $HOLDFAST_TEST_SERVER: %v, want an error other than errNoServer", err)
	}
}

// TestMain doubles as the child process that TestNodesDieWithParentProcess kills.
func TestMain(m *testing.M) {
	if os.Getenv("REDISTEST_VICTIM") == "" {
		os.Exit(m.Run())
	}
	c, err := Start(context.Background(), Options{Replicas: 1, Sentinels: 1})
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	for _, n := range c.allNodes() {
		fmt.Println(n.Pid())
	}
	fmt.Println(c.tempDir.path)
	select {}
}

func TestNodesDieWithParentProcess(t *testing.T) {
	if _, err := FindServer(""); err != nil {
		SkipOrFail(t, err.Error())
	}
	ctx := timeoutContext(t, 30*time.Second)
	child := exec.Command(os.Args[0])
	child.Env = append(os.Environ(), "REDISTEST_VICTIM=1")
	out, err := child.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	p, err := (*Host)(nil).Start(child)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	var pids []int
	lines := bufio.NewScanner(out)
	for range 3 {
		lines.Scan()
		pid, err := strconv.Atoi(lines.Text())
		if err != nil || hasExited(pid) {
			t.Fatalf("child printed %q, %v, want the pid of a running node", lines.Text(), err)
		}
		pids = append(pids, pid)
	}
	lines.Scan()
	childDir := lines.Text()
	if _, err := os.Stat(childDir); err != nil {
		t.Fatalf("stat of the child's directory: %v", err)
	}
	p.Kill()
	err = poll(ctx, func() error {
		for _, pid := range pids {
			if !hasExited(pid) {
				return fmt.Errorf("process %d is still running", pid)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	err = poll(ctx, func() error { // another test process may be removing it
		removeStaleDirs()
		if _, err := os.Stat(childDir); !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("removeStaleDirs did not remove %s: %v", childDir, err)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
