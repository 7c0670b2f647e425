//go:build linux

package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The measuring loop uses raw system calls, which bypass the Go scheduler, so the loop never has to
// release and reacquire its P. This is safe because the process has nothing else to run and
// epollWait has a timeout.

// rawRead and rawWrite use recvfrom and sendto, which skip the kernel's file layer.

func rawRead(fd int, p []byte) (int, unix.Errno) {
	n, _, errno := unix.RawSyscall6(unix.SYS_RECVFROM, uintptr(fd),
		uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)), 0, 0, 0)
	return int(n), errno
}

func rawWrite(fd int, p []byte) (int, unix.Errno) {
	n, _, errno := unix.RawSyscall6(unix.SYS_SENDTO, uintptr(fd),
		uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)), unix.MSG_NOSIGNAL, 0, 0)
	return int(n), errno
}

// epollWait calls epoll_pwait2, which takes its timeout in nanoseconds. An open loop at 10 000
// commands per second sleeps for less than a millisecond.
func epollWait(epoll int, events []unix.EpollEvent, timeout time.Duration) (int, unix.Errno) {
	ts := unix.NsecToTimespec(int64(max(timeout, 0)))
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT2, uintptr(epoll),
		uintptr(unsafe.Pointer(unsafe.SliceData(events))), uintptr(len(events)),
		uintptr(unsafe.Pointer(&ts)), 0, 0)
	return int(n), errno
}

// dial connects to a loopback port. The socket is blocking, and timeout applies to each call on it.
func dial(port int, timeout time.Duration) (int, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	tv := unix.NsecToTimeval(int64(timeout))
	for _, set := range []func() error{
		func() error { return unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &tv) },
		func() error { return unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &tv) },
		func() error { return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1) },
		func() error { return connect(fd, port) },
	} {
		if err := set(); err != nil {
			unix.Close(fd)
			return -1, fmt.Errorf("port %d: %w", port, err)
		}
	}
	return fd, nil
}

// connect retries after EINTR. On Linux, a second connect on a blocking socket waits for the first
// attempt.
func connect(fd, port int) error {
	for {
		err := unix.Connect(fd, &unix.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}})
		switch err {
		case unix.EINTR:
			continue
		case unix.EINPROGRESS, unix.EALREADY:
			return fmt.Errorf("connect timed out: %w", err)
		}
		return err
	}
}

// listen returns a non-blocking listener on a loopback port.
func listen(port int) (int, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return -1, err
	}
	if err = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err == nil {
		err = unix.Bind(fd, &unix.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}})
	}
	if err == nil {
		err = unix.Listen(fd, 4096)
	}
	if err != nil {
		unix.Close(fd)
		return -1, fmt.Errorf("listen on port %d: %w", port, err)
	}
	return fd, nil
}

// blockingSocket is an io.ReadWriter for the descriptor of a blocking socket.
type blockingSocket int

func (s blockingSocket) Write(p []byte) (int, error) {
	for done := 0; done < len(p); {
		n, err := unix.Write(int(s), p[done:])
		if err == unix.EINTR {
			continue
		}
		if err != nil {
			return done, fmt.Errorf("write: %w", err)
		}
		done += n
	}
	return len(p), nil
}

func (s blockingSocket) Read(p []byte) (int, error) {
	for {
		n, err := unix.Read(int(s), p)
		switch {
		case err == unix.EINTR:
			continue
		case err == unix.EAGAIN:
			return 0, os.ErrDeadlineExceeded
		case err != nil:
			return 0, fmt.Errorf("read: %w", err)
		case n == 0:
			return 0, io.EOF
		}
		return n, nil
	}
}

// expectReply reads exactly the bytes of want, which may contain anyByte. On a mismatch, the error
// shows what was received.
func expectReply(from io.Reader, want []byte) error {
	buf := make([]byte, min(len(want), 64<<10))
	for got := 0; got < len(want); {
		n, err := from.Read(buf[:min(len(buf), len(want)-got)])
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			return fmt.Errorf("timed out after %d of %d bytes", got, len(want))
		case err == io.EOF:
			return fmt.Errorf("closed after %d of %d bytes", got, len(want))
		case err != nil:
			return err
		case !slices.EqualFunc(buf[:n], want[got:got+n], func(b, w byte) bool { return b == w || w == anyByte }):
			return fmt.Errorf("unexpected reply %s at byte %d, want %s", excerpt(buf[:n]), got, excerpt(want[got:]))
		}
		got += n
	}
	return nil
}

// dialTarget is a loopback port to connect to.
type dialTarget struct {
	port int
	tls  *tls.Config // nil for plaintext
}

// roundTrip sends one request on a new connection and checks the reply.
func roundTrip(target dialTarget, timeout time.Duration, request, want []byte) error {
	fd, err := dial(target.port, timeout)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	var peer io.ReadWriter = blockingSocket(fd)
	if target.tls != nil {
		t, err := tlsHandshake(blockingSocket(fd), target.tls)
		if err != nil {
			return err
		}
		peer = t.conn
	}
	if _, err := peer.Write(request); err != nil {
		return err
	}
	return expectReply(peer, want)
}

// excerpt quotes the first 60 characters of p.
func excerpt(p []byte) string { return fmt.Sprintf("%.60q", p) }
