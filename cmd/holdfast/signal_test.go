package main

import (
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"holdfast/internal/redistest"
)

// After TERM a transaction that has begun is finished first, and until then everybody is served.
func TestTermDrains(t *testing.T) {
	p := start(t, cluster(t, redistest.Options{}), "")
	p.awaitProbe(t, http.StatusOK, "ready")
	resting, busy := p.dial(t), p.dial(t)
	resting.do(t, "SET key value", "+OK")
	busy.do(t, "MULTI", "+OK")
	busy.do(t, "INCR counter", "+QUEUED")

	p.signal(t, syscall.SIGTERM)
	p.awaitProbe(t, http.StatusServiceUnavailable, "draining")
	p.dial(t).do(t, "PING", "+PONG")
	resting.do(t, "PING", "+PONG")
	busy.do(t, "EXEC", "*1\r\n:1")
	busy.ended(t)
	resting.ended(t)
	if code := p.exit(t); code != fine {
		t.Errorf("exit code %d", code)
	}
	p.log.await(t, "holdfast ends")
}

func TestSecondTermEndsAtOnce(t *testing.T) {
	p := start(t, cluster(t, redistest.Options{}), "drain: {timeout: 1h}\n")
	p.awaitProbe(t, http.StatusOK, "ready")
	busy := p.dial(t)
	busy.do(t, "MULTI", "+OK")
	p.signal(t, syscall.SIGTERM)
	p.awaitProbe(t, http.StatusServiceUnavailable, "draining")
	p.signal(t, syscall.SIGTERM)
	if code := p.exit(t); code != failed {
		t.Errorf("exit code %d", code)
	}
	p.log.await(t, "at once, at the second signal")
}

// A collector of logs that dies is no reason to die with it.
func TestLogReaderGone(t *testing.T) {
	c := cluster(t, redistest.Options{})
	p := configure(t, c, "")
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	p.run(t, func(cmd *exec.Cmd) { cmd.Stderr = writer })
	writer.Close()
	p.awaitProbe(t, http.StatusOK, "ready")
	reader.Close()
	p.signal(t, syscall.SIGHUP) // has a line written
	p.dial(t).do(t, "PING", "+PONG")
	p.signal(t, syscall.SIGTERM)
	if code := p.exit(t); code != fine {
		t.Errorf("exit code %d", code)
	}
}

func TestPortInUse(t *testing.T) {
	c := cluster(t, redistest.Options{})
	p := configure(t, c, "")
	taken, err := net.Listen("tcp", p.address)
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	p.run(t, nil)
	p.awaitProbe(t, http.StatusServiceUnavailable, "listener "+p.address+" is not bound: ")
	p.log.await(t, "cannot listen", p.address, "in use")
	taken.Close()
	p.awaitProbe(t, http.StatusOK, "ready")
	if said := p.log.with("cannot listen"); len(said) != 1 {
		t.Errorf("said %d times: %q", len(said), said)
	}
}

// A wrong password is an operator's mistake that the process outlives and names,
// without repeating the password.
func TestWrongRedisPassword(t *testing.T) {
	p := start(t, cluster(t, redistest.Options{Password: "right"}), "redis: {password: not-this}\n")
	p.log.await(t, "refuses holdfast's own login", "WRONGPASS")
	p.awaitProbe(t, http.StatusOK, "ready") // clients log in themselves
	if strings.Contains(p.log.String(), "not-this") {
		t.Error("the password is in the log")
	}
}

func TestWrongSentinelPassword(t *testing.T) {
	t.Setenv("HOLDFAST_SENTINEL_PASSWORD", "not-this")
	p := start(t, cluster(t, redistest.Options{SentinelPassword: "right"}), "")
	p.log.await(t, "WRONGPASS", "sentinel.password")
	p.awaitProbe(t, http.StatusServiceUnavailable, "no Sentinel")
	if said := p.log.with("WRONGPASS"); len(said) != 1 {
		t.Errorf("said %d times:\n%s", len(said), strings.Join(said, ""))
	}
	if strings.Contains(p.log.String(), "not-this") {
		t.Error("the password is in the log")
	}
}
