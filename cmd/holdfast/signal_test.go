package main

import (
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"holdfast/internal/testkit/redistest"
)

// After SIGTERM an open transaction may finish, and all clients are served until it does.
func TestSIGTERMDrains(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	idle, inTx := p.dial(t), p.dial(t)
	idle.expect(t, "SET key value", "+OK")
	inTx.expect(t, "MULTI", "+OK")
	inTx.expect(t, "INCR counter", "+QUEUED")

	p.signal(t, syscall.SIGTERM)
	p.awaitReadyz(t, http.StatusServiceUnavailable, "draining")
	p.dial(t).expect(t, "PING", "+PONG")
	idle.expect(t, "PING", "+PONG")
	inTx.expect(t, "EXEC", "*1\r\n:1")
	inTx.wantClosed(t)
	idle.wantClosed(t)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
	p.log.await(t, "holdfast has stopped")
}

func TestSecondSIGTERMExitsImmediately(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "drain: {timeout: 1h}\n")
	p.awaitReadyz(t, http.StatusOK, "ready")
	inTx := p.dial(t)
	inTx.expect(t, "MULTI", "+OK")
	p.signal(t, syscall.SIGTERM)
	p.awaitReadyz(t, http.StatusServiceUnavailable, "draining")
	p.signal(t, syscall.SIGTERM)
	if code := p.awaitExit(t); code != exitFailure {
		t.Errorf("exit code %d", code)
	}
	p.log.await(t, "second signal received")
}

// holdfast keeps serving after its log collector has exited.
func TestSurvivesClosedStderr(t *testing.T) {
	c := startCluster(t, redistest.Options{})
	p := newProcess(t, c, "")
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	p.start(t, func(cmd *exec.Cmd) { cmd.Stderr = writer })
	writer.Close()
	p.awaitReadyz(t, http.StatusOK, "ready")
	reader.Close()
	p.signal(t, syscall.SIGHUP) // causes a log write
	p.dial(t).expect(t, "PING", "+PONG")
	p.signal(t, syscall.SIGTERM)
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}

func TestListenerRetriesWhilePortIsInUse(t *testing.T) {
	c := startCluster(t, redistest.Options{})
	p := newProcess(t, c, "")
	occupied, err := net.Listen("tcp", p.address)
	if err != nil {
		t.Fatal(err)
	}
	defer occupied.Close()
	p.start(t, nil)
	p.awaitReadyz(t, http.StatusServiceUnavailable, "listener "+p.address+" is not bound: ")
	p.log.await(t, "cannot listen", p.address, "in use")
	occupied.Close()
	p.awaitReadyz(t, http.StatusOK, "ready")
	if logged := p.log.matching("cannot listen"); len(logged) != 1 {
		t.Errorf("logged %d times, want once: %q", len(logged), logged)
	}
}

// With a wrong password holdfast keeps running and logs the problem, but not the password.
func TestWrongRedisPasswordIsReportedButNotShown(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{Password: "right"}), "redis: {password: not-this}\n")
	p.log.await(t, "refuses holdfast's own login", "WRONGPASS")
	p.awaitReadyz(t, http.StatusOK, "ready") // clients log in themselves
	if strings.Contains(p.log.String(), "not-this") {
		t.Error("the password is in the log")
	}
}

func TestWrongSentinelPasswordIsReportedButNotShown(t *testing.T) {
	t.Setenv("HOLDFAST_SENTINEL_PASSWORD", "not-this")
	p := startProcess(t, startCluster(t, redistest.Options{SentinelPassword: "right"}), "")
	p.log.await(t, "WRONGPASS", "sentinel.password")
	p.awaitReadyz(t, http.StatusServiceUnavailable, "no Sentinel")
	if logged := p.log.matching("WRONGPASS"); len(logged) != 1 {
		t.Errorf("logged %d times, want once:\n%s", len(logged), strings.Join(logged, ""))
	}
	if strings.Contains(p.log.String(), "not-this") {
		t.Error("the password is in the log")
	}
}
