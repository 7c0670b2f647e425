// Package sample has one test for each way in which a test can end.
package sample

import (
	"os"
	"path/filepath"
	"testing"

	"holdfast/internal/testkit/suite"
)

func TestPasses(t *testing.T) {}

func TestFails(t *testing.T) { t.Run("part", func(t *testing.T) { t.Error("the cause") }) }

func TestExits(t *testing.T) { os.Exit(0) }

func TestIsFullOnly(t *testing.T) { suite.FullOnly(t, "is a sample") }

func TestIsNoRace(t *testing.T) { suite.NoRace(t) }

func TestFailsOnce(t *testing.T) {
	if firstRun(t) {
		t.Error("first run")
	}
}

func TestPanics(t *testing.T) { panic("the cause") }

func firstRun(t *testing.T) bool {
	return os.Mkdir(filepath.Join(os.Getenv("SAMPLE_DIR"), t.Name()), 0o700) == nil
}

func TestUsesMode(t *testing.T) {
	t.Run("part", func(t *testing.T) { suite.Uses(t, suite.Mode) })
	if os.Getenv("SAMPLE_MODE") != "" {
		t.Error("fails in the other mode")
	}
}

func TestUsesServer(t *testing.T) { suite.Uses(t, suite.Server) }

func TestUsesModeOnce(t *testing.T) {
	suite.NoRepeat(t, suite.Mode)
	suite.Uses(t, suite.Mode)
}

func TestIsSlow(t *testing.T) {
	t.Cleanup(func() { t.Log("after the reason") })
	suite.Slow(t)
}

func TestSkips(t *testing.T) { t.Skip("too busy") }

func TestHidesSkip(t *testing.T) {
	t.Run("listed", func(t *testing.T) { t.Parallel(); suite.FullOnly(t, "is a sample") })
	t.Run("outer", func(t *testing.T) {
		t.Parallel()
		t.Run("silent", func(t *testing.T) { t.SkipNow() })
	})
}

func TestNeverRuns(t *testing.T) { t.Skip(suite.ReasonFullOnly) }

func TestBorrowsReason(t *testing.T) { t.Skip("runs only as a worker") }
