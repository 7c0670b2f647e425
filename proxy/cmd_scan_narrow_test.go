package proxy

import (
	"fmt"
	"strconv"
	"testing"

	"holdfast/internal/testkit/suite"
)

// scanToEndWith32Bits is scanToEnd for a client that keeps its cursor in an int32.
func (sc *scanIterator) scanToEndWith32Bits(c *client) {
	sc.t.Helper()
	for pages := 0; pages == 0 || sc.cursor != "0"; pages++ {
		if pages > numScanElements {
			sc.t.Fatal("the scan does not terminate")
		}
		sc.nextPage(c)
		cursor, _ := strconv.ParseUint(sc.cursor, 10, 64)
		sc.cursor = fmt.Sprint(int32(cursor))
	}
	if len(sc.seen) != numScanElements {
		sc.t.Errorf("%s returned %d elements, want %d", scanCommandByPrefix[sc.prefix], len(sc.seen), numScanElements)
	}
}

func TestScanWith32BitCursors(t *testing.T) {
	suite.Slow(t)
	for prefix := range scanCommandByPrefix {
		t.Run(prefix, func(t *testing.T) {
			env, _, two := newScanEnv(t, 0)
			c := env.dial()
			for count := range 100 { // abandoned
				newScanIterator(t, prefix, 5*count+1).nextPage(c)
			}
			interrupted := newScanIterator(t, prefix, 100).scanHalf(c)
			env.switchMaster(two.Addr)
			newScanIterator(t, prefix, 10).scanToEndWith32Bits(c)
			interrupted.scanToEndWith32Bits(c)
			env.proxy.Cursors() // as in a reload that fails
			newScanIterator(t, prefix, 100).scanToEndWith32Bits(c)
		})
	}
}

func TestSameCursorFromManyServers(t *testing.T) {
	const servers, cursor = 100, 384
	c := cursorTable{Cursors: Cursors{First: noServer}}
	for server := uint32(1); server <= servers; server++ {
		got := c.translate(scanRequest{target: "scan"}, server, cursor)
		if got >= 1<<31 || got%(1<<20) != cursor {
			t.Fatalf("server %d: cursor = %#x, want 31 bits that end in %#x", server, got, cursor)
		}
		for other := uint32(1); other <= servers; other++ {
			if valid := c.isValid(scanRequest{"scan", got}, other); valid != (other == server) {
				t.Fatalf("the cursor of server %d is valid on server %d: %v", server, other, valid)
			}
		}
	}
	c.translate(scanRequest{target: "scan"}, servers, 1<<29)
	if got := c.translate(scanRequest{target: "scan"}, servers, cursor); got != servers<<serverTagShift|cursor {
		t.Errorf("cursor = %#x, want a tag, because the table may use all low bits", got)
	}
}
