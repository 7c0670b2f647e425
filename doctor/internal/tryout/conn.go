package tryout

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"

	"holdfast/node"
	"holdfast/resp"
)

// maxReceived limits the bytes of all replies on one connection. The largest expected reply lists
// an endpoint's replicas, with about 300 bytes for each.
const maxReceived = 64 << 10

var (
	errTooLarge = fmt.Errorf("the server's replies exceed %d KiB", maxReceived>>10)
	errLoneLF   = errors.New("the server's reply has a line feed without a carriage return")
)

// checkedConn passes on only replies that have arrived completely. go-redis allocates memory for
// the length that an aggregate announces, before it reads the elements. In a complete reply, no
// length can exceed the size of the reply.
type checkedConn struct {
	net.Conn
	ctx  context.Context
	stop func() bool

	scanner  resp.Reply
	received []byte // everything read so far
	scanned  int    // received[:scanned] has been given to the scanner
	checked  int    // received[:checked] consists of complete replies
	passed   int    // received[:passed] has been returned by Read
	err      error  // why no further reply is accepted
}

// newCheckedConn returns a connection that closes when ctx is done.
func newCheckedConn(ctx context.Context, nc net.Conn) *checkedConn {
	return &checkedConn{Conn: nc, ctx: ctx, stop: context.AfterFunc(ctx, func() { nc.Close() })}
}

func (c *checkedConn) Read(p []byte) (int, error) {
	for c.passed == c.checked {
		switch {
		case c.err != nil:
			return 0, c.err
		case c.scanned < len(c.received):
			c.err = c.scan()
		default:
			var buf [4096]byte
			n, err := c.Conn.Read(buf[:])
			if c.received = append(c.received, buf[:n]...); n == 0 && err != nil {
				return 0, c.explain(err)
			}
		}
	}
	n := copy(p, c.received[c.passed:c.checked])
	c.passed += n
	return n, nil
}

// scan scans the received bytes up to the end of the next reply.
func (c *checkedConn) scan() error {
	n, done, err := c.scanner.Scan(c.received[c.scanned:])
	c.scanned += n
	switch {
	case err != nil:
		return err
	case int64(c.scanned)+c.scanner.Need() > maxReceived:
		return errTooLarge
	case !done:
		return nil
	}
	// go-redis ends a line at LF, and the scanner at CRLF. go-redis could therefore find a length
	// where the scanner saw text. No expected reply has a lone LF, even in a bulk string.
	if reply := c.received[c.checked:c.scanned]; bytes.Count(reply, []byte("\n")) != bytes.Count(reply, []byte("\r\n")) {
		return errLoneLF
	}
	c.checked = c.scanned
	return nil
}

func (c *checkedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil {
		err = c.explain(err)
	}
	return n, err
}

func (c *checkedConn) Close() error {
	c.stop()
	return c.Conn.Close()
}

// explain returns the reason for an I/O error.
func (c *checkedConn) explain(err error) error {
	if c.ctx.Err() != nil {
		return context.Cause(c.ctx)
	}
	return node.StripAddrs(err)
}
