// Package legible makes text from servers, clients and routers safe to show. Such text is
// quoted in reasons, logs and tables, and could otherwise clear a terminal, set its title or
// forge a line.
package legible

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Most is the maximum size of a Line in bytes.
const Most = 1 << 10

// Line returns text as one line that is safe to show on a terminal: unprintable characters
// become spaces, and anything beyond Most is cut off.
func Line(text string) string {
	const ellipsis = " ..."
	if len(text) > Most {
		text = text[:Most-len(ellipsis)] + ellipsis
	}
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(text, ""))
}

// JSON returns the same document with all unprintable characters escaped; encoding/json escapes
// only the first 32.
func JSON(document []byte) []byte {
	out := make([]byte, 0, len(document))
	for _, r := range string(document) {
		if r == '\n' || r > 0xffff || unicode.IsPrint(r) {
			out = utf8.AppendRune(out, r)
		} else {
			out = fmt.Appendf(out, `\u%04x`, r)
		}
	}
	return out
}

// Counts lists the non-zero counts: "password 3, ttl 1"; "" if there are none.
func Counts[N cmp.Ordered](counts map[string]N) string {
	var zero N
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		if counts[name] != zero {
			parts = append(parts, fmt.Sprintf("%s %v", name, counts[name]))
		}
	}
	return strings.Join(parts, ", ")
}
