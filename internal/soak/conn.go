package soak

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/respclient"
)

// conn is one connection of a client. Its session state is what the client expects, not what the
// proxy reports.
type conn struct {
	*client
	nc *respclient.Conn
	in []byte // received but not yet parsed

	proto       int
	db          int
	user        int // 0 means the default user
	name        string
	subscribed  bool
	writeClosed bool // the client has half-closed the connection
	monitoring  bool // in MONITOR mode, so it also receives other clients' commands

	messages       []string        // Pub/Sub messages in the order received
	invalidated    map[string]bool // keys named in invalidation messages
	invalidatedAll bool
	history        []string // recent commands and replies
}

// errProxyClosed means that the proxy closed the connection. errMismatch means that a mismatch was
// found and has already been reported.
var (
	errProxyClosed = errors.New("closed by the proxy")
	errMismatch    = errors.New("unexpected reply")
)

func (c *client) dial() (*conn, error) {
	addr, useTLS := c.run.addr, c.run.proxy != nil && c.id%4 == 3
	if useTLS {
		addr = c.run.proxy.tlsAddr
	}
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	c.run.connsOpened.Add(1)
	if useTLS {
		nc = tls.Client(nc, c.run.proxy.tlsConfig)
	}
	return &conn{client: c, nc: respclient.New(nc, 0), proto: 2, invalidated: map[string]bool{}}, nil
}

// close closes the connection, with a TCP reset if reset is true.
func (k *conn) close(reset bool) {
	if reset {
		k.nc.Reset()
	}
	k.nc.Close()
	k.run.connsClosed.Add(1)
}

// closeWrite half-closes the connection. The proxy then drops commands that it would have to hold.
func (k *conn) closeWrite() error {
	k.writeClosed = true
	return k.nc.CloseWrite()
}

// historyLines is how many lines of history are printed with a mismatch.
const historyLines = 60

func (k *conn) addHistory(format string, args ...any) {
	if len(k.history) >= 2*historyLines {
		k.history = append(k.history[:0], k.history[historyLines:]...)
	}
	k.history = append(k.history, fmt.Sprintf(format, args...))
}

// reportMismatch records a mismatch with the connection's recent history and returns errMismatch.
func (k *conn) reportMismatch(format string, args ...any) error {
	recent := k.history[max(0, len(k.history)-historyLines):]
	k.run.recordMismatch(fmt.Sprintf("client %d at %s (RESP%d, database %d, user %d, generation %d), %s: %s\n    %s",
		k.id, k.nc.LocalAddr(), k.proto, k.db, k.user, k.generation, time.Now().Format("15:04:05.000"),
		fmt.Sprintf(format, args...), strings.Join(recent, "\n    ")))
	return errMismatch
}

// readFrame returns the next frame. The error is errProxyClosed or errMismatch.
func (k *conn) readFrame() (string, error) {
	f, err := respclient.ReadFrame(k, &k.in)
	switch {
	case err == nil:
		k.run.bytes.Add(uint64(len(f)))
		return f, k.checkMarkers(f)
	case errors.Is(err, respclient.ErrMalformed):
		return "", k.reportMismatch("invalid RESP: %v: %q", err, truncate(string(k.in)))
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "", k.reportMismatch("no reply within %v (received %q)", k.run.ReplyTimeout, truncate(string(k.in)))
	case len(k.in) > 0 && err == io.EOF:
		k.addHistory("connection closed in the middle of %q", truncate(string(k.in)))
	}
	return "", errProxyClosed
}

// Read sleeps for readDelay and then reads from the connection.
func (k *conn) Read(p []byte) (int, error) {
	time.Sleep(k.readDelay)
	_ = k.nc.SetReadDeadline(time.Now().Add(k.run.ReplyTimeout))
	return k.nc.Read(p)
}

// markerPrefix starts every client's marker. All data of a client contains its marker.
const markerPrefix = "own-"

func clientMarker(id int) string { return markerPrefix + strconv.Itoa(id) + "-" }

// checkMarkers reports a mismatch if the frame contains another client's marker.
func (k *conn) checkMarkers(f string) error {
	if k.monitoring || strings.Count(f, markerPrefix) == strings.Count(f, k.marker) {
		return nil
	}
	return k.reportMismatch("FOREIGN: received %q", truncate(f))
}

// readReply returns the next reply. It stores any messages and invalidations that precede it.
func (k *conn) readReply() (string, error) {
	for {
		f, err := k.readFrame()
		if err != nil || !k.consumePush(f) {
			return f, err
		}
		k.addHistory("  < (push) %q", truncate(f))
	}
}

func (k *conn) consumePush(f string) bool {
	if f[0] != '>' && !(f[0] == '*' && k.subscribed && k.proto == 2) {
		return false
	}
	switch r := respclient.Decode(f); {
	case len(r.Elems) == 3 && r.HasPrefix("message"):
		k.messages = append(k.messages, r.Elems[1].Text+" "+r.Elems[2].Text)
		return true
	case len(r.Elems) == 2 && r.HasPrefix("invalidate"):
		k.invalidatedAll = k.invalidatedAll || r.Elems[1].Kind == '_'
		for _, key := range r.Elems[1].Elems {
			k.invalidated[key.Text] = true
		}
		return true
	}
	return false
}

func truncate(s string) string {
	if len(s) > 160 {
		return s[:120] + "..." + s[len(s)-20:] + fmt.Sprintf(" (%d bytes)", len(s))
	}
	return s
}

// RESP encoders.

var request, bulk, integer, array = respclient.Request, respclient.Bulk, respclient.Integer, respclient.Array

func status(text string) string { return "+" + text + "\r\n" }

const okReply = "+OK\r\n"

// null returns the null reply in the connection's protocol version.
func (k *conn) null() string {
	if k.proto == 3 {
		return "_\r\n"
	}
	return "$-1\r\n"
}

func (k *conn) nullArray() string {
	if k.proto == 3 {
		return "_\r\n"
	}
	return "*-1\r\n"
}
