package node

import (
	"context"
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
)

// testTimeout limits every wait in these tests.
const testTimeout = 30 * time.Second

// plaintextServers returns a Servers that connects without TLS.
func plaintextServers() Servers { return Servers{Key: "redis.tls", Dial: (&net.Dialer{}).DialContext} }

// malformedReplies are invalid or oversized replies, each with the text that the error must quote.
var malformedReplies = map[string]struct{ reply, wantErr string }{
	"length":           {"$9223372036854775807\r\n", `"$9223372036854775807"`},
	"large length":     {"$9999999999\r\n", `"$9999999999"`},
	"count":            {"*4611686018427387904\r\n", `"*4611686018427387904"`},
	"sum of counts":    {"*2000000\r\n*2000000\r\n", `"*2000000"`},
	"sum of lengths":   {"*2\r\n" + strings.Repeat("$6000000\r\n"+strings.Repeat("x", 6000000)+"\r\n", 2), `"*2"`},
	"negative length":  {"$-2\r\n", `"$-2"`},
	"depth":            {strings.Repeat("*1\r\n", maxReplySize/4), `"*1"`},
	"endless line":     {"-" + strings.Repeat("x", maxReplySize), `"-xxx`},
	"RESP3 length":     {"=9223372036854775807\r\n", `"=9223372036854775807"`},
	"RESP3 count":      {"%4611686018427387903\r\n", `"%4611686018427387903"`},
	"RESP3 map of map": {"%1\r\n%0\r\n:1\r\n", `"%1"`},
	"RESP3 attributes": {strings.Repeat("|0\r\n", maxReplySize/4), `"|0"`},
}

// A malformed reply to any command fails without a large allocation or a hang, and the error quotes
// the reply.
func TestMalformedRepliesAreRejected(t *testing.T) {
	for name, tc := range malformedReplies {
		t.Run(name, func(t *testing.T) {
			for _, command := range []string{"HELLO", "PING", "EXEC"} {
				n := redistest.NewScriptedNode(t)
				n.Handle("MULTI", redistest.OK)
				n.Handle(command, redistest.Raw(tc.reply))
				err := plaintextServers().WithConn(t.Context(), n.Addr(), config.Login{}, testTimeout, func(c *Conn) error {
					if command == "EXEC" {
						_, err := c.Transact([]string{"PING"})
						return err
					}
					_, err := c.Do(command)
					return err
				})
				if err == nil || !strings.Contains(err.Error(), tc.wantErr) {
					t.Errorf("%s: error = %v, want it to quote the reply", command, err)
				}
			}
		})
	}
}

// A TLS handshake also announces lengths, which must be bounded too.
func TestOversizedTLSHandshakeIsRejected(t *testing.T) {
	ca, err := pki.New(t.TempDir(), "ca")
	if err != nil {
		t.Fatal(err)
	}
	const record, hello = "\x16\x03\x03\x00\x04", "\x02\xff\xff\xff" // a 4-byte record that announces a 16 MB message
	client, server := net.Pipe()
	defer server.Close()
	go func() {
		server.Read(make([]byte, 4096))
		io.WriteString(server, record+hello)
		io.Copy(io.Discard, server)
	}()
	clientTLS, err := ca.ClientTLS()
	if err != nil {
		t.Fatal(err)
	}
	s := Servers{TLS: clientTLS, Key: "redis.tls", Dial: func(context.Context, string, string) (net.Conn, error) { return client, nil }}
	_, err = s.Connect(t.Context(), "127.0.0.1:1", config.Login{}, testTimeout)
	if !IsTLSFailure(err) || !strings.Contains(err.Error(), "16777215") {
		t.Error(err)
	}
}

// replayConn is a net.Conn that reads from a fixed buffer.
type replayConn struct {
	net.Conn
	data      []byte
	chunkSize int // maximum bytes per Read
}

func (c *replayConn) Read(b []byte) (int, error) {
	if len(c.data) == 0 {
		return 0, io.EOF
	}
	n := copy(b[:min(len(b), c.chunkSize)], c.data)
	c.data = c.data[n:]
	return n, nil
}

// FuzzReplies feeds arbitrary data to Next and the Reply accessors. They must not panic or allocate
// much more than maxReplySize, and the result must not depend on how the data is split.
func FuzzReplies(f *testing.F) {
	for _, tc := range malformedReplies {
		f.Add([]byte(tc.reply[:min(len(tc.reply), 100)]), 7)
	}
	f.Add([]byte("$3\r\nabc\r\n*2\r\n$1\r\na\r\n:1\r\n*1\r\n*2\r\n+a\r\n-ERR b\r\n*-1\r\n$-1\r\n"), 1)
	f.Add([]byte("*4\r\n+role\r\n+master\r\n+modules\r\n*0\r\n+OK\r\n"), 3)
	f.Fuzz(func(t *testing.T, reply []byte, chunkSize int) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		whole, _ := plaintextServers().NewConn(t.Context(), &replayConn{data: reply, chunkSize: len(reply)}, "")
		split, _ := plaintextServers().NewConn(t.Context(), &replayConn{data: reply, chunkSize: max(chunkSize, 1)}, "")
		for {
			wholeReply, err := whole.Next()
			splitReply, err2 := split.Next()
			if string(wholeReply) != string(splitReply) || (err == nil) != (err2 == nil) {
				t.Fatalf("got %q, %v from a single read, but %q, %v from split reads", wholeReply, err, splitReply, err2)
			}
			if err != nil {
				break
			}
			_, _ = wholeReply.Text()
			_, _ = wholeReply.Fields()
			_, _ = wholeReply.Table()
			_ = wholeReply.Info(map[string]string{})
			_ = wholeReply.Role()
		}
		runtime.ReadMemStats(&after)
		if got := after.TotalAlloc - before.TotalAlloc; got > uint64(16*maxReplySize+200*len(reply)) {
			t.Errorf("allocated %d bytes for %d bytes of input", got, len(reply))
		}
	})
}

// The size limit alone is not enough, because parsed entries take up to fifty times their wire
// size.
func TestReplyEntryCountIsBounded(t *testing.T) {
	var info strings.Builder
	for i := range maxEntries + 1 {
		fmt.Fprintf(&info, "%d:\r\n", i)
	}
	oversizedArray := func(entry string) Reply {
		return Reply(fmt.Sprintf("*%d\r\n", maxEntries+1) + strings.Repeat(entry, maxEntries+1))
	}
	_, listErr := oversizedArray(":1\r\n").List()
	_, tableErr := oversizedArray("*0\r\n").Table()
	infoErr := Reply(fmt.Sprintf("$%d\r\n%s\r\n", info.Len(), info.String())).Info(map[string]string{})
	if listErr == nil || tableErr == nil || infoErr == nil {
		t.Errorf("List, Table, Info errors = %v, %v, %v; want all non-nil", listErr, tableErr, infoErr)
	}
}
