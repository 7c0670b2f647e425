//go:build !sim

package sys

import (
	"context"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"unsafe"

	"holdfast/handover"
)

// Listener is a listening TCP socket that returns descriptors. A net.Listener would create a
// net.Conn and register it with the runtime's poller, but a loop needs only the descriptor.
type Listener struct {
	ln    *net.TCPListener
	file  *os.File // a duplicate, because the RawConn of a listener cannot wait
	raw   syscall.RawConn
	close sync.Once
}

// Listen uses and closes the inherited socket, or binds address if there is none. With freeBind,
// the address need not be on this machine yet.
func Listen(ctx context.Context, inherited *os.File, address string, freeBind bool) (*Listener, error) {
	var lc net.ListenConfig
	if freeBind {
		lc.Control = enableFreeBind
	}
	ln, err := handover.Listen(ctx, inherited, &lc, address)
	if err != nil {
		return nil, err
	}
	l := &Listener{ln: ln}
	if l.file, err = ln.File(); err == nil {
		l.raw, err = l.file.SyscallConn()
	}
	if err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

// Addr returns the bound address.
func (l *Listener) Addr() string { return l.ln.Addr().String() }

// File returns a duplicate of the socket, which the caller must close.
func (l *Listener) File() (*os.File, error) { return l.ln.File() }

// Accept waits for a connection and returns its non-blocking descriptor. An error of the type
// syscall.Errno affects only this call. After any other error the listener is unusable.
func (l *Listener) Accept() (fd int, host netip.Addr, err error) {
	if closed := l.raw.Read(func(lfd uintptr) bool {
		fd, host, err = rawAccept(int(lfd))
		return err != syscall.EAGAIN
	}); closed != nil {
		return -1, host, closed
	}
	return fd, host, err
}

// Close closes the socket and interrupts Accept. It may be called repeatedly and concurrently.
func (l *Listener) Close() {
	l.close.Do(func() {
		l.file.Close()
		l.ln.Close()
	})
}

// rawAccept accepts one connection in non-blocking mode, and returns the peer's IP address. Unlike
// syscall.Accept4, it does not allocate.
func rawAccept(fd int) (int, netip.Addr, error) {
	var peer syscall.RawSockaddrInet6 // large enough for IPv4 too
	size := uint32(unsafe.Sizeof(peer))
	nfd, _, errno := syscall.RawSyscall6(syscall.SYS_ACCEPT4, uintptr(fd), uintptr(unsafe.Pointer(&peer)), uintptr(unsafe.Pointer(&size)), syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0, 0)
	switch {
	case errno != 0:
		return -1, netip.Addr{}, errno
	case peer.Family == syscall.AF_INET:
		return int(nfd), netip.AddrFrom4((*syscall.RawSockaddrInet4)(unsafe.Pointer(&peer)).Addr), nil
	}
	return int(nfd), netip.AddrFrom16(peer.Addr).Unmap(), nil
}

// enableFreeBind allows a socket to bind to an address that this machine does not have yet (ip(7),
// IP_FREEBIND). It requires no capability.
func enableFreeBind(network, _ string, c syscall.RawConn) (err error) {
	level, option := syscall.SOL_IP, 15 // IP_FREEBIND
	if network == "tcp6" {
		level, option = syscall.SOL_IPV6, 78 // IPV6_FREEBIND
	}
	if cerr := c.Control(func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), level, option, 1) }); cerr != nil {
		return cerr
	}
	return os.NewSyscallError("setsockopt", err)
}
