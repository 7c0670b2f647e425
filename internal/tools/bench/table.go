//go:build linux

package main

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"unicode/utf8"
)

// table is printed as aligned Markdown, which is readable in a terminal and can be pasted into a
// document.
type table struct {
	title  string
	header []string
	rows   [][]string // each has the same length as header
	notes  []string
}

func (t table) write(w io.Writer) error {
	width := make([]int, len(t.header))
	for _, row := range append([][]string{t.header}, t.rows...) {
		for i, cell := range row {
			width[i] = max(width[i], utf8.RuneCountInString(cell))
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "### %s\n\n", t.title)
	writeRow(&b, t.header, width)
	for i, n := range width {
		if i == 0 {
			b.WriteString("|" + strings.Repeat("-", n+2) + "|")
			continue
		}
		b.WriteString(strings.Repeat("-", n+1) + ":|")
	}
	b.WriteString("\n")
	for _, row := range t.rows {
		writeRow(&b, row, width)
	}
	b.WriteString("\n")
	for _, note := range t.notes {
		fmt.Fprintf(&b, "* %s\n", note)
	}
	if len(t.notes) > 0 {
		b.WriteString("\n")
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// writeRow left-aligns the first cell and right-aligns the others.
func writeRow(b *strings.Builder, cells []string, width []int) {
	for i, cell := range cells {
		pad := strings.Repeat(" ", width[i]-utf8.RuneCountInString(cell))
		if i == 0 {
			b.WriteString("| " + cell + pad + " |")
			continue
		}
		b.WriteString(" " + pad + cell + " |")
	}
	b.WriteString("\n")
}

// noValue is printed for NaN, which marks a metric that does not apply or was not measured.
const noValue = "-"

// formatNumber formats v with two decimals below 10, one below 100, and none otherwise.
func formatNumber(v float64) string {
	switch a := math.Abs(v); {
	case math.IsNaN(v) || math.IsInf(v, 0):
		return noValue
	case a >= 100:
		return fmt.Sprintf("%.0f", v)
	case a >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.2f", v)
}

// median ignores NaN values. It returns NaN if there are no others.
func median(values []float64) float64 {
	v := slices.DeleteFunc(slices.Clone(values), math.IsNaN)
	if len(v) == 0 {
		return math.NaN()
	}
	slices.Sort(v)
	mid := len(v) / 2
	if len(v)%2 == 1 {
		return v[mid]
	}
	return (v[mid-1] + v[mid]) / 2
}
