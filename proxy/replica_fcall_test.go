package proxy

import (
	"strings"
	"testing"
)

// TestFcallCacheSizeIsBounded checks that clients cannot grow the cache by calling many functions
// with long names.
func TestFcallCacheSizeIsBounded(t *testing.T) {
	var c fcallCache
	for n := range 5000 {
		cmd := []byte(encodeCommand("FCALL " + strings.Repeat("f", n) + "x 0"))
		if c.mayUseReplica(cmd, readClock()) {
			c.recordRefusal(cmd, readClock())
		}
	}
	size := 0
	for name := range c.refusedAt {
		size += len(name)
	}
	if size == 0 || size > 256_000 {
		t.Errorf("cached names use %d bytes, want 1 to 256000", size)
	}
}
