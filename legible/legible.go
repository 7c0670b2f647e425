// Package legible sanitizes untrusted text from servers, clients and routers. Such text appears in
// errors, logs and tables, where it could otherwise clear a terminal, set its title or forge a log
// line.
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

// MaxLineBytes is the length in bytes at which Line truncates its input.
const MaxLineBytes = 1 << 10

// Line returns text as a single line that is safe to print on a terminal. Unprintable characters
// become spaces, and text longer than MaxLineBytes is truncated.
func Line(text string) string {
	const ellipsis = " ..."
	if len(text) > MaxLineBytes {
		text = text[:MaxLineBytes-len(ellipsis)] + ellipsis
	}
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(text, ""))
}

// JSON returns an equivalent document with unprintable characters escaped. Of the control
// characters, encoding/json escapes only the first 32.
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

// Counts formats the non-zero counts, sorted by key, as in "password 3, ttl 1". It returns "" if
// there are none.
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
