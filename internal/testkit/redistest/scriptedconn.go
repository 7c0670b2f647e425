package redistest

import (
	"errors"
	"net"
	"sync"

	"github.com/tidwall/redcon"
)

// Conn is a client connection of a ScriptedServer, as passed to handlers. Writes are buffered until
// the handler returns or calls Flush.
type Conn struct {
	*redcon.Writer
	server *ScriptedServer
	id     int
	socket net.Conn
	stream net.Conn // socket, or TLS on top of it
	proto  int      // 2 or 3

	writeMu   sync.Mutex // serializes writes by handlers and by Publish
	closeOnce sync.Once
	done      chan struct{}

	// Guarded by the server's mu.
	authenticated bool
	channels      map[string]bool
	patterns      map[string]bool
}

func newConn(s *ScriptedServer, id int, nc net.Conn) *Conn {
	c := &Conn{server: s, id: id, socket: nc, stream: WrapServerTLS(nc), proto: 2, done: make(chan struct{}),
		channels: make(map[string]bool), patterns: make(map[string]bool)}
	c.Writer = redcon.NewWriter(lockedWriter{c})
	return c
}

// lockedWriter writes to the connection under writeMu, so that writes do not interleave.
type lockedWriter struct{ c *Conn }

func (w lockedWriter) Write(p []byte) (int, error) {
	w.c.writeMu.Lock()
	defer w.c.writeMu.Unlock()
	return w.c.stream.Write(p)
}

// hookReader reads from the connection and passes the data to the server's OnRead hook.
type hookReader struct{ c *Conn }

func (r hookReader) Read(p []byte) (int, error) {
	n, err := r.c.stream.Read(p)
	if hook := r.c.server.readHook(); hook != nil && n > 0 {
		hook(r.c, p[:n])
		err = errors.Join(err, r.c.Flush())
	}
	return n, err
}

// serve reads and answers commands until either side closes the connection.
func (c *Conn) serve() {
	defer c.unregister()
	for commands := redcon.NewReader(hookReader{c}); ; {
		cmd, err := commands.ReadCommand()
		if err != nil {
			return
		}
		args := make([]string, len(cmd.Args))
		for i, a := range cmd.Args {
			args[i] = string(a)
		}
		c.server.dispatch(c, args)(c, args)
		if c.Flush() != nil {
			return
		}
	}
}

func (c *Conn) unregister() {
	c.Close()
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	delete(c.server.conns, c)
	c.server.notifyChanged()
}

// ID returns the connection's number, as in Command. The first connection is 1.
func (c *Conn) ID() int { return c.id }

// Proto returns the protocol version selected by HELLO: 2 or 3.
func (c *Conn) Proto() int { return c.proto }

// Done returns a channel that is closed when the server closes the connection.
func (c *Conn) Done() <-chan struct{} { return c.done }

// Close closes the connection and discards unflushed writes.
func (c *Conn) Close() {
	c.closeOnce.Do(func() {
		close(c.done)
		c.socket.Close()
	})
}

// Reset closes the connection with a TCP reset, like a host that has lost its TCP state.
func (c *Conn) Reset() {
	if tcp, ok := c.socket.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // on failure this is a normal close
	}
	c.Close()
}

// WriteStrings writes an array of bulk strings.
func (c *Conn) WriteStrings(list ...string) {
	c.WriteArray(len(list))
	for _, s := range list {
		c.WriteBulkString(s)
	}
}

// WriteMap writes the header for n pairs: a map in RESP3, a flat array in RESP2.
func (c *Conn) WriteMap(n int) {
	if c.proto == 3 {
		c.WriteRaw(aggregateHeader('%', n))
		return
	}
	c.WriteArray(2 * n)
}

// WriteNull writes RESP3's null, or the null bulk string of RESP2.
func (c *Conn) WriteNull() { c.writeNull("$-1\r\n") }

// WriteNullArray writes RESP3's null, or the null array of RESP2.
func (c *Conn) WriteNullArray() { c.writeNull("*-1\r\n") }

func (c *Conn) writeNull(resp2 string) {
	if c.proto == 3 {
		resp2 = "_\r\n"
	}
	c.WriteRaw([]byte(resp2))
}

// aggregateHeader encodes the header of an aggregate with the given type byte.
func aggregateHeader(kind byte, n int) []byte {
	line := redcon.AppendArray(nil, n)
	line[0] = kind
	return line
}

// noReply ignores the command.
func noReply(*Conn, []string) {}

// Hang is a Handler that stops replying and reading until the server closes the connection.
func Hang(c *Conn, _ []string) { <-c.Done() }

// Disconnect is a Handler that closes the connection without replying.
func Disconnect(c *Conn, _ []string) { c.Close() }

// OK is a Handler that replies +OK.
func OK(c *Conn, _ []string) { c.WriteString("OK") }

// Raw returns a Handler that replies with bytes verbatim.
func Raw(bytes string) Handler {
	return func(c *Conn, _ []string) { c.WriteRaw([]byte(bytes)) }
}

// PartialReply returns a Handler that sends bytes, the start of a reply, and then hangs.
func PartialReply(bytes string) Handler {
	return func(c *Conn, args []string) {
		c.WriteRaw([]byte(bytes))
		_ = c.Flush() // the client may have disconnected
		Hang(c, args)
	}
}

// Error returns a Handler that replies with an error. text starts with the error code, without the
// "-".
func Error(text string) Handler {
	return Raw("-" + text + "\r\n")
}

// Sequence returns a Handler that uses the next of handlers for each command. The last one handles
// all remaining commands.
func Sequence(handlers ...Handler) Handler {
	var mu sync.Mutex
	next := 0
	return func(c *Conn, args []string) {
		mu.Lock()
		h := handlers[min(next, len(handlers)-1)]
		next++
		mu.Unlock()
		h(c, args)
	}
}
