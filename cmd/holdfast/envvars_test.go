package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

func TestEnvVarsInConfigFileAreExpanded(t *testing.T) {
	c := startCluster(t, redistest.Options{Password: "of-redis"})
	addr, health := freeAddr(t), freeAddr(t)
	text := fmt.Sprintf(`
sentinel: {addresses: ["${TEST_SENTINEL}"]}
redis:
  username: default
  password: ${TEST_REDIS}
listeners:
  - address: %s
    master: ${TEST_MASTER}
    password: ${TEST_CLIENTS}
health: {address: %q}
`, addr, health)
	file := writeTempFile(t, text)
	h := startReady(t, rig.Options{ConfigFile: file, HealthAddr: health, Env: []string{
		"TEST_SENTINEL=" + c.SentinelAddrs()[0], "TEST_MASTER=" + c.MasterName(), "TEST_REDIS=of-redis", "TEST_CLIENTS=of-clients",
	}})
	checkLogins := func() {
		t.Helper()
		for password, want := range map[string]string{"${TEST_CLIENTS}": "-WRONGPASS", "of-clients": "*"} {
			if reply := firstReply(t, addr, "HELLO 2 AUTH default "+password); !strings.HasPrefix(reply, want) {
				t.Errorf("login with %s: got %q", password, reply)
			}
		}
	}
	checkLogins()

	// The test process has none of the variables set, like an operator's shell.
	for _, command := range []string{"status", "health", "ready", "clients", "reload"} {
		if code, out, errOut := runCLI(t, command, "-c", file); code != exitOK {
			t.Errorf("%s: exit code %d\nstdout: %s\nstderr: %s", command, code, out, errOut)
		}
	}
	checkLogins()
	if code, _, errOut := runCLI(t, "check", file); code != exitUsage || !strings.Contains(errOut, "TEST_CLIENTS") {
		t.Errorf("check: exit code %d\n%s", code, errOut)
	}

	if err := os.WriteFile(file, []byte(strings.Replace(text, "TEST_CLIENTS", "TEST_ABSENT", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	if code, _, errOut := runCLI(t, "reload", "-c", file); code != exitFailure || !strings.Contains(errOut, "TEST_ABSENT") {
		t.Errorf("reload with an unset variable: exit code %d\n%s", code, errOut)
	}
	checkLogins()
	if strings.Contains(h.Log(), "of-clients") || strings.Contains(h.Log(), "of-redis") {
		t.Error("the log contains a password")
	}
}

func TestListenerPasswordWithoutValueIsReported(t *testing.T) {
	const text = "sentinel: {addresses: [127.0.0.1:1]}\nlisteners:\n  - address: 127.0.0.1:0\n    master: m\n    password:"
	check := func(text string) (string, error) {
		out, err := exec.CommandContext(t.Context(), rig.Binary(t), "check", writeTempFile(t, text)).CombinedOutput()
		return string(out), err
	}
	if out, err := check(text + " #Xy7\n"); err == nil || !strings.Contains(out, "quotes") || strings.Contains(out, "Xy7") {
		t.Errorf("password parsed as a YAML comment: %v\n%s", err, out)
	}
	const warning = "listeners[0].password: has no value"
	if out, err := check(text + "\n"); err != nil || !strings.Contains(out, warning) {
		t.Fatalf("no password: %v\n%s", err, out)
	}
	if err := rig.New(t, rig.Options{Config: text + "\n"}).AwaitLog(t.Context(), warning); err != nil {
		t.Error(err)
	}
}
