//go:build linux

package main

import (
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/suite"
)

func TestMissingBullMQSkipsItsClasses(t *testing.T) {
	t.Chdir(t.TempDir())
	o, err := parseFlags([]string{"-classes", "c1,bullmq,far-bullmq", "-endpoints", epDirect})
	if err != nil || len(o.classes) != 1 || len(o.skipped) != 2 || !strings.HasPrefix(o.skipped[1], "far-bullmq skipped: needs Node.js") {
		t.Errorf("%d classes, skipped %q, %v", len(o.classes), o.skipped, err)
	}
}

func TestBullMQ(t *testing.T) {
	suite.FullOnly(t, "needs Node.js")
	t.Chdir("../../..")
	if err := findBullMQ(); err != nil {
		t.Skip(err)
	}
	bed, direct := startDirect(t, bullMQClass)
	res := measureUntilProgress(t, 50*time.Millisecond, func(window time.Duration) (loadResult, error) {
		return bed.measureBusy(t.Context(), direct, bullMQClass, window)
	})
	if res.errors > 0 || res.commands == 0 || res.p50 <= 0 {
		t.Errorf("%+v", res)
	}

	if err := roundTrip(direct.dialTarget(bullMQClass), connTimeout, encode("ACL", "SETUSER", "default", "-@scripting"), []byte("+OK\r\n")); err != nil {
		t.Fatal(err)
	}
	res, err := bed.measureBusy(t.Context(), direct, bullMQClass, 50*time.Millisecond)
	if err != nil || res.errors == 0 || !strings.HasPrefix(res.firstError, "node: exit status 1") {
		t.Errorf("without the right to run scripts: %+v, %v", res, err)
	}
}
