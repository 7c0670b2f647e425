package redistest

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"holdfast/internal/testkit/suite"
)

// New starts a cluster and stops it when the test ends. If the test fails, the last lines of each
// process's log are printed.
//
// The test is skipped if it needs Options.Namespaces and is not run as root. If there is no server
// in PATH, or root cannot create namespaces, New calls SkipOrFail.
func New(tb testing.TB, o Options) *Cluster {
	tb.Helper()
	if o.Namespaces {
		RequireRoot(tb)
	}
	if o.Server == "" {
		suite.Uses(tb, suite.Server)
	}
	suite.Uses(tb, suite.TLS)
	c, err := Start(tb.Context(), o)
	if errors.Is(err, errNoServer) || errors.Is(err, errNamespaces) {
		SkipOrFail(tb, err.Error())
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

// RequireRoot skips the test unless it runs in the full suite and as root. Tests that create
// namespaces call it.
func RequireRoot(tb testing.TB) {
	tb.Helper()
	suite.FullOnly(tb, "needs root")
	if os.Geteuid() != 0 {
		tb.Skip("network namespaces need root")
	}
}

// RequirePrograms skips the test unless it runs in the full suite, and calls SkipOrFail if one of
// the programs is not in PATH.
func RequirePrograms(tb testing.TB, programs ...string) {
	tb.Helper()
	suite.FullOnly(tb, "needs "+strings.Join(programs, ", "))
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			SkipOrFail(tb, err.Error())
		}
	}
}

// SkipOrFail skips a test that lacks a prerequisite. With CI=true it fails the test instead,
// because a skip would go unnoticed there.
func SkipOrFail(tb testing.TB, reason string) {
	tb.Helper()
	if os.Getenv("CI") == "true" {
		tb.Fatal("cannot run:", reason)
	}
	tb.Skip(reason)
}
