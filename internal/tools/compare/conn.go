package compare

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/internal/testkit/respclient"
)

// conn is a connection with non-blocking reads and writes, so that the caller knows exactly what
// has arrived so far.
type conn struct {
	nc         net.Conn
	fd         int
	in         []byte
	framer     respclient.Framer
	frames     []string // complete frames not yet consumed
	peerClosed bool
}

func dial(addr string) (*conn, error) {
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	c := &conn{nc: nc}
	rc, err := nc.(*net.TCPConn).SyscallConn()
	if err == nil {
		err = rc.Control(func(fd uintptr) { c.fd = int(fd) })
	}
	return c, err
}

// Read never blocks.
func (c *conn) Read(p []byte) (int, error) {
	n, err := unix.Read(c.fd, p)
	if n == 0 && err == nil {
		err = io.EOF
	}
	return max(n, 0), err
}

// drain reads all available data. It reports whether it read anything or saw the connection close.
func (c *conn) drain() (progressed bool) {
	for !c.peerClosed {
		switch err := respclient.Fill(c, &c.in); {
		case err == nil:
			progressed = true
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.EAGAIN):
			c.splitFrames()
			return progressed
		default: // EOF or reset
			c.peerClosed, progressed = true, true
		}
	}
	c.splitFrames()
	return progressed
}

// splitFrames moves complete frames from c.in to c.frames. Invalid RESP stays in c.in.
func (c *conn) splitFrames() {
	for {
		frame, done, err := c.framer.Cut(&c.in)
		if !done || err != nil {
			return
		}
		c.frames = append(c.frames, frame)
	}
}

// received returns the frames received since the last clearReceived. It includes an incomplete
// frame only if the peer has closed the connection.
func (c *conn) received() []string {
	if c.peerClosed && len(c.in) > 0 {
		return append(slices.Clone(c.frames), string(c.in))
	}
	return c.frames
}

func (c *conn) clearReceived() {
	if c.frames = nil; c.peerClosed {
		c.in, c.framer = nil, respclient.Framer{}
	}
}

// errTimeout means that a server did not read or reply in time.
var errTimeout = errors.New("timed out")

// write sends all of p. It also reads while waiting, because a server whose replies are not read
// stops reading. It is not an error if the peer has closed the connection.
func (c *conn) write(p string, timeout time.Duration) error {
	for deadline := time.Now().Add(timeout); len(p) > 0 && !c.peerClosed; {
		n, err := unix.Write(c.fd, []byte(p[:min(len(p), 1<<20)]))
		switch {
		case n > 0:
			p = p[n:]
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.EAGAIN):
			if time.Now().After(deadline) {
				return fmt.Errorf("%w with %d bytes left to write", errTimeout, len(p))
			}
			pollConns([]*conn{c}, unix.POLLIN|unix.POLLOUT, 10*time.Millisecond)
			c.drain()
		default:
			return nil // a later read returns the remaining replies and the close
		}
	}
	return nil
}

// pollConns waits for events on any of conns, or for the timeout.
func pollConns(conns []*conn, events int16, timeout time.Duration) {
	var fds []unix.PollFd
	for _, c := range conns {
		if !c.peerClosed {
			fds = append(fds, unix.PollFd{Fd: int32(c.fd), Events: events})
		}
	}
	_, _ = unix.Poll(fds, int(timeout.Milliseconds())) // EINTR only shortens the wait
}

// roundTrip sends commands and waits for numReplies frames.
func (c *conn) roundTrip(numReplies int, commands ...Command) ([]string, error) {
	if err := c.write(Step{Commands: commands}.writes()[0], serverTimeout); err != nil {
		return nil, err
	}
	for deadline := time.Now().Add(serverTimeout); len(c.frames) < numReplies; {
		if c.peerClosed {
			return nil, errors.New("the server closed the connection")
		}
		if time.Now().After(deadline) {
			return nil, fmt.Errorf("%w waiting for the reply to %v", errTimeout, commands)
		}
		pollConns([]*conn{c}, unix.POLLIN, 10*time.Millisecond)
		c.drain()
	}
	frames := c.frames
	c.frames = nil
	return frames, nil
}
