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

// conn is one connection of a client, and what it has become: what the client
// knows of it, not what the proxy says.
type conn struct {
	*client
	nc *respclient.Conn
	in []byte // received, not yet read

	proto       int
	db          int
	user        int // 0: the default user
	name        string
	subscribed  bool
	writeClosed bool // has said that nothing more will come
	monitoring  bool // receives what everybody says

	messages       []string        // that came, as they are
	invalidated    map[string]bool // keys that were invalidated
	invalidatedAll bool
	history        []string // the last commands and answers
}

// errProxyClosed: the proxy has ended the connection; errMismatch: something did not fit,
// and has been told.
var (
	errProxyClosed = errors.New("the connection was ended")
	errMismatch    = errors.New("a reply that does not fit")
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

// close ends the connection; rudely, with a reset.
func (k *conn) close(reset bool) {
	if reset {
		k.nc.Reset()
	}
	k.nc.Close()
	k.run.connsClosed.Add(1)
}

// closeWrite says that nothing more will come. Then what must wait for a master is dropped.
func (k *conn) closeWrite() error {
	k.writeClosed = true
	return k.nc.CloseWrite()
}

// historyLines is how many lines a client can tell when something did not fit.
const historyLines = 60

func (k *conn) addHistory(format string, args ...any) {
	if len(k.history) >= 2*historyLines {
		k.history = append(k.history[:0], k.history[historyLines:]...)
	}
	k.history = append(k.history, fmt.Sprintf(format, args...))
}

// reportMismatch tells what did not fit.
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
		return "", k.reportMismatch("no RESP: %v: %q", err, truncate(string(k.in)))
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "", k.reportMismatch("no answer within %v (received %q)", k.run.ReplyTimeout, truncate(string(k.in)))
	case len(k.in) > 0 && err == io.EOF:
		k.addHistory("ended in the middle of %q", truncate(string(k.in)))
	}
	return "", errProxyClosed
}

// Read reads at the client's pace.
func (k *conn) Read(p []byte) (int, error) {
	time.Sleep(k.readDelay)
	_ = k.nc.SetReadDeadline(time.Now().Add(k.run.ReplyTimeout))
	return k.nc.Read(p)
}

// marks: whatever is a client's carries its own.
const markerPrefix = "own-"

func clientMarker(id int) string { return markerPrefix + strconv.Itoa(id) + "-" }

// checkMarkers reports whether a frame carries another client's mark.
func (k *conn) checkMarkers(f string) error {
	if k.monitoring || strings.Count(f, markerPrefix) == strings.Count(f, k.marker) {
		return nil
	}
	return k.reportMismatch("FOREIGN: received %q", truncate(f))
}

// readReply returns the next reply; messages and invalidations on the way are kept.
func (k *conn) readReply() (string, error) {
	for {
		f, err := k.readFrame()
		if err != nil || !k.consumePush(f) {
			return f, err
		}
		k.addHistory("  < (unasked) %q", truncate(f))
	}
}

func (k *conn) consumePush(f string) bool {
	if f[0] != '>' && !(f[0] == '*' && k.subscribed && k.proto == 2) {
		return false
	}
	switch r := respclient.Decode(f); {
	case len(r.Elems) == 3 && r.Is("message"):
		k.messages = append(k.messages, r.Elems[1].Text+" "+r.Elems[2].Text)
		return true
	case len(r.Elems) == 2 && r.Is("invalidate"):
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

// Requests and replies as Redis writes them.

var request, bulk, integer, array = respclient.Request, respclient.Bulk, respclient.Integer, respclient.Array

func status(text string) string { return "+" + text + "\r\n" }

const okReply = "+OK\r\n"

// null is what stands for a value that is not there.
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
