package redismodel

import (
	"errors"

	"holdfast/internal/sim/simnet"
	"holdfast/resp"
)

// Conn is a client connection.
type Conn struct {
	Socket *simnet.Socket
	ID     int64
	DB     int
	User   string
	Proto  int
	Name   string

	node          *Node
	authenticated bool
	writeOffset   int64 // what WAIT waits for
	tx            *transaction
	watched       []dbKey
	watchFailed   bool
	subscriptions [len(subscriptionKinds)][]string
	block         *block
	postponed     []string // the command that a pause had blocked; it precedes the input

	replyOff, skipReply, skipNextReply bool // CLIENT REPLY

	in           []byte
	scanner      resp.Request
	scanned      int // bytes of in that scanner has seen
	out          []byte
	ownPushes    string // messages that the running command has published to this connection
	unflushed    bool   // it is in process.unflushed
	inScript     bool   // its slow script is running
	closing      bool   // close after the output is written
	killedItself bool   // by QUIT or CLIENT KILL; it still gets the reply
	closed       bool
}

// onConnect is called by the kernel, also while the process is frozen.
func (n *Node) onConnect(s *simnet.Socket) {
	n.unaccepted = append(n.unaccepted, s)
	n.onSocketEvent(func() {
		n.unaccepted = without(n.unaccepted, s)
		n.accept(s)
	})
}

// onSocketEvent calls f as soon as the process serves clients.
func (n *Node) onSocketEvent(f func()) {
	if n.servesClients() {
		n.event(f)
	} else if !n.killed {
		n.deferred = append(n.deferred, func() { n.onSocketEvent(f) })
	}
}

func (n *Node) accept(s *simnet.Socket) {
	if len(n.conns) >= n.setting("maxclients") {
		s.Write([]byte("-ERR max number of clients reached\r\n"))
		s.Close()
		return
	}
	n.lastID++
	c := &Conn{Socket: s, ID: n.lastID, Proto: 2, node: n}
	c.logOut()
	n.conns = append(n.conns, c)
	serve := c.serve
	s.OnReady = func() { n.onSocketEvent(serve) }
	c.serve()
}

// Kill closes the connection and drops its unsent replies.
func (c *Conn) Kill() {
	if c.closed {
		return
	}
	c.closed = true
	c.unblock()
	c.unwatch()
	c.unsubscribeAll()
	c.node.conns = without(c.node.conns, c)
	c.Socket.Close()
}

// serve handles an event of the socket.
func (c *Conn) serve() {
	if c.closed || c.inScript {
		return
	}
	had, ended := len(c.in), false
	c.in, ended = c.Socket.ReadAll(c.in)
	switch {
	case ended && len(c.in) == had:
		c.Kill()
		return
	case ended: // Redis replies to the last data before it reads the EOF
		c.node.net.After(0, c.Socket.OnReady)
	}
	c.write("") // there may be room for pending output
	c.processInput()
}

// processInput runs the complete commands in the input buffer, until one has to wait.
func (c *Conn) processInput() {
	if args := c.postponed; args != nil && !c.closed {
		c.postponed = nil
		c.process(args)
	}
	var buffer [8][]byte
	start := 0
	for start+c.scanned < len(c.in) && c.block == nil && !c.inScript && !c.closing && !c.closed && c.node.servesClients() {
		c.scanner.Unauthenticated(c.needsLogin())
		size, done, err := c.scanner.Scan(c.in[start+c.scanned:])
		if invalid, ok := errors.AsType[*resp.ProtocolError](err); ok {
			c.reply(invalid.Text())
			c.closing = true
			break
		}
		if c.scanned += size; !done {
			break
		}
		words := resp.Args(buffer[:0], c.in[start:start+c.scanned])
		start, c.scanned = start+c.scanned, 0
		if len(words) > 0 {
			args := make([]string, len(words))
			for i, word := range words {
				args[i] = string(word)
			}
			c.process(args)
		}
	}
	if start > 0 {
		c.in = c.in[:copy(c.in, c.in[start:])]
	}
	if len(c.in) > c.scanned && !c.node.servesClients() {
		c.node.runnable = append(c.node.runnable, c)
	}
}

// reply ends the current command.
func (c *Conn) reply(text string) {
	if !c.replyOff && !c.skipReply {
		c.write(text)
	}
	c.skipReply, c.skipNextReply = c.skipNextReply, false
}

// write buffers output until the end of the event.
func (c *Conn) write(text string) {
	if c.closing && text != "" {
		if len(c.out) == 0 { // see flush; the attempt to write closes it
			c.node.after(0, c.Kill)
		}
		return
	}
	c.out = append(c.out, text...)
	if !c.unflushed {
		c.unflushed = true
		c.node.unflushed = append(c.node.unflushed, c)
	}
}

// flush writes the output. As in Redis, a connection is closed only after a write, so QUIT does not
// close it under CLIENT REPLY OFF.
func (c *Conn) flush() {
	if c.unflushed = false; c.closed || c.inScript || len(c.out) == 0 {
		return
	}
	// After an error, the socket also reports the end of its input, and serve closes it.
	if size, _ := c.Socket.Write(c.out); size < len(c.out) {
		c.out = c.out[size:]
		return
	}
	if c.out = c.out[:0]; c.closing {
		c.Kill()
	}
}
