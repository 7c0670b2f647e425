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
	BasicSuite = "basic" // "make test": needs only Go and Redis, and no root
	FullSuite  = "full"
)

// Basic reports whether this is a run of "make test".
func Basic() bool { return os.Getenv(Env) == BasicSuite }

// FullOnly skips the test in "make test". The reason must complete the sentence "it ...".
func FullOnly(tb testing.TB, reason string) {
	tb.Helper()
	if Basic() {
		tb.Skip("runs in make test-full: it", reason)
	}
}

// BasicOnly skips the test in "make test-full". It is for long single-goroutine computations, which
// the race detector would only slow down.
func BasicOnly(tb testing.TB) {
	tb.Helper()
	if os.Getenv(Env) == FullSuite {
		tb.Skip("runs in make test")
	}
}

// Setting is something that "make test-full" varies between runs.
type Setting string

// The settings, with the environment variable that selects each.
const (
	Server Setting = "server" // HOLDFAST_TEST_SERVER
	Mode   Setting = "mode"   // HOLDFAST_TEST_MODE
	TLS    Setting = "tls"    // HOLDFAST_TEST_TLS
)

// Keys of the test attributes that the runner reads.
const (
	AttrUses     = "uses"
	AttrNoRepeat = "no-repeat"
	AttrSummary  = "summary" // a line that the runner prints with its totals
)

// Uses records that a setting can affect the test, so that "make test-full" repeats it with the
// other values. The helpers that read a setting call it; tests need not.
func Uses(tb testing.TB, s Setting) { tb.Attr(AttrUses, string(s)) }

// NoRepeat overrides Uses for the whole top-level test.
func NoRepeat(tb testing.TB, s Setting) { tb.Attr(AttrNoRepeat, string(s)) }
