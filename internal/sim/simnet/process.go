package simnet

import (
	"context"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"syscall"
	"time"
)

// Process is a running program with real goroutines.
type Process struct {
	Host *Host
	// OnWrite, if set, is called with the bytes that one of the process's loops has written.
	OnWrite func(s *Socket, b []byte)
	// OnWatch, if set, is called when one of the process's loops begins to watch a socket.
	OnWatch func(s *Socket)
	// OnConnWrite, if set, is called after a goroutine has written to a net.Conn.
	OnConnWrite func(s *Socket, b []byte)

	killed       bool
	rand         *Rand
	pollers      []*Poller
	readersUntil time.Duration
	loopsUntil   time.Duration
}

// NewProcess returns a process. The name selects its random delays.
func (h *Host) NewProcess(name string) *Process {
	return &Process{Host: h, rand: h.Net.Rand("process " + name)}
}

// Own calls f, and assigns the pollers that it creates to the process. A goroutine must call it,
// and f must not block.
func (p *Process) Own(f func()) {
	n := p.Host.Net
	n.Do(func() { n.creating = p })
	f()
}

// StallLoops deschedules each loop for d, at one of its next few system calls. It waits at most
// within for that call.
func (p *Process) StallLoops(d, within time.Duration) {
	for _, poller := range p.pollers {
		poller.stall = stall{calls: p.rand.IntN(6), length: d, expires: p.Host.Net.Now() + within}
	}
}

// StallReaders keeps the goroutines that wait on a net.Conn from running for d. Timers still fire.
func (p *Process) StallReaders(d time.Duration) { p.readersUntil = p.Host.Net.Now() + d }

// Kill is SIGKILL for the only process of its host: the kernel closes all its sockets. A goroutine
// cannot be ended, so the process's descriptors stay open but are broken, and its dials fail. The
// caller must make the goroutines exit.
func (p *Process) Kill() {
	h, n := p.Host, p.Host.Net
	p.killed = true
	for _, port := range slices.Sorted(maps.Keys(h.shared)) {
		h.shared[port].close() // Accept does not fail, or the process would listen again
	}
	for _, f := range n.files {
		if f == nil || f.socket == nil || f.socket.host != h {
			continue
		}
		f.socket.Close()
		if f.socket = n.brokenSocket(syscall.ECONNRESET); f.conn != nil {
			f.conn.socket = f.socket
		}
		f.ready()
	}
}

// Dial is like net.Dialer.DialContext. The address must be numeric.
func (p *Process) Dial(ctx context.Context, network, address string) (c net.Conn, err error) {
	n := p.Host.Net
	done := make(chan struct{}, 1)
	n.mu.Lock()
	if p.killed {
		address = p.Host.Addr(0) // which refuses
	}
	cancel := p.Host.Connect(address, func(s *Socket, refused error) {
		if err = refused; err == nil && p.killed {
			s.Close()
			err = syscall.ECONNREFUSED
		} else if err == nil {
			c = n.newConn(n.open(n.newFile(s)), p)
		}
		n.wake(done)
	})
	n.mu.Unlock()
	select {
	case <-done:
	case <-ctx.Done():
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	cancel()
	switch {
	case c != nil:
		return c, nil
	case err != nil:
		return nil, &net.OpError{Op: "dial", Net: network, Err: os.NewSyscallError("connect", err)}
	}
	return nil, &net.OpError{Op: "dial", Net: network, Err: ctx.Err()}
}

// FileConn returns a connection that owns the socket fd.
func FileConn(fd int) net.Conn {
	current.mu.Lock()
	defer current.mu.Unlock()
	return current.newConn(fd, nil)
}

// conn is a blocking connection. It implements net.Conn and syscall.Conn.
type conn struct {
	net            *Net
	process        *Process // may be nil
	fd             int
	socket         *Socket
	closed         bool
	reader, writer waiter
}

// waiter is the state of one direction of a conn.
type waiter struct {
	deadline time.Time
	waiting  bool
	resume   chan struct{}
}

func (n *Net) newConn(fd int, p *Process) *conn {
	f := n.file(fd)
	f.conn = &conn{net: n, process: p, fd: fd, socket: f.socket}
	f.conn.reader.resume, f.conn.writer.resume = make(chan struct{}, 1), make(chan struct{}, 1)
	return f.conn
}

// resume makes blocked calls check the socket again.
func (c *conn) resume() {
	if p := c.process; p != nil && !c.closed && p.readersUntil > c.net.Now() {
		c.net.After(p.readersUntil-c.net.Now(), c.resume)
		return
	}
	for _, w := range []*waiter{&c.reader, &c.writer} {
		if w.waiting {
			w.waiting = false
			c.net.wake(w.resume)
		}
	}
}

// await calls try until it succeeds, the deadline passes or c is closed. As in package net, an
// expired deadline takes precedence over data.
func (c *conn) await(op string, w *waiter, try func() bool) error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	defer func() { w.waiting = false }()
	for {
		w.waiting = true // before try, which may release the mutex
		left := time.Until(w.deadline)
		switch {
		case c.closed:
			return c.opError(op, net.ErrClosed)
		case !w.deadline.IsZero() && left <= 0:
			return c.opError(op, os.ErrDeadlineExceeded)
		case try():
			return nil
		}
		var timeout *Timer
		if !w.deadline.IsZero() {
			timeout = c.net.After(left, c.resume)
		}
		c.net.park(w.resume)
		timeout.Stop()
	}
}

