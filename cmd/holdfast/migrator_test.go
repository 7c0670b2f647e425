package main

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/health"
	"holdfast/internal/redistest"
)

// otherPeers excludes this node under any of its addresses, but includes another node on the same
// machine.
func TestOtherPeersExcludesSelf(t *testing.T) {
	peers := []string{"127.0.0.1:9122", "127.0.0.2:9122", "127.0.0.1:9123"}
	for address, want := range map[string][]string{
		"127.0.0.2:9122": {peers[0], peers[2]},
		"0.0.0.0:9122":   peers[1:], // the loopback interface has only 127.0.0.1
		":9123":          peers[:2],
	} {
		m := migrator{cfg: config.Handover{Address: address, Peers: peers}}
		if got := m.otherPeers(); !slices.Equal(got, want) {
			t.Errorf("%s: otherPeers() = %q, want %q", address, got, want)
		}
	}
}

// At the limit, a new connection evicts the oldest unauthenticated one. Authenticated connections
// are not evicted.
func TestOldestUnauthenticatedConnIsEvicted(t *testing.T) {
	var s unauthenticatedConns
	connect := func() (local, remote net.Conn) {
		local, remote = net.Pipe()
		t.Cleanup(func() { local.Close() })
		s.add(local)
		return local, remote
	}
	authenticated, _ := connect()
	s.remove(authenticated)
	_, first := connect()
	for range maxUnauthenticatedConns {
		connect()
	}
	if _, err := first.Read(make([]byte, 1)); err != io.EOF {
		t.Error(err)
	}
	if len(s.conns) != maxUnauthenticatedConns || slices.Contains(s.conns, authenticated) {
		t.Errorf("%d connections are tracked, want the maximum, without the authenticated one", len(s.conns))
	}
}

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

func TestNothingToYieldError(t *testing.T) {
	vips := []config.VIP{{Name: "a"}, {Name: "b"}}
	for name, want := range map[string]string{
		"":  "this node owns no virtual address",
		"b": "this node does not own the addresses of vip b",
		"c": `unknown vip "c" (configured: a, b)`,
	} {
		if err := nothingToYieldError(vips, name); !strings.Contains(err.Error(), want) {
			t.Errorf("name %q: error = %q, want %q", name, err, want)
		}
	}
}
