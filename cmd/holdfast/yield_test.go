package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"holdfast/health"
	"holdfast/internal/testkit/redistest"
)

func TestYieldWithoutVIPPrintsOneError(t *testing.T) {
	p := startProcess(t, startCluster(t, redistest.Options{}), "")
	p.awaitReadyz(t, http.StatusOK, "ready")
	code, out, errOut := runCLI(t, "yield", "-a", p.health)
	if want := "cannot yield: the configuration has no virtual addresses (vip)\n"; code != exitFailure || out+errOut != want {
		t.Errorf("exit code %d, output %q; want %d, %q", code, out+errOut, exitFailure, want)
	}
}

// Only the outcome "done" is a success. If the response has no outcome, the command prints an error
// of its own.
func TestYieldSucceedsOnlyIfOutcomeIsDone(t *testing.T) {
	for _, c := range []struct {
		outcome string
		code    int
		errOut  string
	}{{health.OutcomeDone, exitOK, ""}, {health.OutcomeFailed, exitFailure, ""}, {"", exitFailure, "did not report whether"}} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(health.VersionHeader, "v9")
			if r.URL.Path == "/status" {
				_, _ = io.WriteString(w, "{}")
				return
			}
			w.Header().Set("Trailer", health.OutcomeTrailer)
			_, _ = io.WriteString(w, "a line\n")
			w.Header().Set(health.OutcomeTrailer, c.outcome)
		}))
		code, out, errOut := runCLI(t, "yield", "-a", server.Listener.Addr().String())
		server.Close()
		if code != c.code || out != "a line\n" || !outputMatches(errOut, c.errOut) {
			t.Errorf("outcome %q: exit code %d, stdout %q, stderr %q", c.outcome, code, out, errOut)
		}
	}
}
