package proxy

import (
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/respclient"
)

// client is a raw test connection. It sends bytes unchanged and reads complete RESP frames.
type client struct {
	t           testing.TB
	nc          *conn
	unreadInput []byte // received, but not yet returned by read
}

// dial connects to the proxy.
func (env *testEnv) dial() *client {
	env.t.Helper()
	c := dialTo(env.t, env.addr)
	env.clients = append(env.clients, c)
	return c
}

// dialTo connects to addr, which may be a proxy or a node.
func dialTo(t testing.TB, addr string) *client {
	t.Helper()
	return &client{t: t, nc: connectClient(t, addr)}
}

// dialPlaintext connects to addr without TLS.
func dialPlaintext(t testing.TB, addr string) *client {
	t.Helper()
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	return &client{t: t, nc: &conn{nc, nc.(*net.TCPConn)}}
}

// send writes raw unchanged.
func (c *client) send(raw string) {
	c.t.Helper()
	for len(raw) > 0 { // Each chunk has its own deadline, so any size can be sent.
		c.nc.SetWriteDeadline(time.Now().Add(testTimeout))
		n, err := io.WriteString(c.nc, raw[:min(len(raw), 8<<20)])
		if err != nil {
			c.t.Fatalf("send: %v", err)
		}
		raw = raw[n:]
	}
}

// sendCommand sends one command without reading its reply.
func (c *client) sendCommand(args ...string) {
	c.t.Helper()
	c.send(respclient.Request(args...))
}

// do sends one command and returns the next frame.
func (c *client) do(args ...string) string {
	c.t.Helper()
	c.sendCommand(args...)
	return c.read()
}

// doExpect sends one command and fails the test unless it gets the given reply.
func (c *client) doExpect(reply string, args ...string) {
	c.t.Helper()
	if got := c.do(args...); got != reply {
		c.t.Fatalf("%s: reply = %q, want %q", strings.Join(args, " "), truncateForLog(got), truncateForLog(reply))
	}
}

// expect fails the test unless the next frames are the given ones.
func (c *client) expect(frames ...string) {
	c.t.Helper()
	for _, f := range frames {
		if got := c.read(); got != f {
			c.t.Fatalf("received %q, want %q", truncateForLog(got), truncateForLog(f))
		}
	}
}

// expectPrefix returns the next frame and fails the test unless it starts with prefix.
func (c *client) expectPrefix(prefix string) string {
	c.t.Helper()
	got := c.read()
	if !strings.HasPrefix(got, prefix) {
		c.t.Fatalf("received %q, want prefix %q", truncateForLog(got), prefix)
	}
	return got
}

func truncateForLog(s string) string {
	if len(s) > 300 {
		return s[:300] + "..."
	}
	return s
}

// read returns the next complete frame.
func (c *client) read() string {
	c.t.Helper()
	frame, err := c.tryRead()
	if err != nil {
		c.t.Fatalf("no reply: %v (received %q)", err, truncateForLog(string(c.unreadInput)))
	}
	return frame
}

func (c *client) tryRead() (string, error) { return respclient.ReadFrame(c, &c.unreadInput) }

func (c *client) fillBuffer() error { return respclient.Fill(c, &c.unreadInput) }

// Read gives each read its own deadline, so that a large reply may take longer.
func (c *client) Read(p []byte) (int, error) {
	c.nc.SetReadDeadline(time.Now().Add(testTimeout))
	return c.nc.Read(p)
}

// expectClosed fails the test unless the peer closes the connection without sending more data.
func (c *client) expectClosed() {
	c.t.Helper()
	err := c.fillBuffer()
	for err == nil {
		err = c.fillBuffer()
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Fatal("the connection is still open, want it closed")
	}
	if len(c.unreadInput) > 0 {
		c.t.Fatalf("received %q before the connection closed, want nothing", truncateForLog(string(c.unreadInput)))
	}
}

// closeWrite half-closes the connection.
func (c *client) closeWrite() {
	c.t.Helper()
	if err := c.nc.CloseWrite(); err != nil {
		c.t.Fatal(err)
	}
}

// reset closes the connection with a TCP reset, like a host that has lost its state.
func (c *client) reset() {
	c.nc.SetLinger(0)
	c.nc.Close()
}

func (c *client) close() { c.nc.Close() }

// encodeCommand encodes space-separated words as a RESP request.
func encodeCommand(words string) string { return respclient.Request(strings.Fields(words)...) }

// encodePipeline encodes each command with encodeCommand and concatenates the results.
func encodePipeline(commands ...string) (out string) {
	for _, words := range commands {
		out += encodeCommand(words)
	}
	return out
}

// These functions encode RESP frames as Redis does.

var integer, bulk, array, push = respclient.Integer, respclient.Bulk, respclient.Array, respclient.Push

const (
	ok     = "+OK\r\n"
	pong   = "+PONG\r\n"
	queued = "+QUEUED\r\n"
)

// doExpectPrefix sends one command and fails the test unless its reply starts with prefix.
func (c *client) doExpectPrefix(prefix string, args ...string) {
	c.t.Helper()
	c.sendCommand(args...)
	c.expectPrefix(prefix)
}

// closeWriteIfOpen is like closeWrite, for a connection that the peer may have closed.
func (c *client) closeWriteIfOpen() { _ = c.nc.CloseWrite() }
