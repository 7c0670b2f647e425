//go:build linux

package main

import (
	"slices"
	"testing"
	"time"
)

func TestClassesAreGroupedByDistance(t *testing.T) {
	for distance, want := range map[string][]string{"0": {"c1 0s", "c50 0s", "|", "far-script 2ms", "|"}, "5ms": {"c1 5ms", "far-script 5ms", "c50 5ms", "|"}} {
		o, err := parseFlags([]string{"-classes", "c1,far-script,c50", "-endpoints", epDirect, "-distance", distance})
		var got []string
		for _, group := range groupByDistance(o.classes) {
			for _, c := range group {
				got = append(got, c.name+" "+c.distance.String())
			}
			got = append(got, "|")
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("-distance %s: %q, %v", distance, got, err)
		}
	}
	if _, err := parseFlags([]string{"-classes", "r50", "-distance", "1ms"}); err == nil {
		t.Error("-distance was accepted for a class with replicas")
	}
}

func TestRelayDelaysEveryReply(t *testing.T) {
	for _, c := range []class{
		getClass("deep", "", 64, 1, 5000), getClass("wide", "", 64, 200, 1),
		getClass("larger than the socket buffers", "", 1<<20, 1, 8), {name: "large requests", command: "SET", valueSize: 1 << 20, conns: 1, pipeline: 8},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.distance = 10 * time.Millisecond
			bed, direct := startDirect(t, c)
			res := measureUntilProgress(t, 30*time.Millisecond, func(window time.Duration) (loadResult, error) {
				return bed.measureBusy(t.Context(), direct, c, window)
			})
			if res.errors > 0 || res.p50 < c.distance*99/100 { // the histogram rounds
				t.Errorf("p50 %v, %d errors: %s", res.p50, res.errors, res.firstError)
			}
		})
	}
}
