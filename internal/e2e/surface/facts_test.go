package surface

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// facts is a set of listing lines, each describing one item of the public interface; see doc.go.
type facts map[string]bool

func (f facts) add(format string, args ...any) { f[fmt.Sprintf(format, args...)] = true }

func (f facts) sorted() []string { return slices.Sorted(maps.Keys(f)) }

func (f facts) withPrefix(prefix string) []string {
	return slices.DeleteFunc(f.sorted(), func(line string) bool { return !strings.HasPrefix(line, prefix) })
}

func (f facts) missing(lines []string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return f[line] })
}
