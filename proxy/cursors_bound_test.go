package proxy

import (
	"strconv"
	"testing"
)

// TestOpenCursorsAreBounded, and one that is forgotten is still not used on another server.
func TestOpenCursorsAreBounded(t *testing.T) {
	const first, second = 1, 2
	c := cursorTable{Cursors: Cursors{First: first}}
	for i := range 3 * maxCursors {
		c.translate(scanRequest{target: strconv.Itoa(i)}, first, 7)
	}
	if len(c.Open) != maxCursors {
		t.Fatalf("%d cursors are remembered, want %d", len(c.Open), maxCursors)
	}
	for i := range 3 * maxCursors {
		if got := c.translate(scanRequest{strconv.Itoa(i), 7}, second, 9); got != second<<serverTagShift {
			t.Fatalf("a stale scan continues at %d", got)
		}
	}
	for i := range 3 * maxCursors {
		if got := c.translate(scanRequest{strconv.Itoa(i), 7}, first, 0); got != 0 {
			t.Fatalf("a scan on its own server continues at %d", got)
		}
	}
	if len(c.Open) != 0 {
		t.Errorf("%d cursors are remembered after all scans have ended", len(c.Open))
	}
}
