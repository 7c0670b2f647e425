// Package suite lets a test tell the runner in suite/cmd where and how often to run it.
// Under a plain "go test" every test runs once.
package suite

import (
	"os"
	"testing"
)

// BasicEnv is set by "make test", which has only Go and Redis and no root.
const BasicEnv = "HOLDFAST_TEST_BASIC"

// Basic reports whether this is a run of "make test".
func Basic() bool { return os.Getenv(BasicEnv) != "" }

// FullOnly leaves the test to "make test-full". The reason completes "it ...".
func FullOnly(tb testing.TB, reason string) {
	tb.Helper()
	if Basic() {
		tb.Skip("runs in make test-full: it", reason)
	}
}

// Setting is something that "make test-full" varies between runs.
type Setting string

// The settings, and the variables that choose them.
const (
	Server Setting = "server" // HOLDFAST_TEST_SERVER
	Mode   Setting = "mode"   // HOLDFAST_TEST_MODE
	TLS    Setting = "tls"    // HOLDFAST_TEST_TLS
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
