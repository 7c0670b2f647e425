// Package transcript runs golden tests written as readable transcripts: each input line is followed
// by its results, indented.
package transcript

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the transcripts in testdata with the current results")

// Run calls replay for each file in testdata/*.txt, as a subtest, and expects it to return the
// file's text unchanged. With -update, Run rewrites the file instead.
func Run(t *testing.T, replay func(t *testing.T, transcript string) string) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("no transcripts in testdata:", err)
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
				t.Errorf("transcript differs; run with -update and review the diff. Got:\n%s", got)
			}
		})
	}
}
