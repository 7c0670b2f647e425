package proxy

import (
	"strconv"
	"testing"
)

// TestOpenCursorsAreBounded also checks that an evicted cursor is still not used on another server.
func TestOpenCursorsAreBounded(t *testing.T) {
	const first, second = 1, 2
	c := cursorTable{Cursors: Cursors{First: first}}
	for i := range 3 * maxCursors {
		c.translate(scanRequest{target: strconv.Itoa(i)}, first, 7)
	}
	if len(c.Open) != maxCursors {
		t.Fatalf("%d open cursors, want %d", len(c.Open), maxCursors)
	}
	for i := range 3 * maxCursors {
		if got := c.translate(scanRequest{strconv.Itoa(i), 7}, second, 9); got != second<<serverTagShift {
			t.Fatalf("cursor of a stale scan = %d, want a restart tagged with the new server", got)
		}
	}
	for i := range 3 * maxCursors {
		if got := c.translate(scanRequest{strconv.Itoa(i), 7}, first, 0); got != 0 {
			t.Fatalf("cursor of a finished scan on its original server = %d, want 0", got)
		}
	}
	if len(c.Open) != 0 {
		t.Errorf("%d open cursors after all scans have finished, want 0", len(c.Open))
	}
}
