package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/config"
	"holdfast/health"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy"
)

// queryCommands has a command line for each request that is sent to a running holdfast.
var queryCommands = []string{"ready", "health", "status", "status --json", "clients", "clients --kill 1", "slowlog", "reload", "yield",
	"switchover", "switchover mymaster --if-local"}

// runAt runs a command line against the health address.
func runAt(t *testing.T, address, line string) (code int, stdout, stderr string) {
	t.Helper()
	return runCLI(t, append(strings.Fields(line), "-a", address)...)
}

// wantNoHoldfast checks that every command reports that no holdfast is at address, and why.
func wantNoHoldfast(t *testing.T, address, cause string) {
	t.Helper()
	for _, line := range queryCommands {
		code, out, errOut := runAt(t, address, line)
		if code != exitUnreachable || out != "" || !strings.Contains(errOut, "no holdfast responds at "+address) || !strings.Contains(errOut, cause) {
			t.Errorf("%s: exit code %d, want 3 and %q\nstdout: %s\nstderr: %s", line, code, cause, out, errOut)
		}
	}
	if _, found := control.FindRunning(t.Context(), &config.Config{Health: config.Health{Address: address}}); found {
		t.Error("doctor found a holdfast")
	}
}

func serveHTTP(t *testing.T, handler http.HandlerFunc) (address string) {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// serveOtherProgram starts an HTTP server that is not a holdfast, and must get only GET requests.
func serveOtherProgram(t *testing.T, code int, body string) (address string) {
	return serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			t.Errorf("another program got %s %s", r.Method, r.URL)
		}
		w.Header().Set("Location", "/login")
		w.WriteHeader(code)
		_, _ = io.WriteString(w, body)
	})
}

// serveAsHoldfast starts a server that identifies itself as a holdfast. It responds to /status with
// status, and to other paths with handler.
func serveAsHoldfast(t *testing.T, status string, handler http.HandlerFunc) (address string) {
	return serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(health.VersionHeader, "v9")
		if r.URL.Path == "/status" {
			_, _ = io.WriteString(w, status)
		} else {
			handler(w, r)
		}
	})
}

func TestCommandsRejectAnotherHTTPServer(t *testing.T) {
	for _, c := range []struct {
		code int
		body string
	}{
		{200, "<html><head><title>Redis Exporter</title></head></html>"}, {200, "ok\n"}, {200, "ready\n"}, {200, ""},
		{200, "{}"}, {200, "[]"}, {200, "null"}, {200, `{"ready": true, "version": "1", "pid": 7}`}, {200, `{"masters": [], "sentinels": []}`},
		{202, ""}, {204, ""}, {302, ""}, {401, "log in"}, {404, "not found"}, {503, "starting"},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			wantNoHoldfast(t, serveOtherProgram(t, c.code, c.body), "another program")
		})
	}
}

func TestEndlessResponseOfAnotherProgramIsAbandoned(t *testing.T) {
	address := serveHTTP(t, func(w http.ResponseWriter, _ *http.Request) {
		for err := error(nil); err == nil; {
			_, err = w.Write(make([]byte, 1<<20))
		}
	})
	if code, _, errOut := runAt(t, address, "ready"); code != exitUnreachable || !strings.Contains(errOut, "HTTP server there") {
		t.Errorf("exit code %d, stderr: %s", code, errOut)
	}
}

func TestCommandsNameTheKindOfPort(t *testing.T) {
	c := startCluster(t, redistest.Options{})
	p := startProcess(t, c, "")
	p.awaitReadyz(t, 200, "ready")
	master, err := c.Master(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, address := range []string{p.address, master.Addr, c.SentinelAddrs()[0]} {
		wantNoHoldfast(t, address, "port for Redis clients")
	}
	wantNoHoldfast(t, freeAddr(t), "nothing listens there")
	wantNoHoldfast(t, serveHTTP(t, func(w http.ResponseWriter, _ *http.Request) {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			_, _ = io.WriteString(conn, "SSH-2.0-OpenSSH_9.2\r\n")
			conn.Close()
		}
	}), "does not speak plain HTTP")
}

