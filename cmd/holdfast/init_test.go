package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

const initPassword = "s3cret-of-redis"

// mustInit runs init, and returns what its output means in this environment.
func mustInit(t *testing.T, args ...string) (cfg *config.Config, output string) {
	t.Helper()
	code, out, errOut := runCLI(t, append([]string{"init"}, args...)...)
	if code != exitOK || strings.Contains(out+errOut, "s3cret") {
		t.Fatalf("init %v: exit code %d\nstdout: %s\nstderr: %s", args, code, out, errOut)
	}
	cfg, err := config.Load(writeTempFile(t, out))
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return cfg, out + errOut
}

func expectInitError(t *testing.T, code int, want string, args ...string) {
	t.Helper()
	got, out, errOut := runCLI(t, append([]string{"init"}, args...)...)
	if got != code || out != "" || !strings.Contains(errOut, want) || strings.Contains(errOut, "s3cret") {
		t.Errorf("init %v: exit code %d, want %d and %q\nstdout: %s\nstderr: %s", args, got, code, want, out, errOut)
	}
}

func mustDoOn(t *testing.T, n *redistest.Node, command ...any) {
	t.Helper()
	if _, err := n.Do(t.Context(), command...); err != nil {
		t.Fatal(err)
	}
}

func TestInitFindsTheCluster(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, MasterName: "orders", Password: initPassword, SentinelPassword: "s3cret-of-sentinel"})
	first := strings.Replace(c.Sentinels[0].Addr, "127.0.0.1", "localhost", 1)
	args := []string{"--sentinel", first + "," + c.Sentinels[1].Addr, "--for", "queue"}

	expectInitError(t, exitFailure, "needs a password; set HOLDFAST_SENTINEL_PASSWORD", args...)
	t.Setenv("HOLDFAST_SENTINEL_PASSWORD", "s3cret-of-sentinel")
	if _, out, _ := runCLI(t, append([]string{"init"}, args...)...); !strings.Contains(out, "password: ${HOLDFAST_REDIS_PASSWORD}") || !strings.Contains(out, "export HOLDFAST_REDIS_PASSWORD=") {
		t.Errorf("init does not ask for Redis' password:\n%s", out)
	}
	t.Setenv("HOLDFAST_REDIS_PASSWORD", "s3cret-but-wrong")
	expectInitError(t, exitFailure, "HOLDFAST_REDIS_PASSWORD", args...)
	t.Setenv("HOLDFAST_REDIS_PASSWORD", initPassword)

	cfg, out := mustInit(t, args...)
	if want := []string{first, c.Sentinels[1].Addr, c.Sentinels[2].Addr}; !slices.Equal(cfg.Sentinel.Addresses, want) {
		t.Errorf("Sentinels = %v, want %v", cfg.Sentinel.Addresses, want)
	}
	if l := cfg.Listeners[0]; l.Master != "orders" || l.Acknowledge != 1 || l.AcknowledgeWithout != config.Refuse || cfg.Failover.OnCrash != config.OnCrashRequest ||
		strings.Contains(out, "warning") || strings.Contains(out, "export") || !strings.Contains(out, "timeout of 45 s") {
		t.Errorf("output:\n%s", out)
	}
	for _, n := range c.Nodes {
		info, err := n.Info(t.Context(), "commandstats")
		for _, command := range []string{"replicaof", "slaveof", "config|set", "config|rewrite", "client|kill", "client|pause", "spublish"} {
			if calls := info["cmdstat_"+command]; err != nil || calls != "" && !strings.HasPrefix(calls, "calls=0,") {
				t.Errorf("%s has run %s: %s, %v", n.Name, command, calls, err)
			}
		}
	}

	// A default that the user has chosen stays, and the result is valid beside the variables.
	t.Setenv("HOLDFAST_MASTER", "orders")
	t.Setenv("HOLDFAST_FAILOVER_ON_CRASH", "wait")
	if cfg, out = mustInit(t, append(args, "--set", "acknowledge=master")...); cfg.Failover.OnCrash != config.OnCrashWait || cfg.Listeners[0].Acknowledge != config.AckMaster {
		t.Errorf("init has overridden the user:\n%s", out)
	}
	t.Setenv("HOLDFAST_LISTEN", "127.0.0.1:7000") // not the address of the second listener
	if _, out, _ := runCLI(t, append([]string{"init"}, args...)...); !strings.Contains(out, "unset HOLDFAST_LISTEN\n") {
		t.Errorf("init does not say which variable to unset:\n%s", out)
	}
	t.Setenv("HOLDFAST_LISTEN", "")
	t.Setenv("HOLDFAST_MASTER", "")

	expectInitError(t, exitFailure, `no master named "order", but "orders"`, append(args, "--master", "order")...)
	mustDoOn(t, c.Nodes[1], "CONFIG", "SET", "replica-priority", "0")
	c.Sentinels[2].Kill()
	if cfg, out = mustInit(t, args...); len(cfg.Sentinel.Addresses) != 2 || cfg.Listeners[0].AcknowledgeWithout != config.Continue || !strings.Contains(out, "warning: cannot use Sentinel "+c.Sentinels[2].Addr) {
		t.Errorf("without one Sentinel and one candidate:\n%s", out)
	}
	host, port, _ := strings.Cut(c.Nodes[0].Addr, ":")
	mustDoOn(t, c.Sentinels[0], "SENTINEL", "MONITOR", "other", host, port, "2")
	expectInitError(t, exitFailure, `monitors "orders", "other"; choose one with --master`, "--sentinel", first, "--for", "cache")
}

