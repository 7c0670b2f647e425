package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/config"
)

// serveOldRelease serves a /status recorded from release 18176ed, and 404 for every other path.
func serveOldRelease(t *testing.T) (address string) {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, r *http.Request) {
		http.ServeFile(w, r, "testdata/status-18176ed.json")
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestStatusCommandReadsOldRelease(t *testing.T) {
	code, out, errOut := runCLI(t, "status", "-a", serveOldRelease(t))
	if code != exitOK {
		t.Fatalf("exit code %d, stderr: %s", code, errOut)
	}
	normalized := strings.Join(strings.Fields(out), " ")
	for _, want := range []string{
		"serving, with troubles trouble Sentinel 10.0.1.2:26379 is in TILT: it distrusts its clock and does not act master",
		"10.0.0.1:6379 mymaster linked - - -",
		"mymaster 10.0.0.2:6379 in epoch 7",
	} {
		if !strings.Contains(normalized, want) {
			t.Errorf("%q is missing from the output:\n%s", want, out)
		}
	}
	if strings.Contains(out, "latency") {
		t.Errorf("the output shows latency, which this release does not report:\n%s", out)
	}
}

func TestReloadOfOldReleaseAsksForRestart(t *testing.T) {
	if code, _, errOut := runCLI(t, "reload", "-a", serveOldRelease(t)); code != exitFailure || !strings.Contains(errOut, "(v1.2.3) cannot reload and needs a restart") {
		t.Errorf("exit code %d, stderr: %s", code, errOut)
	}
}

// If the old release were not recognised, doctor would report its addresses as used by another
// program.
func TestOldReleaseIsRecognised(t *testing.T) {
	otherServer := serveOtherProgram(t, http.StatusOK, `{"masters": []}`)
	for address, want := range map[string]bool{serveOldRelease(t): true, otherServer: false} {
		if _, got := control.FindRunning(t.Context(), &config.Config{Health: config.Health{Address: address}}); got != want {
			t.Errorf("control.FindRunning = %v, want %v", got, want)
		}
	}
}
