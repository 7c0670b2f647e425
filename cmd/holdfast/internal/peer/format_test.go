package peer

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"holdfast/handover"
	"holdfast/internal/e2e/upgrade"
	"holdfast/internal/testkit/pki"
	"holdfast/proxy"
)

func TestFormatHasExplicitTags(t *testing.T) {
	for _, message := range nodeSamples() {
		upgrade.CheckJSONTags(t, message)
	}
}

func TestFormatOfVersions(t *testing.T) {
	versions := map[string]int{"version/nodes": protocolVersion, "version/clients": proxy.SnapshotVersion}
	upgrade.Golden(t, "constants.txt", versions, func(t *testing.T, got int, golden []byte) {
		if fmt.Sprint(got) != string(golden) {
			t.Errorf("got %d, want %s", got, golden)
		}
	})
}

func TestFormatOfNodeMessages(t *testing.T) {
	upgrade.Golden(t, "nodes.txt", withMessagesOf6eed6d8(nodeSamples()), func(t *testing.T, want any, golden []byte) {
		upgrade.CheckJSON(t, bytesSentToNode(t, want), golden)
		c, peer := connectNodes(t)
		written := make(chan error, 1)
		go func() { _, err := peer.Write(golden); written <- err }()
		checkDecoded(t, want, c.Receive)
		noError(t, <-written)
	})
}

// nodeSamples returns sample messages that holdfast nodes exchange during a migration.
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
		"greeting": peerRequest{ProtocolVersion: protocolVersion, SnapshotVersion: proxy.SnapshotVersion, Addresses: addresses,
			MastersByPort: map[uint16]string{6379: "cache"}, Subscribers: [][]byte{[]byte(`{"Form":1}`)}},
		"greeting/versions": peerRequest{ProtocolVersion: 2, SnapshotVersion: 3},
		"greeting/wants":    peerRequest{Addresses: addresses, Preempt: true},
		"answer/yes":        peerReply{},
		"answer/no":         peerReply{Error: "does not own the addresses"},
		"answer/offer":      peerReply{Priority: 100, Capacity: 9000, Subscribed: []uint64{1<<60 + 1}},
		"answer/done":       peerReply{Clients: 2},
		"clients":           []migratingClient{{Snapshot: []byte(`{"Form":1}`), Socket: full}, {Socket: handover.Socket{Stamped: true}}},
		"clients/none":      []migratingClient(nil),
		"commit":            true,
	}
}

// connectNodes returns a channel between nodes and the TLS connection at its other end.
func connectNodes(t *testing.T) (*handover.Channel, *tls.Conn) {
	ca, err := pki.New(t.TempDir(), "ca")
	noError(t, err)
	noError(t, ca.Issue("node"))
	cert, err := tls.LoadX509KeyPair(ca.File("node.pem"), ca.File("node.key"))
	noError(t, err)
	a, b := net.Pipe()
	t.Cleanup(func() { a.Close(); b.Close() })
	noError(t, a.SetDeadline(time.Now().Add(time.Minute)))
	return handover.NewChannel(tls.Client(a, &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost"})),
		tls.Server(b, &tls.Config{Certificates: []tls.Certificate{cert}, SessionTicketsDisabled: true})
}

// bytesSentToNode returns the plaintext bytes that a channel sends for message.
func bytesSentToNode(t *testing.T, message any) []byte {
	c, peer := connectNodes(t)
	sendErr := make(chan error, 1)
	go func() { sendErr <- errors.Join(c.Send(message), c.Close()) }()
	b, err := io.ReadAll(peer)
	noError(t, errors.Join(err, <-sendErr))
	return b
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

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// withMessagesOf6eed6d8 adds a sample of the field that this release introduced.
func withMessagesOf6eed6d8(all map[string]any) map[string]any {
	all["6eed6d8/microseconds"] = []migratingClient{{Socket: handover.Socket{Clock: 3, Microseconds: true}}}
	return all
}
