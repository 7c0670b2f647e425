package keysample

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"holdfast/internal/units"
	"holdfast/legible"
)

// WriteText writes the report for a terminal of this size. A size of zero has no limit.
//
// Keys are in the last column, where wide and right-to-left characters cannot displace a figure.
func (r Report) WriteText(w io.Writer, columns, rows int) error {
	lines := []string{fmt.Sprintf("Sampled for %.0fs.", r.Seconds)}
	switch {
	case len(r.Largest) == 0:
		lines[0] = fmt.Sprintf("No key was seen in the last %.0fs.", r.Seconds)
	case r.Threshold > 0:
		lines[0] = fmt.Sprintf("Sampled for %.0fs. Keys with under %s commands/s may be missing.", r.Seconds, units.Rate(r.Threshold))
	}
	for _, note := range r.Notes {
		lines = append(lines, "Note: "+note)
	}
	if n := listLength; len(r.Largest) > 0 {
		if rows > 0 {
			n = max((rows-len(lines))/2-2, 1) // each list has an empty line and headings
		}
		lines = append(lines, formatLists(r.Hottest[:min(n, len(r.Hottest))], r.Largest[:min(n, len(r.Largest))], columns)...)
	}
	var text strings.Builder
	for _, line := range lines {
		text.WriteString(units.Truncate(line, columns) + "\n")
	}
	_, err := io.WriteString(w, text.String())
	return err
}

func formatLists(hottest, largest []Key, columns int) (lines []string) {
	var table [][]string
	add := func(title string, keys []Key) {
		table = append(table, nil, []string{firstHeading, "+/-", "bytes/s", "size", "command", "master", "db", title})
		for _, k := range keys {
			table = append(table, []string{
				units.Rate(k.Commands), units.Count(uint64(math.Round(k.Margin))), units.Bytes(uint64(k.Bytes)), units.Bytes(uint64(k.Size)),
				legible.Line(k.Command), legible.Line(k.Master), fmt.Sprint(k.DB), legible.Line(k.Key),
			})
			if !isReliable(k.Commands, k.Margin) {
				copy(table[len(table)-1], []string{"?", "?", "?"})
			}
		}
	}
	add("hottest keys", hottest)
	add("largest keys", largest)
	widths := []int{0, 5, 9, 9, 0, 0, 0} // enough for most figures, so that the columns rarely move
	for _, cells := range table {
		for i := range min(len(cells), len(widths)) {
			widths[i] = max(widths[i], len(cells[i]))
		}
	}
	// A terminal needs its width for the keys.
	oneScope := columns > 0 && !slices.ContainsFunc(slices.Concat(hottest, largest), func(k Key) bool { return k.Master != largest[0].Master || k.DB != largest[0].DB })
	for _, cells := range table {
		line := ""
		for i, cell := range cells {
			switch {
			case oneScope && (i == masterColumn || i == masterColumn+1):
			case i < len(widths):
				line += fmt.Sprintf("%*s  ", widths[i], cell)
			case oneScope && cells[0] == firstHeading:
				line += fmt.Sprintf("%s (%s, db %d)", cell, legible.Line(largest[0].Master), largest[0].DB)
			default:
				line += shortenKey(cell, columns-len(line))
			}
		}
		lines = append(lines, line)
	}
	return lines
}

const (
	firstHeading = "commands/s"
	masterColumn = 5 // followed by the database
)

// shortenKey fits a key into fewer than this many columns, if that is positive. It cuts the middle,
// because keys usually differ at the end.
func shortenKey(key string, columns int) string {
	runes, short := []rune(key), key
	for keep := min(len(runes), columns); keep > 0 && units.Truncate(short, columns) != short; keep-- {
		short = string(runes[:keep/3]) + "..." + string(runes[len(runes)-(keep-keep/3):])
	}
	return short
}
