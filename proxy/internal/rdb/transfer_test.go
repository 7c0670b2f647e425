package rdb

import (
	"slices"
	"strings"
	"testing"
)

func TestScanFindsEndInAnyChunks(t *testing.T) {
	mark := strings.Repeat("0123456789", 4)
	for reply, behind := range map[string]string{
		"$5\r\nREDIS":                  "*1\r\n$4\r\nPING\r\n",
		"\n\n$3\r\n\n\r\n":             "\n",
		"$0\r\n":                       "x",
		"\n-ERR failed\r\n":            "x",
		"$-1\r\n":                      "x",
		strings.Repeat("x", maxHeader): "x",
		"\n$EOF:" + mark + "\r\nREDIS" + mark[:39] + "x" + mark: "",
	} {
		for size := 1; size <= len(reply+behind); size++ {
			var transfer Transfer
			total, done := 0, false
			for chunk := range slices.Chunk([]byte(reply+behind), size) {
				var n int
				n, done = transfer.Scan(chunk)
				if total += n; done {
					break
				}
			}
			if !done || total != len(reply) {
				t.Fatalf("%q in chunks of %d: %d bytes, done %t", reply, size, total, done)
			}
		}
	}
}
