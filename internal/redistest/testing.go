package redistest

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"holdfast/internal/suite"
)

// New starts a cluster for a test and stops it at the test's end; a failed test
// then prints the last lines of each process' log. The test is skipped when
// it wants Options.Namespaces and this is not root. It is skipped, too, without a
// server in PATH, or when root cannot make namespaces: but where the environment
// says CI=true these two are failures.
func New(tb testing.TB, o Options) *Cluster {
	tb.Helper()
	if o.Namespaces {
		NeedRoot(tb)
	}
	if o.Server == "" {
		suite.Uses(tb, suite.Server)
	}
	suite.Uses(tb, suite.TLS)
	c, err := Start(tb.Context(), o)
	if errors.Is(err, errNoServer) || errors.Is(err, errNamespaces) {
		Missing(tb, err.Error())
	}
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if tb.Failed() {
			tb.Log(c.Logs(40))
		}
		c.Stop()
	})
	return c
}

// NeedRoot leaves a test that makes namespaces to the full suite, and skips it there without root.
func NeedRoot(tb testing.TB) {
	tb.Helper()
	suite.FullOnly(tb, "needs root")
	if os.Geteuid() != 0 {
		tb.Skip("SKIPPED, not tested: network namespaces need root")
	}
}

// Need leaves a test that runs these programs to the full suite, and calls Missing there if
// one is not in PATH.
func Need(tb testing.TB, programs ...string) {
	tb.Helper()
	suite.FullOnly(tb, "needs "+strings.Join(programs, ", "))
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			Missing(tb, err.Error())
		}
	}
}

// Missing skips the test, or fails it where skipping would hide it for good.
func Missing(tb testing.TB, reason string) {
	tb.Helper()
	if os.Getenv("CI") == "true" {
		tb.Fatal("cannot run:", reason)
	}
	tb.Skip("SKIPPED, not tested:", reason)
}
