package soak

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/rig"
	"holdfast/internal/tools/chaos"
)

// TestBackToBackFailoversLoseNothing is the short form of make soak ARGS=-failovers.
func TestBackToBackFailoversLoseNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("needs two clusters for several seconds")
	}
	binary := rig.Binary(t)
	f := Failovers{Count: 3, Releases: []string{"promoted", "confirmed"}, MinInterval: time.Second, MaxInterval: 2 * time.Second, Out: t.Output(),
		Endpoint: func(release string) chaos.Endpoint { return chaos.Holdfast(binary, release, "") }}
	if !f.Run(t.Context()) {
		t.Error("Run = false, want true; see the output above")
	}
}

// TestLostWritesAreFoundAndExplained tests an endpoint that keeps writing to the old master.
func TestLostWritesAreFoundAndExplained(t *testing.T) {
	if testing.Short() {
		t.Skip("needs a cluster for several seconds")
	}
	t.Setenv("TMPDIR", t.TempDir())
	var out bytes.Buffer
	f := Failovers{Count: 1, Releases: []string{"confirmed"}, MinInterval: time.Second, MaxInterval: time.Second, Out: &out,
		Endpoint: func(string) chaos.Endpoint { return chaos.Naive }}
	if f.Run(t.Context()) {
		t.Error("Run = true, want false")
	}
	for _, want := range []string{"failed checks: ", "lost", "sent ", "requested a failover from redis-0", "a replica reports role:master", "is master at ", ".log"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output does not contain %q", want)
		}
	}
	t.Log(out.String())
}
