package main

import (
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"holdfast/config"
	"holdfast/doctor"
	"holdfast/health"
	"holdfast/internal/testkit/redistest"
)

// The test never reads stderr, and fills the log by sending SIGHUP repeatedly during a drain.
func TestDroppedLogLinesAreReported(t *testing.T) {
	p := newProcess(t, startCluster(t, redistest.Options{}), "drain: {timeout: 2m}\n")
	unread, stderr, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer unread.Close()
	p.start(t, func(cmd *exec.Cmd) { cmd.Stderr = stderr })
	stderr.Close()
	p.awaitReadyz(t, http.StatusOK, "ready")
	p.dial(t).expect(t, "MULTI", "+OK")
	p.signal(t, syscall.SIGTERM)
	p.awaitStatus(t, "dropped log lines are reported", func(st health.Status) bool {
		for range 1000 {
			p.signal(t, syscall.SIGHUP)
		}
		return slices.ContainsFunc(st.Troubles, func(t doctor.Trouble) bool { return t.ID == "log-dropped" })
	})
}

func TestMaxClientsAboveFileLimitWarns(t *testing.T) {
	if w := doctor.CheckFileLimit(config.Limits{MaxClients: 1 << 40}); !strings.Contains(w, "LimitNOFILE") {
		t.Errorf("huge max_clients: warning = %q, want a hint about LimitNOFILE", w)
	}
	if w := doctor.CheckFileLimit(config.Limits{MaxClients: 1}); w != "" {
		t.Errorf("one client: warning = %q, want none", w)
	}
}
