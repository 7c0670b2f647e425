package soak

import (
	"bytes"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/rig"
	"holdfast/internal/suite"
)

// TestSoak is the short form of make soak: some seconds, with one change of
// master, and a reload now and then.
func TestSoak(t *testing.T) {
	suite.FullOnly(t, "is a long load test")
	if testing.Short() {
		t.Skip("takes some seconds")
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
				t.Errorf("%d commands, %d failovers and %d reloads prove nothing", rep.Commands, rep.Failovers, rep.Reloads)
			}
			rep.Print(t.Output())
		})
	}
}

// TestSoakBinaryWithReloads is the short form of make soak ARGS="-processes -reload": holdfast is a program,
// and each reload starts another process, which has all clients then. No fault excuses anything.
func TestSoakBinaryWithReloads(t *testing.T) {
	suite.FullOnly(t, "is a long load test")
	if testing.Short() {
		t.Skip("takes some seconds")
	}
	var out bytes.Buffer
	rep, err := RunBinary(t.Context(), Config{Duration: 8 * time.Second, MinCommands: 1000, MinReloads: 3, Clients: 40, Seed: 7, ReloadInterval: 200 * time.Millisecond, Out: &out}, rig.Program(t))
	if err != nil {
		t.Fatal(err)
	}
	if !rep.OK() {
		t.Errorf("%s", out.String())
	}
	if rep.Commands < 1000 || rep.Reloads < 3 {
		t.Errorf("%d commands and %d reloads prove nothing", rep.Commands, rep.Reloads)
	}
	rep.Print(t.Output())
}
