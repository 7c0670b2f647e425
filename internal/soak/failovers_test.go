package soak

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"holdfast/internal/chaos"
	"holdfast/internal/rig"
)

// TestBackToBackFailoversLoseNothing is the short form of
// make soak ARGS=-failovers.
func TestBackToBackFailoversLoseNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("needs two clusters for some seconds")
	}
	binary := rig.Program(t)
	f := Failovers{Count: 3, Releases: []string{"promoted", "confirmed"}, MinInterval: time.Second, MaxInterval: 2 * time.Second, Out: t.Output(),
		Endpoint: func(release string) chaos.Endpoint { return chaos.Holdfast(binary, release, "") }}
	if !f.Run(t.Context()) {
		t.Error("see above")
	}
}

// TestLostWritesAreFoundAndExplained has an endpoint judged that goes on writing to
// the old master.
func TestLostWritesAreFoundAndExplained(t *testing.T) {
	if testing.Short() {
		t.Skip("needs a cluster for some seconds")
	}
	t.Setenv("TMPDIR", t.TempDir())
	var out bytes.Buffer
	f := Failovers{Count: 1, Releases: []string{"confirmed"}, MinInterval: time.Second, MaxInterval: time.Second, Out: &out,
		Endpoint: func(string) chaos.Endpoint { return chaos.Naive }}
	if f.Run(t.Context()) {
		t.Error("nothing was found")
	}
	for _, want := range []string{"not zero: ", "lost", "sent ", "asked for a failover from redis-0", "a replica says master", "is master at ", ".log"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not said", want)
		}
	}
	t.Log(out.String())
}
