//go:build linux

package main

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"holdfast/resp"
)

// floorServer implements the "floor" endpoint: a baseline server that shows the minimum cost of an
// event loop like holdfast's. It uses the same system calls and request scanner, but
// has no Redis behind it and replies to every GET with a constant. Whatever holdfast uses beyond
// that is the cost of proxying.
//
// It runs in a separate process so that it has its own CPU clock. A single goroutine owns all its
// state.
type floorServer struct {
	epoll     int
	epollConn syscall.RawConn // the epoll descriptor, registered with Go's netpoller
	pollFunc  func(uintptr) bool
	events    []unix.EpollEvent
	numReady  int
	listener  int
	clients   []floorClient // indexed by descriptor
	buf, out  []byte
	getReply  []byte
}

// floorClient is the buffered data of one client.
type floorClient struct {
	partial []byte // incomplete request
	unsent  []byte // replies not yet written
}

// serveFloor runs a floorServer on a loopback port until it fails or the process is killed. The
// loop must not run on the main goroutine, which is locked to its thread: every park would then
// cause a thread switch.
func serveFloor(port string) error {
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return fmt.Errorf("-floor: %w", err)
	}
	f, err := newFloorServer(int(n))
	if err != nil {
		return fmt.Errorf("floor: %w", err)
	}
	errc := make(chan error)
	go f.run(errc)
	return <-errc
}

func newFloorServer(port int) (*floorServer, error) {
	f := &floorServer{events: make([]unix.EpollEvent, 256), buf: make([]byte, 256<<10)}
	_, f.getReply = getExchange(smallValueSize, 0)
	var err error
	if f.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return nil, fmt.Errorf("epoll_create1: %w", err)
	}
	// os.NewFile only registers non-blocking descriptors with the netpoller.
	if err := unix.SetNonblock(f.epoll, true); err != nil {
		return nil, err
	}
	if f.epollConn, err = os.NewFile(uintptr(f.epoll), "epoll").SyscallConn(); err != nil {
		return nil, err
	}
	f.pollFunc = func(uintptr) bool {
		f.poll()
		return f.numReady > 0
	}
	if f.listener, err = listen(port); err != nil {
		return nil, err
	}
	return f, f.register(f.listener)
}

// register adds fd to epoll once, edge-triggered, so serving requests needs no epoll_ctl calls.
func (f *floorServer) register(fd int) error {
	const events = unix.EPOLLIN | unix.EPOLLOUT | unix.EPOLLRDHUP | unix.EPOLLET
	return unix.EpollCtl(f.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: events, Fd: int32(fd)})
}

func (f *floorServer) poll() {
	n, errno := epollWait(f.epoll, f.events, 0)
	if errno != 0 {
		n = 0
	}
	f.numReady = n
}

// run polls without blocking, and parks in the netpoller if nothing is ready.
func (f *floorServer) run(errc chan<- error) {
	for {
		if f.poll(); f.numReady == 0 {
			if err := f.epollConn.Read(f.pollFunc); err != nil {
				errc <- err
				return
			}
		}
		for _, e := range f.events[:f.numReady] {
			if int(e.Fd) == f.listener {
				f.accept()
			} else {
				f.serve(int(e.Fd))
			}
		}
	}
}

func (f *floorServer) accept() {
	for {
		fd, _, err := unix.Accept4(f.listener, unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC)
		if err == unix.EINTR || err == unix.ECONNABORTED {
			continue
		}
		if err != nil {
			return
		}
		if fd >= len(f.clients) {
			f.clients = append(f.clients, make([]floorClient, fd+1)...)
		}
		f.clients[fd] = floorClient{}
		if unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1) != nil || f.register(fd) != nil {
			unix.Close(fd)
		}
	}
}

// serve handles requests until a short read shows that the socket is empty, or until the client
// stops accepting replies. In that case the next EPOLLOUT event resumes it.
func (f *floorServer) serve(fd int) {
	c := &f.clients[fd]
	if len(c.unsent) > 0 && !c.send(fd, c.unsent) {
		return
	}
	for {
		buffered := copy(f.buf, c.partial)
		n, errno := rawRead(fd, f.buf[buffered:])
		switch {
		case errno == unix.EINTR:
			continue
		case errno == unix.EAGAIN:
			return
		case errno != 0 || n == 0:
			unix.Close(fd)
			return
		}
		rest, ok := f.handleRequests(f.buf[:buffered+n])
		if !ok {
			unix.Close(fd)
			return
		}
		c.partial = append(c.partial[:0], rest...)
		if len(f.out) > 0 && !c.send(fd, f.out) || buffered+n < len(f.buf) {
			return
		}
	}
}

// send reports whether all of p was written. It buffers the remainder, and closes the socket on a
// write error.
func (c *floorClient) send(fd int, p []byte) bool {
	n, errno := rawWrite(fd, p)
	switch errno {
	case 0:
		p = p[n:]
	case unix.EAGAIN:
	default:
		unix.Close(fd)
		return false
	}
	c.unsent = append(c.unsent[:0], p...)
	return len(p) == 0
}

// handleRequests stores the replies to all complete requests in p in f.out, and returns the
// remaining bytes. ok is false if a request is malformed or larger than the read buffer.
func (f *floorServer) handleRequests(p []byte) (rest []byte, ok bool) {
	f.out = f.out[:0]
	for len(p) > 0 {
		var r resp.Request
		n, done, err := r.Scan(p)
		if err != nil || !done && len(p) == len(f.buf) {
			return nil, false
		}
		if !done {
			break
		}
		f.out = append(f.out, f.replyFor(resp.Name(p[:n]))...)
		p = p[n:]
	}
	return p, true
}

var (
	floorPong = []byte("+PONG\r\n")
	floorOK   = []byte("+OK\r\n")
)

func (f *floorServer) replyFor(name []byte) []byte {
	switch {
	case bytes.EqualFold(name, []byte("SET")):
		return floorOK
	case bytes.EqualFold(name, []byte("PING")):
		return floorPong
	}
	return f.getReply
}
