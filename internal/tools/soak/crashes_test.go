package soak

import "testing"

// TestAcknowledgedWritesSurviveCrashes is the short form of make soak ARGS=-crashes.
func TestAcknowledgedWritesSurviveCrashes(t *testing.T) {
	if testing.Short() {
		t.Skip("needs clusters for several seconds")
	}
	if !(Crashes{Count: 2, Seed: 7, Out: t.Output()}).Run(t.Context()) {
		t.Error("Run = false, want true; see the output above")
	}
}
