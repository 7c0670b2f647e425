// This file wrote the golden data beside it. It compiles only in release 6eed6d8, and neither
// it nor the data follows later changes. From the root of the repository:
//
//	old=$(mktemp -d) data=$PWD/proxy/testdata/6eed6d8
//	git archive 6eed6d8 | tar -x -C $old
//	cp $data/generate_test.go $old/proxy
//	GOLDEN=$data go test -C $old -count=1 -run 'TestGenerate$' ./proxy

package proxy

import (
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"holdfast/proxy/command"
)

func TestGenerate(t *testing.T) {
	l := newFormatLoop(t)
	writeGolden(t, "clients.txt", withClientsOf6eed6d8(l, clientSamples(l)), func(c clientSample) []byte { return c.encode(t, l) })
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

// withClientsOf6eed6d8 adds samples of the fields that this release introduced.
func withClientsOf6eed6d8(l *loop, all map[string]clientSample) map[string]clientSample {
	peer := netip.MustParseAddrPort("198.51.100.7:40000")
	for name, set := range map[string]func(*session){
		"waited":               func(s *session) { s.wait.since = l.now.Add(-2500 * time.Millisecond) },
		"attempts":             func(s *session) { s.wait.retry.failures = 3 },
		"pin-remaining":        func(s *session) { s.pin.remaining = 4 },
		"pin-remaining-reason": func(s *session) { s.pin.remainingReason = command.PinBlocking },
		"proxied-peer":         func(s *session) { s.editExtras().proxiedPeer = &peer },
		"library":              func(s *session) { s.editExtras().library = "go-redis" },
	} {
		all["6eed6d8/"+name] = clientSample{setup: set}
	}
	return all
}
