package clientload

import (
	"fmt"
	"io"
	"math"
	"strings"

	"holdfast/internal/units"
	"holdfast/legible"
)

// Section is the formatted table of one Grouping.
type Section struct {
	By    string
	Lines []Line
}

// Line is a formatted Row.
type Line struct {
	Value         string   // safe to print
	IsPlaceholder bool     // Value is not a client's text
	Cells         []string // one for each of Report.Columns
}

// Columns returns the headings of Line.Cells.
func (Report) Columns() []string {
	return []string{"share", "commands", "bytes in", "bytes out", "errors", "conns"}
}

// Caption says what the figures mean.
func (r Report) Caption() string {
	switch {
	case r.Seconds == 0:
		return "Not measured yet."
	case r.Total == Rates{}:
		return fmt.Sprintf("No load in the last %.0fs.", r.Seconds)
	}
	return fmt.Sprintf("Per second, over %.0fs. The share is of bytes or of commands, whichever is larger.", r.Seconds)
}

// Sections formats the groupings that have rows, with at most n lines each.
func (r Report) Sections(n int) (sections []Section) {
	for _, by := range GroupingNames {
		section := Section{By: by}
		for _, row := range r.largest(by, n) {
			section.Lines = append(section.Lines, row.format(by))
		}
		if len(section.Lines) > 0 {
			sections = append(sections, section)
		}
	}
	return sections
}

func (row Row) format(by string) Line {
	line := Line{Value: legible.Line(row.Value), IsPlaceholder: row.Value == "", Cells: []string{
		fmt.Sprintf("%.0f%%", 100*row.Share), units.Rate(row.Commands), formatByteRate(row.BytesIn), formatByteRate(row.BytesOut), units.Rate(row.Errors), units.Rate(row.Connections),
	}}
	switch {
	case row.Other:
		line.Value = "(all others)"
	case row.Value == "":
		line.Value = "(no " + by + ")"
	}
	return line
}

func formatByteRate(rate float64) string { return units.Bytes(uint64(math.Round(rate))) }

// WriteText writes the report for a terminal of this size. A size of zero has no limit.
//
// Clients' text is in the last column, where wide and right-to-left characters cannot displace a
// figure.
func (r Report) WriteText(w io.Writer, columns, rows int) error {
	sections := r.fitSections(rows)
	widths := []int{5, 8, 9, 9, 6, 5} // enough for most figures, so that the columns rarely move
	for _, section := range sections {
		for _, line := range section.Lines {
			for i, cell := range line.Cells {
				widths[i] = max(widths[i], len(cell))
			}
		}
	}
	join := func(cells []string, value string) (text string) {
		for i, cell := range cells {
			text += fmt.Sprintf("%*s  ", widths[i], cell)
		}
		return text + value
	}
	lines := []string{r.Caption()}
	for _, section := range sections {
		lines = append(lines, "", join(r.Columns(), section.By))
		for _, line := range section.Lines {
			lines = append(lines, join(line.Cells, line.Value))
		}
	}
	if rows > 0 {
		lines = lines[:min(len(lines), rows)]
	}
	var text strings.Builder
	for _, line := range lines {
		text.WriteString(units.Truncate(line, columns) + "\n")
	}
	_, err := io.WriteString(w, text.String())
	return err
}

// fitSections returns the longest sections that fit into a terminal with this many rows, or all
// lines if rows is zero. Short sections leave their room to the others.
func (r Report) fitSections(rows int) []Section {
	if rows == 0 {
		return r.Sections(math.MaxInt)
	}
	height := func(n int) int {
		total := 1 // the caption
		for _, all := range r.By {
			total += 2 + min(len(all), n) // with an empty line and the headings
		}
		return total
	}
	n := rows
	for n > 1 && height(n) > rows {
		n--
	}
	return r.Sections(n)
}
