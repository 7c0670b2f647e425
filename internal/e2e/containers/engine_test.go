//go:build containers && linux

package containers

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/rig"
)

// output runs cmd and returns its standard output. An error includes all that cmd has printed.
func output(cmd *exec.Cmd) (string, error) {
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%s: %w\n%s%s", strings.Join(cmd.Args, " "), err, &stdout, &stderr)
	}
	return strings.TrimSpace(stdout.String()), nil
}

func mustOutput(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := output(cmd)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func tryEngine(args ...string) (string, error) { return output(exec.Command(*engine, args...)) }

func runEngine(t *testing.T, args ...string) string {
	t.Helper()
	return mustOutput(t, exec.Command(*engine, args...))
}

func eventually(t *testing.T, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := rig.Poll(ctx, 200*time.Millisecond, check); err != nil {
		t.Fatal(err)
	}
}

// container is the ID or name of a container.
type container string

// startContainer starts a container in the background. args are those of "docker run".
func startContainer(t *testing.T, args ...string) container {
	t.Helper()
	c := container(runEngine(t, append([]string{"create"}, args...)...))
	c.removeAfter(t)
	runEngine(t, "start", string(c))
	return c
}

// removeAfter removes the container at the end of the test, and shows its log if the test has failed.
func (c container) removeAfter(t *testing.T) {
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of %s:\n%s", c.inspect(t, "{{.Name}}"), c.log())
		}
		_, _ = tryEngine("kill", string(c)) // it may have stopped
		runEngine(t, "rm", "--force", "--volumes", string(c))
	})
}

func (c container) log() string {
	log, _ := exec.Command(*engine, "logs", "--tail", "100", string(c)).CombinedOutput()
	return string(log)
}

func (c container) inspect(t *testing.T, format string) string {
	t.Helper()
	return runEngine(t, "inspect", "--format", format, string(c))
}

func (c container) ip(t *testing.T) string {
	t.Helper()
	return c.inspect(t, "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}")
}

func (c container) exec(args ...string) (string, error) {
	return tryEngine(append([]string{"exec", string(c)}, args...)...)
}

// awaitOutput runs a command in the container until it succeeds and prints want.
func (c container) awaitOutput(t *testing.T, want string, args ...string) {
	t.Helper()
	eventually(t, func() error {
		out, err := c.exec(args...)
		if err == nil && !strings.Contains(out, want) {
			return fmt.Errorf("%v printed %q, want %q", args, out, want)
		}
		return err
	})
}

func createNetwork(t *testing.T, name string) {
	t.Helper()
	runEngine(t, "network", "create", name)
	t.Cleanup(func() {
		if *engine == "podman" { // a pod that failed to start would keep the network in use
			_, _ = tryEngine("pod", "rm", "--all", "--force", "--time", "0")
			_, _ = tryEngine("rm", "--all", "--force", "--time", "0")
		}
		runEngine(t, "network", "rm", name)
	})
}
