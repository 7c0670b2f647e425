// This file wrote the golden data beside it. It compiles only in release 6eed6d8, and neither
// it nor the data follows later changes. From the root of the repository:
//
//	old=$(mktemp -d) data=$PWD/cmd/holdfast/internal/peer/testdata/6eed6d8
//	git archive 6eed6d8 | tar -x -C $old
//	cp $data/generate_test.go $old/cmd/holdfast/internal/peer
//	GOLDEN=$data go test -C $old -count=1 -run 'TestGenerate$' ./cmd/holdfast/internal/peer

package peer

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"holdfast/handover"
	"holdfast/proxy"
)

func TestGenerate(t *testing.T) {
	versions := map[string]int{"version/nodes": protocolVersion, "version/clients": proxy.SnapshotVersion}
	writeGolden(t, "constants.txt", versions, func(v int) []byte { return fmt.Append(nil, v) })
	writeGolden(t, "nodes.txt", withMessagesOf6eed6d8(nodeSamples()), func(m any) []byte { return bytesSentToNode(t, m) })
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

// withMessagesOf6eed6d8 adds a sample of the field that this release introduced.
func withMessagesOf6eed6d8(all map[string]any) map[string]any {
	all["6eed6d8/microseconds"] = []migratingClient{{Socket: handover.Socket{Clock: 3, Microseconds: true}}}
	return all
}
