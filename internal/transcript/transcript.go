// Package transcript keeps tests whose expectation is a file that people read: what went in
// with, indented below each line, what came of it.
package transcript

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the stories in testdata as they happen now")

// Play has each of testdata/*.txt played, which has to lead to the same text. With -update
// it is rewritten.
func Play(t *testing.T, replay func(t *testing.T, transcript string) string) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("no stories:", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := replay(t, string(text))
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			} else if got != string(text) {
				t.Errorf("it went otherwise; -update and read the diff:\n%s", got)
			}
		})
	}
}
