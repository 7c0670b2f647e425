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
	nc    net.Conn
	fd    int
	in    []byte
	whole respclient.Framer
	came  []string // whole frames, since they were last taken
	ended bool     // by the other side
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
func (c *conn) drain() (news bool) {
	for !c.ended {
		switch err := respclient.Fill(c, &c.in); {
		case err == nil:
			news = true
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.EAGAIN):
			c.cut()
			return news
		default: // its end, or a reset
			c.ended, news = true, true
		}
	}
	c.cut()
	return news
}

// cut takes whole frames off what came. What is no RESP stays in one piece.
func (c *conn) cut() {
	for {
		frame, done, err := c.whole.Cut(&c.in)
		if !done || err != nil {
			return
		}
		c.came = append(c.came, frame)
	}
}

// heard is all that came since it was last forgotten; an unfinished frame is part of
// it only once the connection has ended.
func (c *conn) heard() []string {
	if c.ended && len(c.in) > 0 {
		return append(slices.Clone(c.came), string(c.in))
	}
	return c.came
}

func (c *conn) forget() {
	if c.came = nil; c.ended {
		c.in, c.whole = nil, respclient.Framer{}
	}
}

// errSlow: a server does not take, or not answer, what it is sent.
var errSlow = errors.New("it takes too long")

// write sends it all and reads meanwhile, for a server that is not read stops
// reading. What the other side does not want any more is no error.
func (c *conn) write(p string, patience time.Duration) error {
	for end := time.Now().Add(patience); len(p) > 0 && !c.ended; {
		n, err := unix.Write(c.fd, []byte(p[:min(len(p), 1<<20)]))
		switch {
		case n > 0:
			p = p[n:]
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.EAGAIN):
			if time.Now().After(end) {
				return fmt.Errorf("%w to take %d bytes more", errSlow, len(p))
			}
			await([]*conn{c}, unix.POLLIN|unix.POLLOUT, 10*time.Millisecond)
			c.drain()
		default:
			return nil // the end is read, with what was said before it
		}
	}
	return nil
}

// await waits until something happens to one of them.
func await(conns []*conn, events int16, most time.Duration) {
	var fds []unix.PollFd
	for _, c := range conns {
		if !c.ended {
			fds = append(fds, unix.PollFd{Fd: int32(c.fd), Events: events})
		}
	}
	_, _ = unix.Poll(fds, int(most.Milliseconds())) // an interrupted wait is a short one
}

// ask says something and returns the frames of its answers.
func (c *conn) ask(answers int, commands ...Command) ([]string, error) {
	if err := c.write(Turn{Says: commands}.writes()[0], patience); err != nil {
		return nil, err
	}
	for end := time.Now().Add(patience); len(c.came) < answers; {
		if c.ended {
			return nil, errors.New("the server has ended the connection")
		}
		if time.Now().After(end) {
			return nil, fmt.Errorf("%w to answer %v", errSlow, commands)
		}
		await([]*conn{c}, unix.POLLIN, 10*time.Millisecond)
		c.drain()
	}
	came := c.came
	c.came = nil
	return came, nil
}
