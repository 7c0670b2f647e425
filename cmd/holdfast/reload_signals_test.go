package main

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// awaitChildPID waits until the process has a child and returns the child's PID.
func (p *process) awaitChildPID(t *testing.T) int {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		lists, _ := filepath.Glob("/proc/" + strconv.Itoa(p.Pid()) + "/task/*/children")
		for _, list := range lists {
			text, _ := os.ReadFile(list)
			if all := strings.Fields(string(text)); len(all) > 0 {
				pid, _ := strconv.Atoi(all[len(all)-1])
				return pid
			}
		}
	}
	t.Fatal("no successor was started")
	return 0
}

// signalPID sends a signal to a process that is not a direct child of the test.
func signalPID(t *testing.T, pid int, s syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(pid, s); err != nil {
		t.Fatal(err)
	}
}

// wantNotListening checks that the listener's port is closed.
func (p *process) wantNotListening(t *testing.T) {
	t.Helper()
	if c, err := net.Dial("tcp", p.address); err == nil {
		c.Close()
		t.Error("the listener still accepts connections")
	}
}

// SIGTERM stops all holdfast processes, including a successor that is still starting.
func TestSIGTERMCancelsReload(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	inTx := p.dial(t)
	inTx.expect(t, "MULTI", "+OK")
	p.signal(t, syscall.SIGHUP)
	p.awaitChildPID(t)
	p.signal(t, syscall.SIGTERM)
	p.log.await(t, "shutting down; a second signal")
	inTx.expect(t, "EXEC", "*0")
	inTx.wantClosed(t)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
	p.wantNotListening(t)
}

// SIGTERM causes a clean shutdown at any stage of a reload, even just after a second SIGHUP: an
// open transaction can finish, and the exit code is 0.
func TestSIGTERMDrainsAtAnyStageOfReload(t *testing.T) {
	suite.Slow(t)
	c := startCluster(t, redistest.Options{})
	for _, stage := range []struct {
		message string
		n       int // number of earlier occurrences to skip
	}{{"starting a new process", 0}, {"holdfast is starting", 1}, {"master is available", 1}, {"the new process is serving", 0}, {"handed over clients", 0}, {"took over from", 0}} {
		for _, secondSIGHUP := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, again %v", stage.message, secondSIGHUP), func(t *testing.T) {
				p := startProcess(t, c, "")
				p.awaitReadyz(t, http.StatusOK, "ready")
				inTx := p.dial(t)
				inTx.expect(t, "MULTI", "+OK")
				p.signal(t, syscall.SIGHUP)
				p.log.awaitAfter(t, stage.n, stage.message)
				if secondSIGHUP {
					p.signal(t, syscall.SIGHUP)
				}
				p.signal(t, syscall.SIGTERM)
				inTx.expect(t, "EXEC", "*0")
				inTx.wantClosed(t)
				if code := p.awaitExit(t); code != exitOK {
					t.Errorf("exit code %d", code)
				}
				p.wantNotListening(t)
			})
		}
	}
}

// A SIGHUP at the very end of a drain does not change the exit code.
func TestSIGHUPDuringExitKeepsExitCode(t *testing.T) {
	suite.NoRepeat(t, suite.Server)
	c := startCluster(t, redistest.Options{})
	for range 5 {
		p := startProcess(t, c, "")
		p.awaitReadyz(t, http.StatusOK, "ready")
		inTx := p.dial(t)
		inTx.expect(t, "MULTI", "+OK")
		p.signal(t, syscall.SIGTERM)
		p.log.await(t, "draining")
		go func() {
			for p.Signal(syscall.SIGHUP) == nil {
			}
		}()
		inTx.expect(t, "EXEC", "*0")
		if code := p.awaitExit(t); code != exitOK {
			t.Fatalf("exit code %d", code)
		}
	}
}

func TestReloadIsRefusedDuringADrain(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	inTx := p.dial(t)
	inTx.expect(t, "MULTI", "+OK")
	p.signal(t, syscall.SIGTERM)
	p.awaitReadyz(t, http.StatusServiceUnavailable, "draining")
	p.signal(t, syscall.SIGHUP)
	p.log.await(t, "reload refused")
	inTx.expect(t, "EXEC", "*0")
	inTx.wantClosed(t)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
	p.wantNotListening(t)
}

