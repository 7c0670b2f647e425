package redistest

import (
	"errors"
	"net"
	"sync"

	"github.com/tidwall/redcon"
)

// Conn is one connection to a Script, as its handlers see it. What they write is
// sent when they return, or at Flush.
type Conn struct {
	*redcon.Writer
	server *ScriptedServer
	id     int
	socket net.Conn
	stream net.Conn // the same, or TLS over it
	proto  int      // 2 or 3

	writeMu   sync.Mutex // one sender at a time: the handler's Flush, or Publish
	closeOnce sync.Once
	done      chan struct{}

	// Guarded by the script's lock.
	authenticated bool
	channels      map[string]bool
	patterns      map[string]bool
}

func newConn(s *ScriptedServer, id int, nc net.Conn) *Conn {
	c := &Conn{server: s, id: id, socket: nc, stream: wrapServerTLS(nc), proto: 2, done: make(chan struct{}),
		channels: make(map[string]bool), patterns: make(map[string]bool)}
	c.Writer = redcon.NewWriter(lockedWriter{c})
	return c
}

// lockedWriter writes to the connection, whole buffers at a time.
type lockedWriter struct{ c *Conn }

func (s lockedWriter) Write(p []byte) (int, error) {
	s.c.writeMu.Lock()
	defer s.c.writeMu.Unlock()
	return s.c.stream.Write(p)
}

// hookReader reads from the connection, and has the script's Overhear know.
type hookReader struct{ c *Conn }

func (e hookReader) Read(p []byte) (int, error) {
	n, err := e.c.stream.Read(p)
	if hook := e.c.server.readHook(); hook != nil && n > 0 {
		hook(e.c, p[:n])
		err = errors.Join(err, e.c.Flush())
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
	c.Cut()
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	delete(c.server.conns, c)
	c.server.notifyChanged()
}

// Number is the connection's number, as in Command: 1 for the first.
func (c *Conn) Number() int { return c.id }

// Proto is the protocol version that HELLO chose: 2 or 3.
func (c *Conn) Proto() int { return c.proto }

// Done is closed when the connection has been cut from this side.
func (c *Conn) Done() <-chan struct{} { return c.done }

// Cut closes the connection. What was written but not sent is lost.
func (c *Conn) Cut() {
	c.closeOnce.Do(func() {
		close(c.done)
		c.socket.Close()
	})
}

// Reset closes the connection with a TCP reset, as a host that lost its state.
func (c *Conn) Reset() {
	if tcp, ok := c.socket.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // else it is an ordinary end
	}
	c.Cut()
}

// WriteStrings writes an array of bulk strings.
func (c *Conn) WriteStrings(list ...string) {
	c.WriteArray(len(list))
	for _, s := range list {
		c.WriteBulkString(s)
	}
}

// WriteMap announces n pairs: a map, or the flat array that stands for it in
// RESP2.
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

// aggregateHeader is the first line of an aggregate.
func aggregateHeader(kind byte, n int) []byte {
	line := redcon.AppendArray(nil, n)
	line[0] = kind
	return line
}

// noReply answers nothing.
func noReply(*Conn, []string) {}

// Hang answers nothing and reads no further, until the script cuts the
// connection.
func Hang(c *Conn, _ []string) { <-c.Done() }

// Cut closes the connection instead of answering.
func Cut(c *Conn, _ []string) { c.Cut() }

// OK answers +OK.
func OK(c *Conn, _ []string) { c.WriteString("OK") }

// Raw answers these bytes, whatever they are.
func Raw(bytes string) Handler {
	return func(c *Conn, _ []string) { c.WriteRaw([]byte(bytes)) }
}

// Half sends these bytes, the beginning of a reply, and hangs.
func Half(bytes string) Handler {
	return func(c *Conn, args []string) {
		c.WriteRaw([]byte(bytes))
		_ = c.Flush() // the other side may be gone
		Hang(c, args)
	}
}

// Error answers an error; text begins with its code and has no "-".
func Error(text string) Handler {
	return Raw("-" + text + "\r\n")
}

// InTurn answers the first command with the first handler, the second with the
// second, and so on; the last one answers all that follow.
func InTurn(handlers ...Handler) Handler {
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
