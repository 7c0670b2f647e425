// This file wrote the golden data beside it. It compiles only in release 6eed6d8, and neither
// it nor the data follows later changes. From the root of the repository:
//
//	old=$(mktemp -d) data=$PWD/proxy/command/testdata/6eed6d8
//	git archive 6eed6d8 | tar -x -C $old
//	cp $data/generate_test.go $old/proxy/command
//	GOLDEN=$data go test -C $old -count=1 -run 'TestGenerate$' ./proxy/command

package command

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestGenerate(t *testing.T) {
	writeGolden(t, "states.txt", stateSamples(), func(s *State) []byte { b, _ := s.AppendBinary(nil); return b })
}

func writeGolden[S any](t *testing.T, file string, samples map[string]S, encode func(S) []byte) {
	var text []byte
	for _, name := range slices.Sorted(maps.Keys(samples)) {
		text = fmt.Appendf(text, "%s %#q\n", name, encode(samples[name]))
	}
	if err := os.WriteFile(filepath.Join(os.Getenv("GOLDEN"), file), text, 0o644); err != nil {
		t.Fatal(err)
	}
}
