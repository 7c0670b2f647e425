package main

import (
	"bytes"
	"fmt"
	"go/ast"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// writeMetrics writes a row for each metric in package health's golden file. It fails if a metric
// in the source is missing from that file.
func writeMetrics(out *bytes.Buffer, root string, source source) error {
	golden, err := os.ReadFile(filepath.Join(root, "health/testdata/metrics.txt"))
	if err != nil {
		return err
	}
	for _, name := range metricNames(source) {
		if !bytes.Contains(golden, []byte("# HELP "+name+" ")) {
			return fmt.Errorf("%s is missing from health/testdata/metrics.txt; extend the test snapshot to include it", name)
		}
	}
	out.WriteString("\n## Metrics\n\nholdfast also exports the standard Go runtime and process metrics.\n\n| metric | type | labels | meaning |\n|---|---|---|---|\n")
	for _, metric := range strings.Split(string(golden), "# HELP ")[1:] {
		lines := strings.Split(strings.TrimSpace(metric), "\n")
		name, help, _ := strings.Cut(lines[0], " ")
		fmt.Fprintf(out, "| `%s` | %s | %s | %s |\n", name, lines[1][strings.LastIndex(lines[1], " ")+1:], labelSets(lines[2:]), tableCell(help))
	}
	return nil
}

var labelPair = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)

// labelSets formats the distinct sets of label names in a metric's series.
func labelSets(series []string) string {
	var sets []string
	for _, line := range series {
		var names []string
		for _, l := range labelPair.FindAllStringSubmatch(line, -1) {
			names = append(names, l[1])
		}
		sets = append(sets, codeList(names))
	}
	return strings.Join(unique(sets), "; or ")
}

// metricNames returns the metric names that appear in the source of package health.
func metricNames(source source) (names []string) {
	for _, file := range source["health"] {
		ast.Inspect(file, func(n ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok && len(call.Args) > 2 {
				if _, method := methodCall(call); slices.Contains([]string{"gauge", "counter", "counterVec", "summary"}, method) && stringLiteral(call.Args[0]) != "" {
					names = append(names, "holdfast_"+stringLiteral(call.Args[0]))
				}
			}
			return true
		})
	}
	return names
}
