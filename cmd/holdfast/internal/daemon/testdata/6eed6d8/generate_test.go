// This file wrote the golden data beside it. It compiles only in release 6eed6d8, and neither
// it nor the data follows later changes. From the root of the repository:
//
//	old=$(mktemp -d) data=$PWD/cmd/holdfast/internal/daemon/testdata/6eed6d8
//	git archive 6eed6d8 | tar -x -C $old
//	cp $data/generate_test.go $old/cmd/holdfast/internal/daemon
//	GOLDEN=$data go test -C $old -count=1 -run 'TestGenerate$' ./cmd/holdfast/internal/daemon

package daemon

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"holdfast/handover"
	"holdfast/health"
	"holdfast/proxy"
	"holdfast/sentinel"
)

func TestGenerate(t *testing.T) {
	routers := []string{"front", "back"}
	frames := map[string]handover.Frame{
		"socket":         {Kind: msgSocket, Payload: []byte("127.0.0.1:6379"), Files: []int{0}},
		"socket/health":  {Kind: msgSocket, Payload: []byte(healthSocketPrefix + "127.0.0.1:9121"), Files: []int{0}},
		"ready":          {Kind: msgReady, Payload: formatUnverified(nil)},
		"ready/unproven": {Kind: msgReady, Payload: formatUnverified(map[string]string{"cache": "no Sentinel answers"})},
		"go":             {Kind: msgTakeOver, Payload: formatRouters(routers)},
		"serving":        {Kind: msgServing},
		"client":         {Kind: msgClient, Payload: []byte(`{"Form":1}`), Files: []int{0, 0}},
		"taken":          {Kind: msgClientAccepted},
		"refused":        {Kind: msgClientRefused},
		"yours":          {Kind: msgCommit},
		"yours/all":      {Kind: msgCommit, Payload: []byte(commitAll)},
		"why":            {Kind: msgFailure, Payload: []byte("bad configuration")},
	}
	writeGolden(t, "frames.txt", frames, func(f handover.Frame) []byte {
		return bytesSentToProcess(t, func(l *handover.Line) { noError(t, l.Send(f)) })
	})
	writeGolden(t, "json-frames.txt", withFramesOf6eed6d8(jsonFrameSamples(t)), func(f jsonFrame) []byte {
		return bytesSentToProcess(t, func(l *handover.Line) { noError(t, (&successor{conn: l}).sendJSON(f.kind, f.value)) })
	})
	writeGolden(t, "constants.txt", protocolConstants(), func(s string) []byte { return []byte(s) })
	writeGolden(t, "reports.txt", reportSamples(), func(code int) []byte { return encodeReport(t, code) })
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

// withFramesOf6eed6d8 adds samples of the fields that this release introduced.
func withFramesOf6eed6d8(all map[string]jsonFrame) map[string]jsonFrame {
	at := time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)
	lineage := sentinel.Lineage{Broken: "broken", Refused: true, Ahead: []string{"ahead"}, Loss: "loss", Replicas: 1, Restarts: 2, Losses: 3, Breaks: 4, LostBytes: 5}
	last := &lineage.Last
	last.Address, last.Name, last.RunID, last.Time, last.ID, last.PrevID = "192.0.2.1:6379", "redis-0:6379", "run-1", at, "stream-2", "stream-1"
	last.PrevOffset, last.Backlog, last.Offset, last.Keys, last.Attached = 6, true, 7, 8, []string{"redis-1:6379"}
	lineage.Accepted.RunID = "run-0"
	scripts := []proxy.Script{{Body: []byte("return '\xff'")}, {Body: []byte("return 2"), Named: true}}
	for name, state := range map[string]masterState{
		"position":   {Choice: sentinel.Choice{Position: &sentinel.StreamPosition{Replica: "192.0.2.2:6379", Stream: "stream-1", Offset: 9, At: at}}},
		"lineage":    {Lineage: lineage},
		"cursors":    {Cursors: proxy.Cursors{First: 1, Open: map[uint64]proxy.OpenCursor{1<<63 + 1: {Server: 2, Scans: 3}}}},
		"scripts":    {Scripts: scripts},
		"unverified": {Unverified: true},
		"unserved":   {Unserved: true},
	} {
		all["6eed6d8/"+name] = jsonFrame{msgMasterStates, map[string]masterState{"cache": state}}
	}
	all["6eed6d8/docs"] = jsonFrame{msgServerInfos, map[string]proxy.ServerInfo{"cache": {Docs: []byte("*0\r\n")}}}
	all["6eed6d8/summary"] = jsonFrame{msgSummary, handoverSummary{Reload: health.Reload{Clients: 2}, Scripts: map[string][]proxy.Script{"cache": scripts}}}
	return all
}
