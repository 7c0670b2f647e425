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

	"holdfast/internal/respclient"
)

// conn is a connection that is read and written without waiting, so that what has
// arrived by now is known for certain.
type conn struct {
	nc         net.Conn
	fd         int
	in         []byte
	framer     respclient.Framer
	frames     []string // whole frames, since they were last taken
	peerClosed bool     // by the other side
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

// Read does not wait.
func (c *conn) Read(p []byte) (int, error) {
	n, err := unix.Read(c.fd, p)
	if n == 0 && err == nil {
		err = io.EOF
	}
	return max(n, 0), err
}

// drain takes in what has arrived, and says whether that was anything.
func (c *conn) drain() (progressed bool) {
	for !c.peerClosed {
		switch err := respclient.Fill(c, &c.in); {
		case err == nil:
			progressed = true
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.EAGAIN):
			c.splitFrames()
			return progressed
		default: // its end, or a reset
			c.peerClosed, progressed = true, true
		}
	}
	c.splitFrames()
	return progressed
}

// splitFrames takes whole frames off what came. What is no RESP stays in one piece.
func (c *conn) splitFrames() {
	for {
		frame, done, err := c.framer.Cut(&c.in)
		if !done || err != nil {
			return
		}
		c.frames = append(c.frames, frame)
	}
}

// received is all that came since it was last forgotten; an unfinished frame is part of
// it only once the connection has ended.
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

// errTimeout: a server does not take, or not answer, what it is sent.
var errTimeout = errors.New("it takes too long")

// write sends it all and reads meanwhile, for a server that is not read stops
// reading. What the other side does not want any more is no error.
func (c *conn) write(p string, timeout time.Duration) error {
	for deadline := time.Now().Add(timeout); len(p) > 0 && !c.peerClosed; {
		n, err := unix.Write(c.fd, []byte(p[:min(len(p), 1<<20)]))
		switch {
		case n > 0:
			p = p[n:]
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.EAGAIN):
			if time.Now().After(deadline) {
				return fmt.Errorf("%w to take %d bytes more", errTimeout, len(p))
			}
			pollConns([]*conn{c}, unix.POLLIN|unix.POLLOUT, 10*time.Millisecond)
			c.drain()
		default:
			return nil // the end is read, with what was said before it
		}
	}
	return nil
}

// pollConns waits until something happens to one of them.
func pollConns(conns []*conn, events int16, timeout time.Duration) {
	var fds []unix.PollFd
	for _, c := range conns {
		if !c.peerClosed {
			fds = append(fds, unix.PollFd{Fd: int32(c.fd), Events: events})
		}
	}
	_, _ = unix.Poll(fds, int(timeout.Milliseconds())) // an interrupted wait is a short one
}

// roundTrip says something and returns the frames of its answers.
func (c *conn) roundTrip(numReplies int, commands ...Command) ([]string, error) {
	if err := c.write(Step{Commands: commands}.writes()[0], serverTimeout); err != nil {
		return nil, err
	}
	for deadline := time.Now().Add(serverTimeout); len(c.frames) < numReplies; {
		if c.peerClosed {
			return nil, errors.New("the server has ended the connection")
		}
		if time.Now().After(deadline) {
			return nil, fmt.Errorf("%w to answer %v", errTimeout, commands)
		}
		pollConns([]*conn{c}, unix.POLLIN, 10*time.Millisecond)
		c.drain()
	}
	frames := c.frames
	c.frames = nil
	return frames, nil
}