// The releases send no header that identifies them.
func TestProbeCommandsRecognizeReleases(t *testing.T) {
	address := serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/status":
			http.ServeFile(w, r, "testdata/status-18176ed.json")
		case "/healthz":
			fmt.Fprintln(w, "ok")
		case "/readyz":
			http.Error(w, "no master", http.StatusServiceUnavailable)
		default:
			http.NotFound(w, r)
		}
	})
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"health", exitOK, "ok"},
		{"ready", exitFailure, "no master"},
		{"clients", exitFailure, "older version"},
		{"yield", exitFailure, "older version"},
		{"switchover --if-local", exitFailure, "would ignore"},
		{"switchover --if-local=6379", exitFailure, "would ignore"},
		{"switchover --to 10.0.0.3", exitFailure, "would ignore"},
	} {
		if code, out, errOut := runAt(t, address, c.line); code != c.code || !strings.Contains(out+errOut, c.want) {
			t.Errorf("%s: exit code %d\nstdout: %s\nstderr: %s", c.line, code, out, errOut)
		}
	}
}

func TestLargeResponsesAreComplete(t *testing.T) {
	suite.Slow(t)
	const count = 1100
	name := strings.Repeat("n", 16000)
	list, err := json.Marshal(slices.Repeat([]proxy.ClientStats{{Name: name}}, count))
	if err != nil {
		t.Fatal(err)
	}
	writeList := func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(list) }
	address := serveAsHoldfast(t, "{}", writeList)
	for _, line := range []string{"clients", "slowlog"} {
		if code, out, errOut := runAt(t, address, line); code != exitOK || strings.Count(out, "\n") != 1+count {
			t.Errorf("%s: exit code %d, %d lines, stderr: %s", line, code, strings.Count(out, "\n"), errOut)
		}
	}
	status := `{"ready": true, "padding": ` + string(list) + "}"
	if code, out, errOut := runAt(t, serveAsHoldfast(t, status, writeList), "status --json"); code != exitOK || out != status {
		t.Errorf("status: exit code %d, %d bytes, stderr: %s", code, len(out), errOut)
	}
}

func TestIncompleteResponseIsReported(t *testing.T) {
	address := serveAsHoldfast(t, `{"pid": 7}`, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "[]")
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})
	for _, line := range []string{"clients", "clients --json", "slowlog", "ready", "yield", "switchover mymaster"} {
		if code, _, errOut := runAt(t, address, line); code != exitFailure || !strings.Contains(errOut, "is incomplete") {
			t.Errorf("%s: exit code %d, stderr: %s", line, code, errOut)
		}
	}
}

func TestWatchSaysHowManyLinesDoNotFit(t *testing.T) {
	if got := fitLines("a\nb\nc\n", 3); !slices.Equal(got, []string{"a", "b", "c"}) {
		t.Errorf("3 rows: %q", got)
	}
	if got := fitLines("a\nb\nc\n", 2); len(got) != 2 || got[0] != "a" || !strings.Contains(got[1], "2 more lines") {
		t.Errorf("2 rows: %q", got)
	}
}

func TestReloadWithoutHealthAddressNamesSIGHUP(t *testing.T) {
	for address, want := range map[string]int{"": exitUsage, freeAddr(t): exitUnreachable} {
		file := writeTempFile(t, strings.Replace(validConfig, `health: {address: "127.0.0.1:0"}`, "health: {address: '"+address+"'}", 1))
		if code, _, errOut := runCLI(t, "reload", "-c", file); code != want || !strings.Contains(errOut, "SIGHUP") {
			t.Errorf("%q: exit code %d, stderr: %s", address, code, errOut)
		}
	}
}

