package doctor

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

func TestRDBOnlyPersistenceIsReported(t *testing.T) {
	t.Parallel()
	d := deploy(t, redistest.Options{Sentinels: 1, Args: []string{"--save", "3600 1"}})
	d.waitForTroubles("restart-loses " + d.Nodes[0].Addr)
}

func TestReplicaWithLessPersistenceIsReported(t *testing.T) {
	suite.Slow(t)
	t.Parallel()
	d := deploy(t, redistest.Options{Replicas: 2, Sentinels: 1, Priorities: []int{100, 100, 0}, DownAfter: time.Minute})
	replica := d.Nodes[1].Addr
	if got := d.find("persistence-differs"); got != "" {
		t.Errorf("with equal settings: %s", got)
	}
	for _, c := range []struct{ setting, value, want string }{
		{"save", "3600 1", "has no persistence, but the master saves snapshots"},
		{"appendonly", "yes", "saves only snapshots, but the master has appendonly"},
	} {
		d.do(d.Nodes[:1], "CONFIG", "SET", c.setting, c.value)
		found := slices.DeleteFunc(Examine(t.Context(), d.cfg, false), func(t Trouble) bool { return t.ID != "persistence-differs" })
		if len(found) != 1 || found[0].About != replica || !strings.Contains(found[0].Text, c.want) {
			t.Fatalf("want only %s, with %q, got:\n%s", replica, c.want, Format(found))
		}
		if out, err := exec.CommandContext(t.Context(), "bash", "-c", found[0].Command).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", found[0].Command, err, out)
		}
		if got := d.find("persistence-differs"); got != "" {
			t.Errorf("after the suggested command: %s", got)
		}
	}
}
