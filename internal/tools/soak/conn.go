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

	"holdfast/internal/testkit/respclient"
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
func (c *conn) close(reset bool) {
	if reset {
		c.nc.Reset()
	}
	c.nc.Close()
	c.run.connsClosed.Add(1)
}

// closeWrite half-closes the connection. The proxy then drops commands that it would have to hold.
func (c *conn) closeWrite() error {
	c.writeClosed = true
	return c.nc.CloseWrite()
}

// historyLines is how many lines of history are printed with a mismatch.
const historyLines = 60

func (c *conn) addHistory(format string, args ...any) {
	if len(c.history) >= 2*historyLines {
		c.history = append(c.history[:0], c.history[historyLines:]...)
	}
	c.history = append(c.history, fmt.Sprintf(format, args...))
}

// reportMismatch records a mismatch with the connection's recent history and returns errMismatch.
func (c *conn) reportMismatch(format string, args ...any) error {
	recent := c.history[max(0, len(c.history)-historyLines):]
	c.run.recordMismatch(fmt.Sprintf("client %d at %s (RESP%d, database %d, user %d, generation %d), %s: %s\n    %s",
		c.id, c.nc.LocalAddr(), c.proto, c.db, c.user, c.generation, time.Now().Format("15:04:05.000"),
		fmt.Sprintf(format, args...), strings.Join(recent, "\n    ")))
	return errMismatch
}

// readFrame returns the next frame. The error is errProxyClosed or errMismatch.
func (c *conn) readFrame() (string, error) {
	f, err := respclient.ReadFrame(c, &c.in)
	switch {
	case err == nil:
		c.run.bytes.Add(uint64(len(f)))
		return f, c.checkMarkers(f)
	case errors.Is(err, respclient.ErrMalformed):
		return "", c.reportMismatch("invalid RESP: %v: %q", err, truncate(string(c.in)))
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "", c.reportMismatch("no reply within %v (received %q)", c.run.ReplyTimeout, truncate(string(c.in)))
	case len(c.in) > 0 && err == io.EOF:
		c.addHistory("connection closed in the middle of %q", truncate(string(c.in)))
	}
	return "", errProxyClosed
}

// Read sleeps for readDelay and then reads from the connection.
func (c *conn) Read(p []byte) (int, error) {
	time.Sleep(c.readDelay)
	_ = c.nc.SetReadDeadline(time.Now().Add(c.run.ReplyTimeout))
	return c.nc.Read(p)
}

// markerPrefix starts every client's marker. All data of a client contains its marker.
const markerPrefix = "own-"

func clientMarker(id int) string { return markerPrefix + strconv.Itoa(id) + "-" }

// checkMarkers reports a mismatch if the frame contains another client's marker.
func (c *conn) checkMarkers(f string) error {
	if c.monitoring || strings.Count(f, markerPrefix) == strings.Count(f, c.marker) {
		return nil
	}
	return c.reportMismatch("FOREIGN: received another client's data: %q", truncate(f))
}

// readReply returns the next reply. It stores any messages and invalidations that precede it.
func (c *conn) readReply() (string, error) {
	for {
		f, err := c.readFrame()
		if err != nil || !c.consumePush(f) {
			return f, err
		}
		c.addHistory("  < (push) %q", truncate(f))
	}
}

func (c *conn) consumePush(f string) bool {
	if f[0] != '>' && !(f[0] == '*' && c.subscribed && c.proto == 2) {
		return false
	}
	switch r := respclient.Decode(f); {
	case len(r.Elems) == 3 && r.HasPrefix("message"):
		c.messages = append(c.messages, r.Elems[1].Text+" "+r.Elems[2].Text)
		return true
	case len(r.Elems) == 2 && r.HasPrefix("invalidate"):
		c.invalidatedAll = c.invalidatedAll || r.Elems[1].Kind == '_'
		for _, key := range r.Elems[1].Elems {
			c.invalidated[key.Text] = true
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

func simpleString(text string) string { return "+" + text + "\r\n" }

const okReply = "+OK\r\n"

// null returns the null reply in the connection's protocol version.
func (c *conn) null() string {
	if c.proto == 3 {
		return "_\r\n"
	}
	return "$-1\r\n"
}

func (c *conn) nullArray() string {
	if c.proto == 3 {
		return "_\r\n"
	}
	return "*-1\r\n"
}
