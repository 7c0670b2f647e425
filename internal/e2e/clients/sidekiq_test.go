package clients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// This test uses acknowledge: 1. The old master is the new master's only replica and takes a few
// seconds to resync. Until then no replica acknowledges Sidekiq's pops.
func TestSidekiqRunsEveryJobThroughASwitchover(t *testing.T) {
	redistest.RequirePrograms(t, "sidekiq")
	const jobs = 200
	c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1})
	var addr string
	if err := rig.FreeAddrs(nil, &addr); err != nil {
		t.Fatal(err)
	}
	h := rig.New(t, rig.Options{Config: fmt.Sprintf("sentinel: {addresses: [%q]}\nlisteners: [{address: %q, master: mymaster, acknowledge: 1}]", c.SentinelAddrs()[0], addr)})
	if err := h.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "done")
	jobsDone := func() int {
		text, _ := os.ReadFile(file) // missing before the first job
		return len(slices.Compact(slices.Sorted(strings.FieldsSeq(string(text)))))
	}
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.Command(name, args...)
		cmd.Env = append(os.Environ(), "REDIS_URL=redis://"+addr, "DONE_FILE="+file)
		return cmd
	}
	if out, err := command("ruby", "sidekiq_job.rb", fmt.Sprint(jobs)).CombinedOutput(); err != nil {
		t.Fatalf("enqueue: %v\n%s", err, out)
	}
	worker, err := rig.StartProcess(nil, command("sidekiq", "-r", "./sidekiq_job.rb"))
	if err != nil {
		t.Fatal(err)
	}
	defer worker.Kill()
	await := func(n int) {
		t.Helper()
		if err := worker.Await(t.Context(), func() error {
			if got := jobsDone(); got < n {
				return fmt.Errorf("%d of %d jobs have run", got, jobs)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	await(10)
	if _, err := h.RunCommand(t.Context(), "switchover", "mymaster"); err != nil {
		t.Fatal(err)
	}
	if jobsDone() == jobs {
		t.Fatal("all jobs had run before the switchover ended")
	}
	await(jobs)
}