// When the serving process dies, its predecessors exit too, even if they still have clients, so
// that the supervisor sees the failure.
func TestAllProcessesExitWithServingProcess(t *testing.T) {
	for _, generations := range []int{1, 2} {
		t.Run(strconv.Itoa(generations), func(t *testing.T) {
			tunnel := &process{address: freeAddr(t)}
			p := newProcess(t, startCluster(t, redistest.Options{}), "drain: {timeout: 100ms}\n")
			p.editConfig(t, func(text string) string {
				return strings.Replace(text, "listeners: [", `listeners: [{address: "`+tunnel.address+`", master: mymaster, mode: tunnel}, `, 1)
			})
			p.start(t, nil)
			p.awaitReadyz(t, http.StatusOK, "ready")
			pid := 0
			for n := range generations {
				tunnel.dial(t).expect(t, "PING", "+PONG") // a tunnel client stays with its process
				p.signal(t, syscall.SIGHUP)
				pid = p.awaitServingSuccessor(t, n+1)
			}
			signalPID(t, pid, syscall.SIGKILL)
			if code := p.awaitExit(t); code != 128+int(syscall.SIGKILL) {
				t.Errorf("exit code %d", code)
			}
			p.wantNotListening(t)
		})
	}
}

// A second SIGTERM kills the serving successor even if it hangs.
func TestSecondSIGTERMKillsHungSuccessor(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	p.signal(t, syscall.SIGHUP)
	pid := p.awaitServingSuccessor(t, 1)
	signalPID(t, pid, syscall.SIGSTOP)
	for exited := false; !exited; {
		p.Signal(syscall.SIGTERM)
		select {
		case <-p.Done():
			exited = true
		case <-time.After(50 * time.Millisecond): // signals sent back to back may be coalesced
		}
	}
	if code := p.awaitExit(t); code != 128+int(syscall.SIGKILL) {
		t.Errorf("exit code %d", code)
	}
	p.wantNotListening(t)
}

// awaitServingSuccessor waits until the nth successor is serving and returns its PID.
func (p *process) awaitServingSuccessor(t *testing.T, n int) (pid int) {
	t.Helper()
	_, rest, _ := strings.Cut(p.log.awaitAfter(t, n-1, "the new process is serving"), `"pid":`)
	pid, _ = strconv.Atoi(rest[:strings.IndexAny(rest, ",}")])
	return pid
}

// A supervisor may send SIGTERM to every process while the first process also forwards it. That
// must count as a single signal.
func TestSIGTERMToAllProcessesCountsOnce(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	inTx := p.dial(t)
	inTx.expect(t, "MULTI", "+OK")
	p.reload(t)
	signalPID(t, p.awaitChildPID(t), syscall.SIGTERM)
	p.awaitReadyz(t, http.StatusServiceUnavailable, "draining")
	time.Sleep(150 * time.Millisecond) // even a late SIGTERM from a slow supervisor is not a second signal
	p.signal(t, syscall.SIGTERM)
	inTx.expect(t, "PING", "+QUEUED")
	inTx.expect(t, "EXEC", "*1")
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}

// A successor that stalls during a client's handover and wakes up later must not serve that client,
// because the predecessor has resumed it.
func TestClientIsServedByOnlyOneProcess(t *testing.T) {
	suite.Slow(t)
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	c := p.dial(t)
	c.expect(t, "PING", "+PONG")
	large := strings.Repeat("x", 3<<20)
	fmt.Fprintf(c, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%s", len(large), large[:2<<20])
	p.signal(t, syscall.SIGHUP)
	pid := p.awaitServingSuccessor(t, 1)
	p.log.await(t, "handed over clients to the new process")
	signalPID(t, pid, syscall.SIGSTOP)
	c.expect(t, large[2<<20:], "+OK")
	c.expect(t, "ECHO 1", "$1") // blocks until the handover times out
	p.log.await(t, "the new process stopped taking over clients")
	signalPID(t, pid, syscall.SIGCONT)
	p.log.await(t, "took over from the old process")
	for range 200 {
		c.expect(t, "MULTI", "+OK")
		c.expect(t, "INCR n", "+QUEUED")
		c.expect(t, "EXEC", "*1")
	}
	p.signal(t, syscall.SIGTERM)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}
