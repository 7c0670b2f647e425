// This file wrote the golden data beside it. It compiles only in release 8f31a87, and neither
// it nor the data follows later changes. From the root of the repository:
//
//	old=$(mktemp -d) data=$PWD/cmd/holdfast/internal/daemon/testdata/8f31a87
//	git archive 8f31a87 | tar -x -C $old
//	cp $data/generate_test.go $old/cmd/holdfast
//	GOLDEN=$data go test -C $old -count=1 -run TestGenerate ./cmd/holdfast
//
// nodes.txt and the version/ lines of constants.txt belong in the test data of package peer.

package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/config"
	"holdfast/handover"
	"holdfast/health"
	"holdfast/internal/testkit/pki"
	"holdfast/legible"
	"holdfast/proxy"
	"holdfast/sentinel"
)

func TestGenerate(t *testing.T) {
	values := map[string][]byte{}
	flush := func(file string) { writeGolden(t, file, values); clear(values) }
	for name, v := range formatConstants() {
		values[name] = []byte(v)
	}
	flush("constants.txt")
	for name, code := range reportSamples() {
		values[name] = encodeReport(t, code)
	}
	flush("reports.txt")
	for name, v := range nodeSamples() {
		values[name] = sentToNode(t, v)
	}
	flush("nodes.txt")
	for name, f := range jsonFrameSamples(t) {
		values[name] = sentOnLine(t, func(l *handover.Line) { noError(t, (&successor{line: l}).say(f.kind, f.value)) })
	}
	flush("json-frames.txt")

	// The release builds these payloads inside functions that need a second process, so its
	// expressions are repeated here.
	var unproven strings.Builder
	fmt.Fprintln(&unproven, "cache", legible.Line("no Sentinel answers"))
	for name, f := range map[string]handover.Frame{
		"socket":         {Kind: saySocket, Payload: []byte("127.0.0.1:6379"), Files: []int{0}},
		"socket/health":  {Kind: saySocket, Payload: []byte(webSocket + "127.0.0.1:9121"), Files: []int{0}},
		"ready":          {Kind: sayReady},
		"ready/unproven": {Kind: sayReady, Payload: []byte(unproven.String())},
		"go":             {Kind: sayGo, Payload: []byte(strings.Join([]string{"front", "back"}, "\n"))},
		"serving":        {Kind: sayServing},
		"client":         {Kind: sayClient, Payload: []byte(`{"Form":1}`), Files: []int{0, 0}},
		"taken":          {Kind: sayTaken},
		"refused":        {Kind: sayRefused},
		"yours":          {Kind: sayYours},
		"yours/all":      {Kind: sayYours, Payload: []byte("all")},
	} {
		values[name] = sentOnLine(t, func(l *handover.Line) { noError(t, l.Send(f)) })
	}
	values["why"] = sentOnLine(t, func(l *handover.Line) { (&legacy{line: l}).giveUp(errors.New("bad configuration")) })
	flush("frames.txt")
}

func writeGolden(t *testing.T, file string, values map[string][]byte) {
	var text []byte
	for _, name := range slices.Sorted(maps.Keys(values)) {
		text = fmt.Appendf(text, "%s %#q\n", name, values[name])
	}
	if err := os.WriteFile(filepath.Join(os.Getenv("GOLDEN"), file), text, 0o644); err != nil {
		t.Fatal(err)
	}
}

// formatConstants are what processes and nodes agree on outside of messages.
func formatConstants() map[string]string {
	return map[string]string{
		"environment":        asSuccessor,
		"descriptor/line":    fmt.Sprint(successorFD),
		"descriptor/reports": fmt.Sprint(shepherdFD),
		"signal/drain":       unix.SignalName(toDrain),
		"signal/end":         unix.SignalName(toEnd),
		"version/nodes":      fmt.Sprint(speech),
		"version/clients":    fmt.Sprint(proxy.Form),
	}
}

// reportSamples are the codes that are reported to the first process.
func reportSamples() map[string]int {
	return map[string]int{"serves": serves, "fine": fine, "failed": failed, "misusage": misusage, "killed": 137}
}

const reportedPID = 1 << 30 // above every real one

