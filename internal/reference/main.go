// Command reference writes docs/reference.md: every metric, every event of the log and
// every field of /status, as the code has them. It is run at the top of the repository.
//
// Metrics are those of the answer that the tests of health hold to be right, events are
// found in the source, and the fields are those of the type that is sent.
package main

import (
	"bytes"
	"fmt"
	"os"
)

const outputPath = "docs/reference.md"

const preface = `# Reference

All metrics, events of the log and fields of ` + "`/status`" + `. This page is made from the code by ` + "`make reference`" + `.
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

// generate is the page, from the source below root.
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
