package main

import (
	"fmt"
	"net/http"
	"syscall"
	"testing"

	"holdfast/internal/testkit/redistest"
)

// SIGUSR2 reloads and SIGUSR1 is ignored, whichever process gets them: the first one while it
// serves, the first one while it only supervises, or a successor.
func TestSIGUSR2ReloadsAndSIGUSR1IsIgnored(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	inTx := p.dialWhenReady(t)
	inTx.expect(t, "MULTI", "+OK")
	serving := p.Pid()
	for n, toFirst := range []bool{true, true, false, false} {
		target := serving
		if toFirst {
			target = p.Pid()
		}
		signalPID(t, target, syscall.SIGUSR1)
		p.log.awaitAfter(t, n, "SIGUSR1 is ignored", "holdfast status")
		p.awaitReadyz(t, http.StatusOK, "ready")
		signalPID(t, target, syscall.SIGUSR2)
		p.log.await(t, "the old process has finished", fmt.Sprintf(`"pid":%d,`, serving))
		serving = p.awaitServingSuccessor(t, n+1)
		inTx.expect(t, "INCR n", "+QUEUED")
	}
	if lines := p.log.matching("shutting down"); len(lines) > 0 {
		t.Errorf("logged before SIGTERM: %q", lines)
	}

	// Neither counts as the first of two stop signals.
	p.signal(t, syscall.SIGTERM)
	p.awaitReadyz(t, http.StatusServiceUnavailable, "draining")
	inTx.expect(t, "EXEC", "*4")
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
	if lines := p.log.matching("SIGUSR1 is ignored"); len(lines) != 4 {
		t.Errorf("got %d lines for 4 signals: %q", len(lines), lines)
	}
}

func TestSIGUSR2DoesNotEndADrain(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	inTx := p.dialWhenReady(t)
	inTx.expect(t, "MULTI", "+OK")
	p.reload(t)
	p.log.await(t, "the old process has finished")
	p.signal(t, syscall.SIGTERM)
	p.awaitReadyz(t, http.StatusServiceUnavailable, "draining")
	p.signal(t, syscall.SIGUSR2)
	p.log.await(t, "reload refused")
	inTx.expect(t, "EXEC", "*0")
	if code := p.awaitExit(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}

// The first process passes on the second SIGTERM as SIGUSR2, which must not reload.
func TestSecondSIGTERMStopsASuccessor(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "drain: {timeout: 1h}\n")
	p.dialWhenReady(t).expect(t, "MULTI", "+OK")
	p.reload(t)
	p.log.await(t, "the old process has finished")
	p.signal(t, syscall.SIGTERM)
	p.awaitReadyz(t, http.StatusServiceUnavailable, "draining")
	p.signal(t, syscall.SIGTERM)
	p.log.await(t, "second signal received")
	if code := p.awaitExit(t); code == exitOK {
		t.Errorf("exit code %d", code)
	}
}
