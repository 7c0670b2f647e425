package chaos

import (
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
)

// The run ends before Sentinel demotes the old master, so a check of the role alone would
// close no connection.
func TestHAProxyMajorityLeavesOldMaster(t *testing.T) {
	redistest.RequirePrograms(t, "haproxy")
	f := faultByName(t, "f1")
	c := redistest.New(t, f.ClusterOptions())
	report, err := RunOn(t.Context(), c, Config{Fault: f, Endpoint: HAProxyMajority, Duration: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	if report.Disconnects == 0 {
		t.Error("no connection to the old master was closed")
	}
	if report.LostOldMaster == 0 {
		t.Error("no write was lost, although HAProxy learns of a promotion only after it")
	}
}
