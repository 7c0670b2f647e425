package daemon

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/config"
	"holdfast/handover"
	"holdfast/health"
	"holdfast/internal/e2e/upgrade"
	"holdfast/proxy"
	"holdfast/sentinel"
)

func TestFormatHasExplicitTagsAndConstants(t *testing.T) {
	upgrade.CheckConstValues(t, msgSocket)
	for _, f := range withFramesOf6eed6d8(jsonFrameSamples(t)) {
		upgrade.CheckJSONTags(t, f.value)
	}
}

func TestFormatOfConstants(t *testing.T) {
	upgrade.Golden(t, "constants.txt", protocolConstants(), func(t *testing.T, got string, golden []byte) {
		if got != string(golden) {
			t.Errorf("got %q, want %q", got, golden)
		}
	})
}

func TestFormatOfMonitorReports(t *testing.T) {
	upgrade.Golden(t, "reports.txt", reportSamples(), func(t *testing.T, code int, golden []byte) {
		if got := encodeReport(t, code); !bytes.Equal(got, golden) {
			t.Errorf("encoded as %x, want %x", got, golden)
		}
		if pid, got := parseReport(golden); pid != reportedPID || got != code {
			t.Errorf("decoded as process %d and code %d", pid, got)
		}
	})
}

func TestFormatOfFrames(t *testing.T) {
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
	upgrade.Golden(t, "frames.txt", frames, func(t *testing.T, want handover.Frame, golden []byte) {
		if got := bytesSentToProcess(t, func(l *handover.Line) { noError(t, l.Send(want)) }); !bytes.Equal(got, golden) {
			t.Errorf("encoded as %q, want %q", got, golden)
		}
		got, err := connWithInput(t, golden, want.Files).Receive()
		noError(t, err)
		defer got.Drop()
		if got.Kind != want.Kind || !bytes.Equal(got.Payload, want.Payload) || len(got.Files) != len(want.Files) {
			t.Errorf("decoded as %+v, want %+v", got, want)
		}

		expect := func(allowed map[string]string) error {
			return (&successor{conn: connWithInput(t, golden, nil)}).expect(msgReady, allowed)
		}
		switch {
		case want.Kind == msgTakeOver:
			if names := parseRouters(got.Payload); !slices.Equal(names, routers) {
				t.Errorf("the routers are decoded as %q", names)
			}
		case want.Kind == msgFailure:
			if err := expect(nil); err == nil || err.Error() != string(want.Payload) {
				t.Errorf("the reason is decoded as %v", err)
			}
		case want.Kind == msgReady && len(want.Payload) > 0:
			noError(t, expect(map[string]string{"cache": ""}))
			if err := expect(nil); err == nil || !strings.HasSuffix(err.Error(), "no Sentinel answers") {
				t.Errorf("the unverified master is decoded as %v", err)
			}
		}
	})
}

func TestFormatOfJSONFrames(t *testing.T) {
	upgrade.Golden(t, "json-frames.txt", withFramesOf6eed6d8(jsonFrameSamples(t)), func(t *testing.T, want jsonFrame, golden []byte) {
		receive := func(b []byte) []byte {
			f, err := connWithInput(t, b, nil).Receive()
			if err != nil || f.Kind != want.kind {
				t.Fatalf("%q is decoded as kind %d (%v), want %d", b, f.Kind, err, want.kind)
			}
			return f.Payload
		}
		payload := receive(golden)
		checkDecoded(t, want.value, func(into any) error { return json.Unmarshal(payload, into) })
		sent := bytesSentToProcess(t, func(l *handover.Line) { noError(t, (&successor{conn: l}).sendJSON(want.kind, want.value)) })
		upgrade.CheckJSON(t, receive(sent), payload)
	})
}

// checkDecoded decodes into a new value and checks that it equals want.
func checkDecoded(t *testing.T, want any, decode func(into any) error) {
	t.Helper()
	into := reflect.New(reflect.TypeOf(want))
	noError(t, decode(into.Interface()))
	if got := into.Elem().Interface(); !reflect.DeepEqual(got, want) {
		t.Errorf("decoded as %+v, want %+v", got, want)
	}
}

// connWithInput returns a connection whose peer has sent the given bytes and descriptors and then
// closed.
func connWithInput(t *testing.T, b []byte, files []int) *handover.Line {
	conn, peer, err := handover.Pair()
	noError(t, err)
	defer peer.Close()
	t.Cleanup(func() { conn.Close() })
	var rights []byte
	if len(files) > 0 {
		rights = unix.UnixRights(files...)
	}
	noError(t, unix.Sendmsg(rawFD(peer), b, rights, nil, 0))
	return conn
}

// protocolConstants returns the values outside of messages that processes must agree on.
func protocolConstants() map[string]string {
	return map[string]string{
		"environment":        successorEnvVar,
		"descriptor/line":    fmt.Sprint(predecessorFD),
		"descriptor/reports": fmt.Sprint(reportPipeFD),
		"signal/drain":       unix.SignalName(sigDrain),
		"signal/end":         unix.SignalName(sigExit),
	}
}

// reportSamples returns sample codes that a successor reports to the monitor process.
func reportSamples() map[string]int {
	return map[string]int{"serves": codeServing, "fine": exitOK, "failed": exitFailure, "misusage": 2, "killed": 137}
}

const reportedPID = 1 << 30 // larger than any real PID

func encodeReport(t *testing.T, code int) []byte {
	r, w, err := os.Pipe()
	noError(t, err)
	defer r.Close()
	(&processMonitor{reportPipe: w}).report(reportedPID, code)
	w.Close()
	b, err := io.ReadAll(r)
	noError(t, err)
	return b
}

// jsonFrame is a frame whose payload is JSON.
type jsonFrame struct {
	kind  byte
	value any
}

func jsonFrameSamples(t *testing.T) map[string]jsonFrame {
	prefer := make([]config.AddressPattern, 3)
	for i, text := range []string{"192.0.2.2", "192.0.2.3:6379", "198.51.100.0/24"} {
		noError(t, prefer[i].UnmarshalText([]byte(text)))
	}
	at := func(second int) time.Time { return time.Date(2026, 1, 2, 3, 4, second, 6, time.UTC) }
	return map[string]jsonFrame{
		"scripts":  {msgScripts, map[string][]string{"cache": {"return 1", "return 2"}, "queue": nil}},
		"replicas": {msgMasterStates, map[string]sentinel.Choice{"cache": {Replica: "192.0.2.2:6379", Prefer: prefer}}},
		"introductions": {msgServerInfos, map[string]proxy.ServerInfo{
			"cache": {RunID: "run-1", Commands: []byte("*0\r\n"), MaxBulk: 512 << 20},
		}},
		"account": {msgSummary, health.Reload{TookOver: at(1), Clients: 2, Longest: 0.25, Stayed: 3, Began: at(4), Failed: at(5), Fault: "why"}},
	}
}

// bytesSentToProcess returns the bytes that send writes to a handover connection.
func bytesSentToProcess(t *testing.T, send func(*handover.Line)) []byte {
	conn, peer, err := handover.Pair()
	noError(t, err)
	defer peer.Close()
	send(conn)
	conn.Close()
	b, err := io.ReadAll(peer)
	noError(t, err)
	return b
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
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
