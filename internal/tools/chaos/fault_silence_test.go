package chaos

import (
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// The number of errors grows with the round trip, and so with the load of the machine. The simulator
// checks it exactly. Here it only has to stay below what a client may have in flight.
func TestWritesStopAtSilentMaster(t *testing.T) {
	if testing.Short() {
		t.Skip("needs clusters for several seconds")
	}
	const maxInFlight = 256
	endpoint := Holdfast(rig.Binary(t), "confirmed", "")
	for _, name := range []string{"silent-frozen-mux", "silent-dead-mux-idle", "silent-frozen-pool"} {
		t.Run(name, func(t *testing.T) {
			f := faultByName(t, name)
			rep, err := RunOn(t.Context(), redistest.New(t, f.ClusterOptions()), Config{Fault: f, Endpoint: endpoint, Duration: time.Second / 2, Log: logFile(t)})
			if err != nil {
				t.Fatal(err)
			}
			if len(rep.FailedColumns(f, "confirmed")) > 0 || rep.Acked == 0 || rep.Uncertain > maxInFlight/2 {
				WriteTable(t.Output(), []Result{{Fault: f, Reports: []*Report{rep}}})
				t.Fail()
			}
		})
	}
}

func TestSilenceIsJudgedByAllRuns(t *testing.T) {
	for _, tt := range []struct {
		fault  string
		errors []int
		want   bool
	}{
		{"silent-dead-pool", []int{1, 5}, true},
		{"silent-dead-pool", []int{1, 6}, false},
		{"silent-dead-pool-idle", []int{0, 0, 0, 0, 2}, true},
		{"silent-dead-pool-idle", []int{0, 0, 0, 1}, false},
	} {
		r := Result{Fault: faultByName(t, tt.fault)}
		for _, n := range tt.errors {
			r.Reports = append(r.Reports, &Report{Uncertain: n})
		}
		if r.OK() != tt.want {
			t.Errorf("%s with %v errors: OK = %t, want %t", tt.fault, tt.errors, r.OK(), tt.want)
		}
	}
}
