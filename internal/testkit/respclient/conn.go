// Package respclient is the RESP client of the tests and tools. It never retries a command and
// never reconnects. It does not use package resp, because a framing bug on both sides of a
// connection would cancel out.
package respclient

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"time"
)

// Conn is a client connection. One goroutine may send while another receives.
// An error reply is a Reply, not an error.
type Conn struct {
	net.Conn
	// Timeout bounds each Flush and the reading of each frame. With 0, deadlines are
	// left to the caller.
	Timeout time.Duration
	// OnPush, if set, gets the RESP3 pushes that Receive and Do skip.
	OnPush func(Reply)

	in, out []byte
}

// New returns a client on nc, which may be a *tls.Conn.
func New(nc net.Conn, timeout time.Duration) *Conn { return &Conn{Conn: nc, Timeout: timeout} }

// Dial connects to a TCP address.
func Dial(addr string, timeout time.Duration) (*Conn, error) {
	nc, err := net.DialTimeout("tcp", addr, timeout)
	if err != nil {
		return nil, err
	}
	return New(nc, timeout), nil
}

// Queue buffers a command for the next Flush.
func (c *Conn) Queue(args ...string) { c.out = appendRequest(c.out, args) }

// Flush sends the queued commands in one write.
func (c *Conn) Flush() error {
	if c.Timeout > 0 {
		_ = c.SetWriteDeadline(time.Now().Add(c.Timeout)) // on a closed connection, Write reports the error
	}
	_, err := c.Write(c.out)
	c.out = c.out[:0]
	return err
}

// Send sends a command, after those that are queued.
func (c *Conn) Send(args ...string) error {
	c.Queue(args...)
	return c.Flush()
}

// SendRaw sends text verbatim, after any queued commands.
func (c *Conn) SendRaw(text string) error {
	c.out = append(c.out, text...)
	return c.Flush()
}

// Frame returns the next reply or push without decoding it. It can be called again after a timeout.
func (c *Conn) Frame() (string, error) {
	if c.Timeout > 0 {
		_ = c.SetReadDeadline(time.Now().Add(c.Timeout)) // on a closed connection, Read reports the error
	}
	return ReadFrame(c.Conn, &c.in)
}

// Next returns the next reply or push.
func (c *Conn) Next() (Reply, error) {
	frame, err := c.Frame()
	if err != nil {
		return Reply{}, err
	}
	return Decode(frame), nil
}

// Receive returns the next reply that is not a push.
func (c *Conn) Receive() (Reply, error) {
	for {
		r, err := c.Next()
		if err != nil || r.Kind != '>' {
			return r, err
		}
		if c.OnPush != nil {
			c.OnPush(r)
		}
	}
}

// Do sends a command and returns the next reply.
func (c *Conn) Do(args ...string) (Reply, error) {
	if err := c.Send(args...); err != nil {
		return Reply{}, err
	}
	return c.Receive()
}

// AwaitData reports whether there is data to read within d. It changes the read deadline.
func (c *Conn) AwaitData(d time.Duration) (bool, error) {
	if len(c.in) > 0 {
		return true, nil
	}
	_ = c.SetReadDeadline(time.Now().Add(d)) // on a closed connection, Read reports the error
	err := Fill(c.Conn, &c.in)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return false, nil
	}
	return err == nil, err
}

// Buffered returns the data that was received and not yet consumed.
func (c *Conn) Buffered() []byte { return c.in }

// Read reads raw data, the buffered data first.
func (c *Conn) Read(p []byte) (int, error) {
	if len(c.in) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.in)
	c.in = c.in[n:]
	return n, nil
}

// CloseWrite shuts down the sending side, of TLS and of the socket.
func (c *Conn) CloseWrite() error {
	if s, ok := c.Conn.(*tls.Conn); ok {
		_ = s.CloseWrite() // the socket is shut down in any case
	}
	return c.socket().(interface{ CloseWrite() error }).CloseWrite()
}

// Reset closes the connection with a TCP reset, and without a TLS alert.
func (c *Conn) Reset() {
	if tcp, ok := c.socket().(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // it may be closed already
	}
	c.socket().Close()
}

func (c *Conn) socket() net.Conn {
	if s, ok := c.Conn.(*tls.Conn); ok {
		return s.NetConn()
	}
	return c.Conn
}
