package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"holdfast/health"
)

// runMainEnvVar makes this test binary run main, so that tests can start it as a holdfast process.
const runMainEnvVar = "HOLDFAST_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(runMainEnvVar) != "" {
		injectSuccessorFault(os.Args)
		main()
	}
	os.Exit(m.Run())
}

// runCLI runs a holdfast command line in this process.
func runCLI(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, err strings.Builder
	code = run(t.Context(), args, &out, &err)
	return code, out.String(), err.String()
}

// writeTempFile writes text to a new temporary file and returns its path.
func writeTempFile(t *testing.T, text string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "holdfast.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

const validConfig = `sentinel: {addresses: [127.0.0.1:1]}
listeners: [{address: "127.0.0.1:0", master: mymaster}]
health: {address: "127.0.0.1:0"}
limits: {max_clients: 10}
`

const configWithThreeErrors = `sentinel: {addresses: []}
listeners: [{address: 127.0.0.1:6379, master: mymaster, mode: magic}]
hold: {max_wait: 2h}
`

func TestHelpAndUsageErrorsHaveExpectedOutput(t *testing.T) {
	for _, c := range []struct {
		args        []string
		code        int
		out, errOut string // expected substring, or "" for no output
	}{
		{nil, exitUsage, "", "holdfast run "},
		{[]string{"help"}, exitOK, "holdfast run ", ""},
		{[]string{"--help"}, exitOK, "holdfast run ", ""},
		{[]string{"serve"}, exitUsage, "", `unknown command "serve"`},
		{[]string{"run", "-h"}, exitOK, "SIGHUP reloads", ""},
		{[]string{"run", "-x"}, exitUsage, "", "flag provided but not defined: -x"},
		{[]string{"run", "a.yaml", "b.yaml"}, exitUsage, "", `unexpected argument "b.yaml"`},
		{[]string{"check", "-h"}, exitOK, "usage: holdfast check [FILE] [-c FILE] [--health ADDRESS]", ""},
		{[]string{"help", "check"}, exitOK, "usage: holdfast check [FILE] [-c FILE] [--health ADDRESS]", ""},
		{[]string{"check", "a", "-c", "b"}, exitUsage, "", "two configuration files"},
		{[]string{"completion"}, exitUsage, "", "missing argument bash|zsh|fish"},
		{[]string{"--version"}, exitOK, runtime.Version(), ""},
		{[]string{"version", "now"}, exitUsage, "", `unexpected argument "now"`},
		{[]string{"version"}, exitOK, runtime.Version(), ""},
		{[]string{"status", "-a", "h:1", "-c", "f"}, exitUsage, "", "use only one of them"},
		{[]string{"status", "-a", "no+where"}, exitUsage, "", "has an invalid host"},
		{[]string{"health", "-a", "127.0.0.1:0"}, exitUsage, "", "port 0"},
	} {
		code, out, errOut := runCLI(t, c.args...)
		if code != c.code || !outputMatches(out, c.out) || !outputMatches(errOut, c.errOut) {
			t.Errorf("%v: exit code %d\nstdout: %s\nstderr: %s", c.args, code, out, errOut)
		}
	}
}

func outputMatches(text, part string) bool {
	return strings.Contains(text, part) && (part != "" || text == "")
}

func TestCheckAcceptsValidConfigAndRedactsPasswords(t *testing.T) {
	file := writeTempFile(t, validConfig+"redis: {password: hush}\n")
	for _, args := range [][]string{{"check", "-c", file}, {"check", file}} {
		if code, out, errOut := runCLI(t, args...); code != exitOK || out != "the configuration in "+file+" is valid\n" || errOut != "" {
			t.Errorf("exit code %d\nstdout: %s\nstderr: %s", code, out, errOut)
		}
	}
	code, out, _ := runCLI(t, "check", "-c", file, "--print")
	if code != exitOK || !strings.Contains(out, "max_wait: auto") || strings.Contains(out, "hush") {
		t.Errorf("--print: exit code %d\nstdout: %s", code, out)
	}
}

// Both run and check report every configuration error, before anything is started.
func TestAllConfigErrorsAreReported(t *testing.T) {
	for _, command := range []string{"run", "check"} {
		code, out, errOut := runCLI(t, command, "-c", writeTempFile(t, configWithThreeErrors))
		if code != exitUsage || out != "" {
			t.Errorf("%s: exit code %d, stdout %q", command, code, out)
		}
		for _, key := range []string{"sentinel.addresses: ", "listeners[0].mode: ", "hold.max_wait: "} {
			if !strings.Contains(errOut, "\n  "+key) {
				t.Errorf("%s does not report %s:\n%s", command, key, errOut)
			}
		}
	}
	code, _, errOut := runCLI(t, "run", "-c", filepath.Join(t.TempDir(), "absent.yaml"))
	if code != exitUsage || !strings.Contains(errOut, "no such file") {
		t.Errorf("missing file: exit code %d, stderr: %s", code, errOut)
	}
}

func TestConfigFromEnvironmentOnly(t *testing.T) {
	if code, _, errOut := runCLI(t, "check"); code != exitUsage || !strings.Contains(errOut, "HOLDFAST_SENTINELS") {
		t.Errorf("empty environment: exit code %d, stderr: %s", code, errOut)
	}
	t.Setenv("HOLDFAST_SENTINELS", "10.0.0.1:26379,10.0.0.2:26379")
	t.Setenv("HOLDFAST_MASTER", "mymaster")
	if code, _, errOut := runCLI(t, "check"); code != exitOK {
		t.Errorf("exit code %d, stderr: %s", code, errOut)
	}
}

// fakeHealthServer starts an HTTP server that identifies itself as a holdfast, gives every request
// the same response and records the last path.
func fakeHealthServer(t *testing.T, code int, body string) (address string, requestedPath *string) {
	t.Helper()
	requestedPath = new(string)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		*requestedPath = r.URL.Path
		w.Header().Set(health.VersionHeader, "v9")
		w.WriteHeader(code)
		_, _ = w.Write([]byte(body))
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String(), requestedPath
}

func TestStatusCommandFindsServerAndPrintsStatus(t *testing.T) {
	const body = `{"version": "v9", "host": "n1", "ready": true, "uptime": 60, "masters": [{"name": "mymaster", "state": "serving", "address": "10.0.0.1:6379"}]}`
	address, requestedPath := fakeHealthServer(t, http.StatusOK, body)
	code, out, errOut := runCLI(t, "status", "-a", address)
	if code != exitOK || *requestedPath != "/status" || !strings.Contains(out, "holdfast v9 on n1, up 1m0s: serving") || !strings.Contains(out, "10.0.0.1:6379") {
		t.Errorf("exit code %d, path %s\nstdout: %s\nstderr: %s", code, *requestedPath, out, errOut)
	}
	if code, out, _ := runCLI(t, "status", "-a", address, "--json"); code != exitOK || out != body {
		t.Errorf("--json: exit code %d, stdout: %s", code, out)
	}
	unready, _ := fakeHealthServer(t, http.StatusOK, `{"ready": false}`)
	if code, out, _ := runCLI(t, "status", "-a", unready); code != exitFailure || !strings.Contains(out, "not ready") {
		t.Errorf("not ready: exit code %d, stdout: %s", code, out)
	}
	file := writeTempFile(t, strings.Replace(validConfig, `health: {address: "127.0.0.1:0"}`, "health: {address: '"+address+"'}", 1))
	if code, out, _ := runCLI(t, "status", "-c", file); code != exitOK || !strings.Contains(out, "v9") {
		t.Errorf("address from the file: exit code %d, stdout: %s", code, out)
	}
	t.Setenv(healthEnvVar, address)
	t.Setenv("HOLDFAST_SENTINELS", "10.0.0.1:26379") // as in a container
	t.Setenv("HOLDFAST_MASTER", "mymaster")
	if code, out, _ := runCLI(t, "status"); code != exitOK || !strings.Contains(out, "v9") {
		t.Errorf("address from the environment: exit code %d, stdout: %s", code, out)
	}
}

// The server at the health address may be another program and may send malformed responses.
func TestCommandsFailOnMalformedHTTPResponses(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	responses := make(chan string, 1)
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			_, _ = c.Read(make([]byte, 4096))
			_, _ = io.WriteString(c, <-responses)
			c.Close()
		}
	}()
	for _, response := range []string{
		"HTTP/1.1 200 OK\r\nContent-Length: 9223372036854775807\r\n\r\n{",
		"HTTP/1.1 200 OK\r\nContent-Length: 99999999999999999999\r\n\r\n{",
		"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nfffffffffffffff\r\n{",
		"HTTP/1.1 200 OK\r\n\r\n" + strings.Repeat("[", 1<<20),
		"$9223372036854775807\r\n",
	} {
		for _, command := range [][]string{{"status"}, {"switchover", "mymaster"}} {
			responses <- response
			if code, _, errOut := runCLI(t, append(command, "-a", ln.Addr().String())...); code != exitFailure && code != exitUnreachable || errOut == "" {
				t.Errorf("%s with response %.60q: exit code %d, stderr: %s", command, response, code, errOut)
			}
		}
	}
}