func TestInitLeavesOutWhatTheUserMayNotDo(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1, Password: initPassword})
	t.Setenv("HOLDFAST_REDIS_USERNAME", "proxy")
	t.Setenv("HOLDFAST_REDIS_PASSWORD", initPassword)
	args := []string{"--sentinel", c.Sentinels[0].Addr, "--for", "sessions"}
	for _, tc := range []struct {
		rule         string // on the replica
		acknowledges bool
		onCrash      config.OnCrash
	}{
		{"-wait", false, config.OnCrashRequest},
		{"-replicaof", true, config.OnCrashWait},
		{"-config", true, config.OnCrashRequest},
		{"-@all", false, config.OnCrashWait},
	} {
		for _, n := range c.Nodes {
			mustDoOn(t, n, "ACL", "SETUSER", "proxy", "on", ">"+initPassword, "~*", "&*", "+@all")
		}
		mustDoOn(t, c.Nodes[1], "ACL", "SETUSER", "proxy", tc.rule, "+config|rewrite")
		cfg, out := mustInit(t, args...)
		if (cfg.Listeners[0].Acknowledge == 1) != tc.acknowledges || cfg.Failover.OnCrash != tc.onCrash || strings.Contains(out, "is left out") == (tc.rule == "-config") {
			t.Errorf("with %s:\n%s", tc.rule, out)
		}
	}
}

func TestInitKnowsWhichRenamedCommandsMatter(t *testing.T) {
	for command, want := range map[string]config.OnCrash{"CONFIG": config.OnCrashRequest, "PUBSUB": config.OnCrashWait} {
		c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1, Args: []string{"--rename-command", command, "HIDDEN"}})
		if cfg, out := mustInit(t, "--sentinel", c.Sentinels[0].Addr, "--for", "queue"); cfg.Listeners[0].Acknowledge != 1 || cfg.Failover.OnCrash != want {
			t.Errorf("without %s:\n%s", command, out)
		}
	}
}

func TestInitWritesOnlyANewFile(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1})
	file := filepath.Join(t.TempDir(), "my holdfast.yaml")
	args := []string{"--sentinel", c.Sentinels[0].Addr, "--for", "cache", "-o", file}
	expectInitError(t, exitFailure, "not a Sentinel", "--sentinel", c.Nodes[0].Addr, "--for", "cache", "-o", file)
	expectInitError(t, exitUsage, "--for cache", args[:2]...)
	expectInitError(t, exitUsage, "must be cache, sessions or queue", "--for", "jobs")
	expectInitError(t, exitUsage, "--sentinel", "--for", "cache")

	// A port alone does not open a Redis without a password to the network.
	_, port, _ := strings.Cut(c.Nodes[0].Addr, ":")
	if cfg, out := mustInit(t, slices.Concat(args[:4], []string{"--listen", port})...); cfg.Listeners[0].Address != c.Nodes[0].Addr || !strings.Contains(out, "warning: another program listens") {
		t.Errorf("with Redis' own port:\n%s", out)
	}
	if _, out := mustInit(t, slices.Concat(args[:4], []string{"--listen", "0.0.0.0:0"})...); !strings.Contains(out, "# Warning: anyone who reaches") {
		t.Errorf("with all addresses:\n%s", out)
	}

	code, out, errOut := runCLI(t, append([]string{"init"}, args...)...)
	if code != exitOK || !strings.Contains(out, "holdfast run -c '"+file+"'\n") || !strings.HasSuffix(out, "timeout of 3 s or more, so that it outlasts holdfast's wait.\n") {
		t.Fatalf("exit code %d\nstdout: %s\nstderr: %s", code, out, errOut)
	}
	if cfg, err := config.Load(file); err != nil || !strings.HasPrefix(cfg.Listeners[0].Address, "127.0.0.1:") || cfg.Redis.Password != "" {
		t.Errorf("want a listener on loopback for a Redis without a password: %v\n%v", err, cfg)
	}
	if err := os.WriteFile(file, []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	expectInitError(t, exitFailure, "init overwrites nothing", args...)
	if err := createFile(file, "new"); err == nil { // it may appear while init waits for the cluster
		t.Error("createFile accepts an existing file")
	}
	if text, _ := os.ReadFile(file); string(text) != "mine" {
		t.Errorf("the file was overwritten: %s", text)
	}
}
