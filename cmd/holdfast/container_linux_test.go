package main

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"holdfast/health"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// A container stops when its first process exits. That process must stay alive, forward signals and
// reap its successors.
func TestPID1SurvivesReloadsAndReapsSuccessors(t *testing.T) {
	suite.FullOnly(t, "needs root, for a PID namespace")
	probe := exec.Command("true")
	probe.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	if err := probe.Run(); err != nil {
		t.Skip("a PID namespace needs root:", err)
	}
	p := newProcess(t, startCluster(t, redistest.Options{}), "")
	p.start(t, func(cmd *exec.Cmd) { cmd.SysProcAttr = probe.SysProcAttr })
	p.awaitReadyz(t, http.StatusOK, "ready")
	if pid := p.status(t).PID; pid != 1 {
		t.Fatalf("PID = %d, want 1", pid)
	}
	c := p.dial(t)
	c.expect(t, "MULTI", "+OK")
	for range 3 {
		p.reload(t)
	}
	c.expect(t, "EXEC", "*0")
	p.log.awaitAfter(t, 2, "the old process has finished")
	p.awaitStatus(t, "the first process has one child", func(health.Status) bool { return countChildren(p.Pid()) == 1 })
	p.signal(t, syscall.SIGTERM)
	c.wantClosed(t)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}

// countChildren returns the number of children of a process, including zombies.
func countChildren(pid int) (n int) {
	all, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range all {
		if text, _ := os.ReadFile(file); strings.Contains(string(text), fmt.Sprintf("\nPPid:\t%d\n", pid)) {
			n++
		}
	}
	return n
}