func (c *conn) opError(op string, err error) error {
	if errno, ok := err.(syscall.Errno); ok {
		err = os.NewSyscallError(op, errno)
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

func (c *conn) Read(b []byte) (n int, err error) {
	var errno syscall.Errno
	err = c.await("read", &c.reader, func() bool {
		n, errno = c.socket.Read(b)
		return errno != syscall.EAGAIN || len(b) == 0
	})
	switch {
	case err != nil || n > 0 || len(b) == 0:
		return n, err
	case errno != 0:
		return 0, c.opError("read", errno)
	}
	return 0, io.EOF
}

func (c *conn) Write(b []byte) (total int, err error) {
	var errno syscall.Errno
	err = c.await("write", &c.writer, func() bool {
		var n int
		n, errno = c.socket.Write(b[total:])
		if p := c.process; n > 0 && p != nil && p.OnConnWrite != nil {
			p.OnConnWrite(c.socket, b[total:total+n])
		}
		total += n
		return total == len(b) || errno != 0 && errno != syscall.EAGAIN
	})
	if err == nil && errno != 0 {
		err = c.opError("write", errno)
	}
	return total, err
}

func (c *conn) Close() error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.closed {
		return c.opError("close", net.ErrClosed)
	}
	c.closed = true
	c.resume()
	c.net.file(c.fd).conn = nil
	c.net.close(c.fd)
	return nil
}

func (c *conn) setDeadline(t time.Time, waiters ...*waiter) error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	for _, w := range waiters {
		w.deadline = t
	}
	if c.reader.waiting || c.writer.waiting {
		c.resume()
	}
	return nil
}

func (c *conn) SetDeadline(t time.Time) error      { return c.setDeadline(t, &c.reader, &c.writer) }
func (c *conn) SetReadDeadline(t time.Time) error  { return c.setDeadline(t, &c.reader) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.setDeadline(t, &c.writer) }
func (c *conn) LocalAddr() net.Addr                { return net.TCPAddrFromAddrPort(c.socket.LocalAddr()) }
func (c *conn) RemoteAddr() net.Addr               { return net.TCPAddrFromAddrPort(c.socket.RemoteAddr()) }

func (c *conn) SyscallConn() (syscall.RawConn, error) { return rawConn{c}, nil }

// rawConn implements syscall.RawConn.
type rawConn struct{ c *conn }

// unlocked calls f without the mutex, because f calls the descriptor functions.
func (r rawConn) unlocked(f func(uintptr) bool) func() bool {
	return func() bool {
		r.c.net.mu.Unlock()
		defer r.c.net.mu.Lock()
		return f(uintptr(r.c.fd))
	}
}

func (r rawConn) Control(f func(uintptr)) error {
	return r.c.await("raw-control", &waiter{}, r.unlocked(func(fd uintptr) bool { f(fd); return true }))
}

func (r rawConn) Read(f func(uintptr) bool) error {
	return r.c.await("raw-read", &r.c.reader, r.unlocked(f))
}

func (r rawConn) Write(f func(uintptr) bool) error {
	return r.c.await("raw-write", &r.c.writer, r.unlocked(f))
}
