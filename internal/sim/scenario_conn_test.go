//go:build sim

package sim

import (
	"fmt"
	"strings"
	"time"

	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

const (
	replyOK     = "+OK\r\n"
	replyPong   = "+PONG\r\n"
	replyQueued = "+QUEUED\r\n"
	replyNull   = "$-1\r\n"
)

var intReply, bulkReply, arrayReply = respclient.Integer, respclient.Bulk, respclient.Array

// scriptedConn is a client connection of a scenario. It reads everything as soon as it arrives.
type scriptedConn struct {
	s       *scenario
	name    string
	socket  *simnet.Socket
	out, in []byte
	framer  respclient.Framer
	frames  []string // received, and not yet returned by read
	ended   bool
}

// dial connects to holdfast's first listener.
func (s *scenario) dial() *scriptedConn { return s.dialListener(0) }

func (s *scenario) dialListener(i int) *scriptedConn {
	return s.dialAddress(s.process().cfg.Listeners[i].Address)
}

// dialMany returns clients that have had a reply.
func (s *scenario) dialMany(count int) (conns []*scriptedConn) {
	for range count {
		c := s.dial()
		c.doExpect("PING", replyPong)
		conns = append(conns, c)
	}
	return conns
}

func (s *scenario) dialAddress(address string) *scriptedConn {
	s.t.Helper()
	s.numConns++
	c := &scriptedConn{s: s, name: fmt.Sprint("conn", s.numConns)}
	var err error
	s.apps.Connect(address, func(socket *simnet.Socket, e error) {
		if c.socket, err = socket, e; e == nil {
			socket.OnReady = c.onReady
			s.clients[socket.LocalAddr().String()] = &client{w: s.world, name: c.name, socket: socket, closed: true} // the test decides whether holdfast may close it
		}
	})
	s.await("a connection", func() bool { return c.socket != nil || err != nil })
	s.require(err == nil, "cannot connect to %s: %v", address, err)
	return c
}

func (c *scriptedConn) onReady() {
	if len(c.out) > 0 {
		n, _ := c.socket.Write(c.out) // an error also ends the input
		c.out = c.out[n:]
	}
	c.in, c.ended = c.socket.ReadAll(c.in)
	for {
		frame, ok, err := c.framer.Cut(&c.in)
		if err != nil {
			c.s.violate("reply", "%s: %v", c.name, err)
		}
		if !ok {
			return
		}
		c.s.net.Logf(c.name, "< %s", shorten(frame, 150))
		c.frames = append(c.frames, frame)
	}
}

// encodeCommands encodes commands whose words are separated by spaces.
func encodeCommands(commands ...string) string {
	var b strings.Builder
	for _, words := range commands {
		b.WriteString(respclient.Request(strings.Fields(words)...))
	}
	return b.String()
}

// decodeCommands returns the words of each complete command in stream.
func decodeCommands(stream []byte) (commands [][]string) {
	var framer respclient.Framer
	for {
		frame, ok, _ := framer.Cut(&stream)
		if !ok {
			return commands
		}
		var words []string
		for _, e := range respclient.Decode(frame).Elems {
			words = append(words, e.Text)
		}
		commands = append(commands, words)
	}
}

func (c *scriptedConn) sendRaw(raw string) {
	c.s.net.Logf(c.name, "> %s", shorten(raw, 150))
	c.out = append(c.out, raw...)
	c.onReady()
}

// send sends the commands as one pipeline.
func (c *scriptedConn) send(commands ...string) { c.sendRaw(encodeCommands(commands...)) }

// tryRead waits for the next frame. It returns "" if the connection ends first.
func (c *scriptedConn) tryRead() (frame string) {
	c.s.t.Helper()
	c.s.await("a reply to "+c.name, func() bool { return len(c.frames) > 0 || c.ended })
	if len(c.frames) > 0 {
		frame, c.frames = c.frames[0], c.frames[1:]
	}
	return frame
}

func (c *scriptedConn) read() string {
	c.s.t.Helper()
	frame := c.tryRead()
	c.s.require(frame != "", "%s is closed, want a reply", c.name)
	return frame
}

func (c *scriptedConn) do(command string) string {
	c.s.t.Helper()
	c.send(command)
	return c.read()
}

// expect checks that the next frames begin with these prefixes. A complete frame matches only itself.
func (c *scriptedConn) expect(prefixes ...string) {
	c.s.t.Helper()
	for _, prefix := range prefixes {
		frame := c.read()
		c.s.require(strings.HasPrefix(frame, prefix), "%s received %q, want %q", c.name, shorten(frame, 300), shorten(prefix, 300))
	}
}

func (c *scriptedConn) doExpect(command, prefix string) {
	c.s.t.Helper()
	c.send(command)
	c.expect(prefix)
}

// expectNoReply runs the simulation for d, and checks that nothing arrives.
func (c *scriptedConn) expectNoReply(d time.Duration) {
	c.s.t.Helper()
	c.s.net.Sleep(d)
	c.s.require(len(c.frames)+len(c.in) == 0 && !c.ended, "%s received %q (closed: %t), want nothing yet", c.name, c.frames, c.ended)
}

// expectClosed checks that the connection ends without further data.
func (c *scriptedConn) expectClosed() {
	c.s.t.Helper()
	frame := c.tryRead() + string(c.in)
	c.s.require(frame == "", "%s received %q, want the end of the connection", c.name, shorten(frame, 300))
}
