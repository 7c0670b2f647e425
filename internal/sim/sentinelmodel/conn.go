package sentinelmodel

import (
	"slices"
	"time"

	"holdfast/internal/sim/simnet"
	"holdfast/resp"
)

// conn is a client's connection to a Sentinel.
type conn struct {
	sentinel     *Sentinel
	socket       *simnet.Socket
	request      resp.Request
	in           []byte
	scanned      int // bytes of in that belong to an incomplete request
	out          []byte
	patterns     []string
	delayedUntil time.Duration // when the last delayed output is due
}

func (s *Sentinel) accept(socket *simnet.Socket) {
	c := &conn{sentinel: s, socket: socket}
	socket.OnReady = c.serve
	s.conns = append(s.conns, c)
}

// CloseConns closes all client connections. Events are lost until the clients subscribe again.
func (s *Sentinel) CloseConns() {
	for _, c := range s.conns {
		c.socket.Close()
	}
	s.conns = nil
}

// serve executes the requests that have arrived, and writes pending output.
func (c *conn) serve() {
	s := c.sentinel
	if s.frozen || c.socket.Closed() {
		return
	}
	var ended bool
	c.in, ended = c.socket.ReadAll(c.in)
	start := 0
	for c.scanned < len(c.in) {
		n, done, err := c.request.Scan(c.in[c.scanned:])
		if err != nil {
			c.out, ended = appendError(c.out, "ERR "+err.Error()), true
			break
		}
		if c.scanned += n; done {
			c.handle(c.in[start:c.scanned])
			start = c.scanned
		}
	}
	c.in, c.scanned = slices.Delete(c.in, 0, start), c.scanned-start
	if c.flush(); ended {
		c.socket.Close()
		s.conns = slices.DeleteFunc(s.conns, func(other *conn) bool { return other == c })
	}
}

func (c *conn) handle(request []byte) {
	args := make([]string, 0, 4)
	for _, arg := range resp.Args(make([][]byte, 0, 4), request) {
		args = append(args, string(arg))
	}
	switch {
	case len(args) == 0:
	case len(c.patterns) > 0:
		c.send(c.execute(nil, args))
	default:
		c.out = c.execute(c.out, args)
	}
}

// send writes to a subscriber, subject to DelayEvents.
func (c *conn) send(b []byte) {
	s := c.sentinel
	if s.eventDelay == 0 && c.delayedUntil < s.net.Now() {
		c.out = append(c.out, b...)
		c.flush()
		return
	}
	c.delayedUntil = max(c.delayedUntil, s.net.Now()+s.eventDelay)
	s.net.After(c.delayedUntil-s.net.Now(), func() {
		c.out = append(c.out, b...)
		c.flush()
	})
}

func (c *conn) flush() {
	if len(c.out) > 0 {
		n, _ := c.socket.Write(c.out) // after an error, serve closes the connection
		c.out = slices.Delete(c.out, 0, n)
	}
}
