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