func encodeReport(t *testing.T, code int) []byte {
	r, w, err := os.Pipe()
	noError(t, err)
	defer r.Close()
	(&shepherd{tell: w}).report(reportedPID, code)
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
	prefer := make([]config.Place, 3)
	for i, text := range []string{"192.0.2.2", "192.0.2.3:6379", "198.51.100.0/24"} {
		noError(t, prefer[i].UnmarshalText([]byte(text)))
	}
	at := func(second int) time.Time { return time.Date(2026, 1, 2, 3, 4, second, 6, time.UTC) }
	return map[string]jsonFrame{
		"scripts":  {sayScripts, map[string][]string{"cache": {"return 1", "return 2"}, "queue": nil}},
		"replicas": {sayReplicas, map[string]sentinel.Choice{"cache": {Replica: "192.0.2.2:6379", Prefer: prefer}}},
		"introductions": {sayIntroductions, map[string]proxy.Introduction{
			"cache": {RunID: "run-1", Commands: []byte("*0\r\n"), MaxBulk: 512 << 20},
		}},
		"account": {sayAccount, health.Reload{TookOver: at(1), Clients: 2, Longest: 0.25, Stayed: 3, Began: at(4), Failed: at(5), Fault: "why"}},
	}
}

// nodeSamples are the messages between nodes.
func nodeSamples() map[string]any {
	addresses := []netip.Addr{netip.MustParseAddr("192.0.2.100"), netip.MustParseAddr("2001:db8::100")}
	full := handover.Socket{
		Local: netip.MustParseAddrPort("192.0.2.100:6379"), Peer: netip.MustParseAddrPort("192.0.2.7:50000"),
		SegmentSize: 1448, Scales: &handover.Scales{Send: 7, Receive: 9}, Selective: true, Clock: 1 << 31,
		Sent: []byte("sent"), Received: []byte("received"), Unsent: []byte("unsent"), SendEnd: 11, ReceivedEnd: 12,
	}
	w := &full.Window
	w.UpdatedBy, w.Send, w.Largest, w.Receive, w.Told = 21, 22, 23, 24, 25
	return map[string]any{
		"greeting": greeting{Speech: speech, Form: proxy.Form, Addresses: addresses,
			Serves: map[uint16]string{6379: "cache"}, Subscribers: [][]byte{[]byte(`{"Form":1}`)}},
		"greeting/versions": greeting{Speech: 2, Form: 3},
		"greeting/wants":    greeting{Addresses: addresses, Wants: true},
		"answer/yes":        answer{},
		"answer/no":         answer{Why: "does not own the addresses"},
		"answer/offer":      answer{Priority: 100, Room: 9000, Subscribed: []uint64{1<<60 + 1}},
		"answer/done":       answer{Clients: 2},
		"clients":           []passenger{{Form: []byte(`{"Form":1}`), Socket: full}, {Socket: handover.Socket{Stamped: true}}},
		"clients/none":      []passenger(nil),
		"commit":            true,
	}
}

// sentOnLine returns the bytes that send writes to a line.
func sentOnLine(t *testing.T, send func(*handover.Line)) []byte {
	line, peer, err := handover.Pair()
	noError(t, err)
	defer peer.Close()
	send(line)
	line.Close()
	b, err := io.ReadAll(peer)
	noError(t, err)
	return b
}

// connectNodes returns a channel, and its other end.
func connectNodes(t *testing.T) (*handover.Channel, *tls.Conn) {
	ca, err := pki.New(t.TempDir(), "ca")
	noError(t, err)
	noError(t, ca.Issue("node"))
	cert, err := tls.LoadX509KeyPair(ca.File("node.pem"), ca.File("node.key"))
	noError(t, err)
	a, b := net.Pipe()
	t.Cleanup(func() { a.Close(); b.Close() })
	noError(t, a.SetDeadline(time.Now().Add(time.Minute)))
	return handover.Over(tls.Client(a, &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost"})),
		tls.Server(b, &tls.Config{Certificates: []tls.Certificate{cert}, SessionTicketsDisabled: true})
}

// sentToNode returns the bytes of a message within TLS.
func sentToNode(t *testing.T, message any) []byte {
	c, peer := connectNodes(t)
	said := make(chan error, 1)
	go func() { said <- errors.Join(c.Say(message), c.Close()) }()
	b, err := io.ReadAll(peer)
	noError(t, errors.Join(err, <-said))
	return b
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
