// Command reference generates docs/reference.md, which lists every metric, log event and /status
// field. Run it from the repository root.
//
// Metrics come from the golden file of package health's tests, log events from the source code, and
// status fields from the type health.Status.
package main

import (
	"bytes"
	"fmt"
	"os"
)

const outputPath = "docs/reference.md"

const preface = `# Reference

This page lists all metrics, log events and ` + "`/status`" + ` fields. It is generated from the code by ` + "`make reference`" + `.
`

func main() {
	text, err := generate(".")
	if err == nil {
		err = os.WriteFile(outputPath, text, 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "reference:", err)
		os.Exit(1)
	}
}

// generate returns the page for the source tree at root.
func generate(root string) ([]byte, error) {
	source, err := parseSource(root)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	out.WriteString(preface)
	if err := writeMetrics(&out, root, source); err != nil {
		return nil, err
	}
	writeEvents(&out, source)
	writeStatusFields(&out, source)
	return out.Bytes(), nil
}
