//go:build linux

package guide

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
)

// deployWithPort6379 starts Redis with a password on 0.0.0.0:6379 of all machines, and the Sentinels.
func deployWithPort6379(t *testing.T) (env *testEnv, replica *machine) {
	t.Helper()
	env = newEnv(t, "three-nodes.yaml")
	redistest.RequirePrograms(t, "redis-cli")
	env.redisPort = 6379
	for _, m := range env.machines {
		m.replaceIn("redis.conf", " 6380", " 6379")
		m.replaceIn("sentinel.conf", " 6380", " 6379")
		env.must(os.Remove(m.path("holdfast.yaml")))
	}
	env.startRedisNodes(env.machines)
	env.startSentinels(2)
	return env, env.machines[1]
}

// startTerminal runs a script that ends with "holdfast run", and waits until that is ready.
func (m *machine) startTerminal(script string) {
	m.env.Helper()
	cmd := exec.Command("sh", "-ec", strings.Replace(script, "holdfast run", "exec holdfast run", 1))
	cmd.Dir, cmd.Env = m.dir, append(os.Environ(), "PATH="+filepath.Dir(m.env.binary)+":"+os.Getenv("PATH"))
	m.holdfast = m.Start(m.env, cmd)
	m.awaitSuccess("holdfast ready")
}

func (m *machine) awaitSuccess(command string) {
	m.env.Helper()
	m.env.await(command+" succeeds", func() error {
		if out, code := m.shell(command); code != 0 {
			return errors.New(out)
		}
		return nil
	})
}

// The README's commands run on a replica's machine. Only the Sentinel's address and the password are filled in.
func TestQuickStartWorksAsWritten(t *testing.T) {
	env, m := deployWithPort6379(t)
	readme, err := os.ReadFile("../../../README.md")
	env.must(err)
	_, section, _ := strings.Cut(string(readme), "## Quick start")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := codeBlock.FindAllStringSubmatch(strings.NewReplacer("10.0.0.1", env.machines[0].Addr.String(), "your-password", password).Replace(section), -1)
	if len(blocks) != 3 {
		t.Fatalf("the quick start has %d code blocks, want the installation and two terminals", len(blocks))
	}

	m.startTerminal(blocks[1][1])
	out := m.mustShell("set -e; cd " + m.dir + "\n" + blocks[2][1])
	if !strings.HasPrefix(out, "OK\n") || !strings.HasSuffix(out, "\nhello\n") {
		t.Errorf("the second terminal shows:\n%s", out)
	}
	env.awaitMaster(env.machines[1:]...)
	m.awaitSuccess("holdfast doctor")
}

// Without --listen, the commands that init prints lead to holdfast, not to the local replica.
func TestInitAvoidsThePortOfRedis(t *testing.T) {
	_, m := deployWithPort6379(t)
	login := "export HOLDFAST_REDIS_PASSWORD=" + password + "; cd " + m.dir + "\n"
	out := m.mustShell(login + "holdfast init --sentinel 127.0.0.1 --for queue -o holdfast.yaml")
	_, commands, _ := strings.Cut(out, "Next:\n\n")
	commands, _, found := strings.Cut(commands, "  redis-cli -p 6380 --askpass PING")
	if !found || strings.Contains(out, "warning") {
		t.Fatalf("init prints:\n%s", out)
	}
	m.startTerminal(login + commands)
	for _, port := range []string{"6380", "6381"} {
		if out := m.mustShell("REDISCLI_AUTH=" + password + " redis-cli -p " + port + " SET job 1"); out != "OK\n" {
			t.Errorf("SET on port %s = %q", port, out)
		}
	}
}