// The exit code distinguishes a passing probe, a failing probe and an unreachable server.
func TestProbeCommandExitCodes(t *testing.T) {
	for command, path := range map[string]string{"health": "/healthz", "ready": "/readyz"} {
		address, requestedPath := fakeHealthServer(t, http.StatusOK, "ok\n")
		if code, out, _ := runCLI(t, command, "-a", address); code != exitOK || out != "ok\n" || *requestedPath != path {
			t.Errorf("%s: exit code %d, stdout %s, path %s", command, code, out, *requestedPath)
		}
		address, _ = fakeHealthServer(t, http.StatusServiceUnavailable, "one reason\nanother\n")
		if code, _, errOut := runCLI(t, command, "-a", address); code != exitFailure || errOut != "one reason\nanother\n" {
			t.Errorf("%s, failing probe: exit code %d, stderr: %s", command, code, errOut)
		}
		if code, _, errOut := runCLI(t, command, "-a", "127.0.0.1:1"); code != exitUnreachable || !strings.Contains(errOut, "refused") || !strings.Contains(errOut, "no holdfast responds at 127.0.0.1:1") {
			t.Errorf("%s, closed port: exit code %d, stderr: %s", command, code, errOut)
		}
	}
}

// status --watch keeps running while the server is unreachable, and exits when it is cancelled.
func TestStatusWatchRunsUntilCancelled(t *testing.T) {
	address, _ := fakeHealthServer(t, http.StatusOK, `{"version": "v9"}`)
	for address, want := range map[string]string{address: "holdfast v9", "127.0.0.1:1": "refused"} {
		ctx, cancel := context.WithCancel(t.Context())
		log, exitCode := newLogBuffer(), make(chan int)
		go func() { exitCode <- run(ctx, []string{"status", "--watch", "-a", address}, log, log) }()
		log.await(t, want)
		cancel()
		if code := <-exitCode; code != exitOK {
			t.Errorf("exit code %d, output: %s", code, log)
		}
	}
}

// This test runs the whole server in the test process. Cancelling the context acts like the first
// SIGTERM, and no goroutine may leak.
func TestRunStopsWhenContextIsCancelled(t *testing.T) {
	defer goleak.VerifyNone(t)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	log := newLogBuffer()
	exitCode := make(chan int)
	go func() { exitCode <- run(ctx, []string{"run", "-c", writeTempFile(t, validConfig)}, log, log) }()
	log.await(t, "listening")
	cancel()
	if code := <-exitCode; code != exitOK {
		t.Errorf("exit code %d\n%s", code, log)
	}
	log.await(t, "holdfast has stopped")
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
