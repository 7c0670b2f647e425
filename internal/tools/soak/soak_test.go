package soak

import (
	"bytes"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// TestSoak is the short form of make soak: a few seconds with one failover and frequent reloads.
func TestSoak(t *testing.T) {
	suite.FullOnly(t, "is a long load test")
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	for name, tt := range map[string]struct {
		mode  config.Mode
		reads config.Reads
	}{
		"shared":    {mode: config.Shared},
		"dedicated": {mode: config.Dedicated},
		"replicas":  {config.Shared, config.FromReplicas},
	} {
		t.Run(name, func(t *testing.T) {
			var out bytes.Buffer
			rep, err := Run(t.Context(), Config{Duration: 6 * time.Second, MinCommands: 1000, MinReloads: 3, Clients: 30, Seed: 7, FaultInterval: time.Second, ReloadInterval: 300 * time.Millisecond, Mode: tt.mode, Reads: tt.reads, Loops: 2, Out: &out})
			if err != nil {
				t.Fatal(err)
			}
			if !rep.OK() {
				t.Errorf("%s", out.String())
			}
			if rep.Failovers == 0 || rep.Commands < 1000 || rep.Reloads < 3 {
				t.Errorf("got %d commands, %d failovers and %d reloads, want at least 1000, 1 and 3", rep.Commands, rep.Failovers, rep.Reloads)
			}
			rep.Print(t.Output())
		})
	}
}

// TestSoakBinaryWithReloads is the short form of make soak ARGS="-processes -reload". Each reload
// hands all clients over to a new holdfast process. There are no faults, so no errors are
// tolerated.
func TestSoakBinaryWithReloads(t *testing.T) {
	suite.FullOnly(t, "is a long load test")
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	var out bytes.Buffer
	rep, err := RunBinary(t.Context(), Config{Duration: 8 * time.Second, MinCommands: 1000, MinReloads: 3, Clients: 40, Seed: 7, ReloadInterval: 200 * time.Millisecond, Out: &out}, rig.Binary(t))
	if err != nil {
		t.Fatal(err)
	}
	if !rep.OK() {
		t.Errorf("%s", out.String())
	}
	if rep.Commands < 1000 || rep.Reloads < 3 {
		t.Errorf("got %d commands and %d reloads, want at least 1000 and 3", rep.Commands, rep.Reloads)
	}
	rep.Print(t.Output())
}
