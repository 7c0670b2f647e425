package chaos

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/rig"
)

// runThreeFailovers is the short form of the fault "failovers".
func runThreeFailovers(t *testing.T, endpoint Endpoint) Result {
	if testing.Short() {
		t.Skip("needs a cluster for several seconds")
	}
	f := faultByName(t, "failovers")
	f.maxInterval = 2 * time.Second
	rep, err := Run(t.Context(), Config{Fault: f, Variant: Variant{Failovers: 3}, Endpoint: endpoint, Log: logFile(t), Progress: t.Logf})
	if err != nil {
		t.Fatal(err)
	}
	return Result{Fault: f, Reports: []*Report{rep}}
}

func TestBackToBackFailoversLoseNothing(t *testing.T) {
	for _, release := range []string{"promoted", "confirmed"} {
		t.Run(release, func(t *testing.T) {
			r := runThreeFailovers(t, Holdfast(rig.Binary(t), release, ""))
			if rep := r.Reports[0]; !r.OK() || rep.Failovers < 3 || rep.Acked == 0 {
				WriteTable(t.Output(), []Result{r})
				t.Fail()
			}
		})
	}
}

// The naive endpoint keeps writing to the old master.
func TestLostWritesAreFoundAndExplained(t *testing.T) {
	r := runThreeFailovers(t, Naive)
	if failed := fmt.Sprint(r.Reports[0].FailedColumns(r.Fault, "")); r.OK() || !strings.Contains(failed, "lost") {
		t.Errorf("the failed columns are %s, want lost writes", failed)
	}
	for _, want := range []string{"lost", "sent ", "requested a failover from redis-0", "a replica reports role:master", "is master at "} {
		if !strings.Contains(r.Details(), want) {
			t.Errorf("the details lack %q:\n%s", want, r.Details())
		}
	}
}
