// Package units formats counts and amounts of data for people, and fits lines into a terminal.
package units

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// Count formats n with spaces as thousands separators: 12 345 678.
func Count(n uint64) string {
	digits := strconv.FormatUint(n, 10)
	var b strings.Builder
	for i := range len(digits) {
		if i > 0 && (len(digits)-i)%3 == 0 {
			b.WriteByte(' ')
		}
		b.WriteByte(digits[i])
	}
	return b.String()
}

// Bytes formats an amount of data: 512 B, 1.5 KiB, 3.2 GiB.
func Bytes(n uint64) string {
	if n < 1<<10 {
		return strconv.FormatUint(n, 10) + " B"
	}
	value, unit := float64(n), -1
	for value >= 1<<10 {
		value, unit = value/(1<<10), unit+1
	}
	return strconv.FormatFloat(value, 'f', 1, 64) + " " + "KMGTPE"[unit:unit+1] + "iB"
}

// Rate gives small rates a decimal, so that a rare error is not shown as 0.
func Rate(rate float64) string {
	if 0 < rate && rate < 9.95 {
		return fmt.Sprintf("%.1f", max(rate, 0.1))
	}
	return Count(uint64(math.Round(rate)))
}

// Truncate shortens a line to fewer than this many columns, unless that is zero. The last column
// stays free, because clearing the rest of the line would erase it.
func Truncate(line string, columns int) string {
	const ellipsis = "..."
	width, end := 0, 0
	for i, r := range line {
		if width+len(ellipsis) < columns {
			end = i
		}
		if width++; r >= 0x1100 { // no earlier character is wide; a later one may be
			width++
		}
	}
	if columns == 0 || width < columns {
		return line
	}
	return line[:end] + ellipsis[:min(len(ellipsis), columns-1)]
}
