// Package suite lets a test tell the runner in suite/cmd where and how often to run it.
// Under a plain "go test" every test runs once.
package suite

import (
	"os"
	"testing"
)

// Env is the environment variable in which the runner names the suite.
const Env = "HOLDFAST_TEST_SUITE"

// Values of Env.
const (
	QuickSuite = "quick" // "make test": needs only Go and Redis, and no root
	BasicSuite = "basic" // "make test" with -run: also the slow tests
	FullSuite  = "full"
)

// RaceEnv is set if the runner has built the test with the race detector.
const RaceEnv = "HOLDFAST_TEST_RACE"

// The messages of this package's skips begin with these.
const (
	ReasonFullOnly = "runs in make test-full:"
	ReasonNoRace   = "is repeated without the race detector"
)

// Basic reports whether this is a run of "make test".
func Basic() bool { return os.Getenv(Env) == QuickSuite || os.Getenv(Env) == BasicSuite }

// FullOnly skips the test in "make test". The reason must complete the sentence "it ...".
func FullOnly(tb testing.TB, reason string) {
	tb.Helper()
	if Basic() {
		tb.Skip(ReasonFullOnly, "it", reason)
	}
}

// Slow skips the test in "make test", unless -run selects it.
func Slow(tb testing.TB) {
	tb.Helper()
	if os.Getenv(Env) == QuickSuite {
		tb.Skip(ReasonFullOnly, "it is slow")
	}
}

// NoRace makes "make test-full" run the test without the race detector, which would only slow down a
// long computation in one goroutine.
func NoRace(tb testing.TB) {
	tb.Helper()
	if os.Getenv(RaceEnv) != "" {
		Uses(tb, Race)
		tb.Skip(ReasonNoRace)
	}
}

// Setting is something that "make test-full" varies between runs.
type Setting string

// The settings, with the environment variable that selects each.
const (
	Server Setting = "server" // HOLDFAST_TEST_SERVER
	Mode   Setting = "mode"   // HOLDFAST_TEST_MODE
	TLS    Setting = "tls"    // HOLDFAST_TEST_TLS
	Race   Setting = "race"   // see NoRace
)

// Keys of the test attributes that the runner reads.
const (
	AttrUses     = "uses"
	AttrNoRepeat = "no-repeat"
)

// Uses records that a setting can affect the test, so that "make test-full" repeats it with the
// other values. The helpers that read a setting call it; tests need not.
func Uses(tb testing.TB, s Setting) { tb.Attr(AttrUses, string(s)) }

// NoRepeat overrides Uses for the whole top-level test.
func NoRepeat(tb testing.TB, s Setting) { tb.Attr(AttrNoRepeat, string(s)) }
