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

	proto      int
	db         int
	user       int // 0: the default user
	name       string
	subscribed bool
	silent     bool // has said that nothing more will come
	monitors   bool // receives what everybody says

	messages []string        // that came, as they are
	dropped  map[string]bool // keys that were invalidated
	dropAll  bool
	history  []string // the last commands and answers
}

// errEnded: the proxy has ended the connection; errWrong: something did not fit,
// and has been told.
var (
	errEnded = errors.New("the connection was ended")
	errWrong = errors.New("a reply that does not fit")
)

func (c *client) dial() (*conn, error) {
	addr, safely := c.run.addr, c.run.front != nil && c.id%4 == 3
	if safely {
		addr = c.run.front.safe
	}
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	c.run.came.Add(1)
	if safely {
		nc = tls.Client(nc, c.run.front.trust)
	}
	return &conn{client: c, nc: respclient.New(nc, 0), proto: 2, dropped: map[string]bool{}}, nil
}

// leave ends the connection; rudely, with a reset.
func (k *conn) leave(rudely bool) {
	if rudely {
		k.nc.Reset()
	}
	k.nc.Close()
	k.run.gone.Add(1)
}

// closeWrite says that nothing more will come. Then what must wait for a master is dropped.
func (k *conn) closeWrite() error {
	k.silent = true
	return k.nc.CloseWrite()
}

// historyKept is how many lines a client can tell when something did not fit.
const historyKept = 60

func (k *conn) note(format string, args ...any) {
	if len(k.history) >= 2*historyKept {
		k.history = append(k.history[:0], k.history[historyKept:]...)
	}
	k.history = append(k.history, fmt.Sprintf(format, args...))
}

// wrong tells what did not fit.
func (k *conn) wrong(format string, args ...any) error {
	said := k.history[max(0, len(k.history)-historyKept):]
	k.run.mismatch(fmt.Sprintf("client %d at %s (RESP%d, database %d, user %d, generation %d), %s: %s\n    %s",
		k.id, k.nc.LocalAddr(), k.proto, k.db, k.user, k.generation, time.Now().Format("15:04:05.000"),
		fmt.Sprintf(format, args...), strings.Join(said, "\n    ")))
	return errWrong
}

// frame returns the next frame. The error is errEnded or errWrong.
func (k *conn) frame() (string, error) {
	f, err := respclient.ReadFrame(k, &k.in)
	switch {
	case err == nil:
		k.run.bytes.Add(uint64(len(f)))
		return f, k.foreign(f)
	case errors.Is(err, respclient.ErrMalformed):
		return "", k.wrong("no RESP: %v: %q", err, cropped(string(k.in)))
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "", k.wrong("no answer within %v (received %q)", k.run.Patience, cropped(string(k.in)))
	case len(k.in) > 0 && err == io.EOF:
		k.note("ended in the middle of %q", cropped(string(k.in)))
	}
	return "", errEnded
}

// Read reads at the client's pace.
func (k *conn) Read(p []byte) (int, error) {
	time.Sleep(k.slow)
	_ = k.nc.SetReadDeadline(time.Now().Add(k.run.Patience))
	return k.nc.Read(p)
}

// marks: whatever is a client's carries its own.
const anyMark = "own-"

func markOf(id int) string { return anyMark + strconv.Itoa(id) + "-" }

// foreign reports whether a frame carries another client's mark.
func (k *conn) foreign(f string) error {
	if k.monitors || strings.Count(f, anyMark) == strings.Count(f, k.mark) {
		return nil
	}
	return k.wrong("FOREIGN: received %q", cropped(f))
}

// next returns the next reply; messages and invalidations on the way are kept.
func (k *conn) next() (string, error) {
	for {
		f, err := k.frame()
		if err != nil || !k.unasked(f) {
			return f, err
		}
		k.note("  < (unasked) %q", cropped(f))
	}
}

func (k *conn) unasked(f string) bool {
	if f[0] != '>' && !(f[0] == '*' && k.subscribed && k.proto == 2) {
		return false
	}
	switch r := respclient.Decode(f); {
	case len(r.Elems) == 3 && r.Is("message"):
		k.messages = append(k.messages, r.Elems[1].Text+" "+r.Elems[2].Text)
		return true
	case len(r.Elems) == 2 && r.Is("invalidate"):
		k.dropAll = k.dropAll || r.Elems[1].Kind == '_'
		for _, key := range r.Elems[1].Elems {
			k.dropped[key.Text] = true
		}
		return true
	}
	return false
}

func cropped(s string) string {
	if len(s) > 160 {
		return s[:120] + "..." + s[len(s)-20:] + fmt.Sprintf(" (%d bytes)", len(s))
	}
	return s
}

// Requests and replies as Redis writes them.

var request, bulk, integer, array = respclient.Request, respclient.Bulk, respclient.Integer, respclient.Array

func status(text string) string { return "+" + text + "\r\n" }

const ok = "+OK\r\n"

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
