package clients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// recipe is a holdfast that runs the configuration of "holdfast init".
type recipe struct {
	*rig.Holdfast
	addr       string
	workerAddr string // of a queue's second listener
}

// startRecipe runs init with further flags, and check, and starts holdfast with the result.
func startRecipe(t *testing.T, c *redistest.Cluster, password, use string, flags ...string) *recipe {
	t.Helper()
	r := &recipe{}
	var health string
	must(t, rig.FreeAddrs(nil, &r.addr, &r.workerAddr, &health))
	env := []string{"HOLDFAST_REDIS_PASSWORD=" + password}
	holdfast := func(args ...string) {
		t.Helper()
		cmd := exec.Command(rig.Binary(t), args...)
		cmd.Env = append(os.Environ(), env...)
		if out, err := cmd.CombinedOutput(); err != nil || strings.Contains(string(out), "left out") {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
	}
	base, file := filepath.Join(t.TempDir(), "base.yaml"), filepath.Join(t.TempDir(), "holdfast.yaml")
	must(t, os.WriteFile(base, fmt.Appendf(nil, "sentinel: {address_map: %s}\n", c.AddressMap()), 0o600))
	holdfast(append([]string{"init", "--sentinel", c.Sentinels[0].Addr, "--for", use, "-o", file, "-c", base, "--listen", r.addr, "--health", health}, flags...)...)
	holdfast("check", file)

	args := []string{"run", file}
	if use == "queue" { // the port that init has found is not reserved for this test
		args = append(args, "--set", "listeners[1].address="+r.workerAddr)
	}
	r.Holdfast = rig.New(t, rig.Options{Args: args, HealthAddr: health, Env: env})
	must(t, r.AwaitReady(t.Context()))
	return r
}

// withTwoAndThreeNodes runs a test on both sizes of cluster.
func withTwoAndThreeNodes(t *testing.T, test func(t *testing.T, replicas int)) {
	t.Run("two nodes", func(t *testing.T) { test(t, 1) })
	t.Run("three nodes", func(t *testing.T) { test(t, 2) })
}