func TestSwitchoverForceAndIfLocalFlags(t *testing.T) {
	address := serveAsHoldfast(t, `{"pid": 7, "masters": [{"name": "a"}, {"name": "7000"}]}`, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Trailer", health.OutcomeTrailer)
		fmt.Fprintln(w, r.URL.RawQuery)
		w.Header().Set(health.OutcomeTrailer, health.OutcomeDone)
	})
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"a", exitOK, "force=false&if_local=false&"},
		{"a --force", exitOK, "force=true&if_local=false&"},
		{"--if-local a", exitOK, "if_local=true&"},
		{"--if-local=true a", exitOK, "if_local=true&"},
		{"--if-local=1 a", exitOK, "if_local=true&"},
		{"--if-local=0 a", exitOK, "if_local=false&"},
		{"--if-local=6379 a", exitOK, "if_local=6379&"},
		{"--if-local 7000", exitOK, "if_local=true&late_demotion=false&master=7000&"},
		{"--if-local 6379", exitUsage, portSyntaxHint},
		{"--if-local 6379 a", exitUsage, portSyntaxHint},
		{"a --if-local 6379", exitUsage, portSyntaxHint},
		{"a --if-local=", exitUsage, "or a port"},
		{"a --if-local=00", exitUsage, "or a port"},
		{"a --if-local=65536", exitUsage, "or a port"},
		{"a --if-local=localhost:6379", exitUsage, "or a port"},
	} {
		if code, out, errOut := runAt(t, address, "switchover "+c.args); code != c.code || !strings.Contains(out+errOut, c.want) {
			t.Errorf("%s: exit code %d\nstdout: %s\nstderr: %s", c.args, code, out, errOut)
		}
	}
}

func TestOlderHoldfastRefusesIfLocalPort(t *testing.T) {
	address := serveAsHoldfast(t, `{"pid": 7}`, func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `if_local is true or false, not "6379"`, http.StatusBadRequest) // as 8f31a87 does
	})
	if code, _, errOut := runAt(t, address, "switchover a --if-local=6379"); code != exitFailure || !strings.Contains(errOut, "older version") {
		t.Errorf("exit code %d, stderr: %s", code, errOut)
	}
}

func TestSwitchoverChoosesTheOnlyMaster(t *testing.T) {
	const a, b, replicasOfA = `{"name": "a", "role": "master"}`, `{"name": "b", "role": "master"}`, `{"name": "a/replicas", "role": "replica"}`
	for _, c := range []struct {
		masters, line string
		code          int
		want          string
	}{
		{a, "switchover", exitOK, "master=a&"},
		{a, "switchover --to 10.0.0.2 --if-local", exitOK, "if_local=true&late_demotion=false&master=a&timeout=30s&to=10.0.0.2"},
		{a + "," + replicasOfA, "switchover", exitOK, "master=a&"},
		{replicasOfA, "switchover", exitOK, "master=a&"},
		{a + "," + b, "switchover b", exitOK, "master=b&"},
		{a + "," + b + "," + replicasOfA, "switchover --if-local", exitUsage, "name one of them: a, b\n"},
	} {
		address := serveAsHoldfast(t, `{"pid": 7, "masters": [`+c.masters+`]}`, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Trailer", health.OutcomeTrailer)
			fmt.Fprintln(w, r.URL.RawQuery)
			w.Header().Set(health.OutcomeTrailer, health.OutcomeDone)
		})
		if code, out, errOut := runAt(t, address, c.line); code != c.code || !strings.Contains(out+errOut, c.want) {
			t.Errorf("%s with %s: exit code %d\nstdout: %s\nstderr: %s", c.line, c.masters, code, out, errOut)
		}
	}
	t.Setenv(healthEnvVar, freeAddr(t))
	if code, _, errOut := runCLI(t, "switchover", "--dry-run"); code != exitUsage || !strings.Contains(errOut, "missing argument MASTER") {
		t.Errorf("no holdfast: exit code %d, stderr: %s", code, errOut)
	}
}
