package proxy

import (
	"encoding/binary"
	"net/netip"
	"os"
	"syscall"
	"unsafe"
)

// What a descriptor is watched for. Events are edge-triggered and registered once: the loop
// reads until a short read, and remembers which sockets may hold more. So no epoll_ctl is
// needed on the path.
const epollEvents = syscall.EPOLLIN | syscall.EPOLLOUT | syscall.EPOLLRDHUP | -syscall.EPOLLET

const (
	evRead       = syscall.EPOLLIN | syscall.EPOLLRDHUP | syscall.EPOLLHUP | syscall.EPOLLERR
	evWrite      = syscall.EPOLLOUT | syscall.EPOLLHUP | syscall.EPOLLERR
	evPeerClosed = syscall.EPOLLRDHUP | syscall.EPOLLHUP | syscall.EPOLLERR
	evHangup     = syscall.EPOLLHUP | syscall.EPOLLERR
)

type event = syscall.EpollEvent

// poller is one epoll instance, used by one loop only.
//
// A loop with nothing to do parks in Go's netpoller (the epoll descriptor can
// itself be polled) instead of blocking in epoll_wait: a thread that blocks in
// a system call loses its P to the scheduler's monitor each time, which
// measured 25 to 40 % of the CPU at low load.
type poller struct {
	fd       int
	file     *os.File
	raw      syscall.RawConn
	events   []event
	n        int
	pollFunc func(uintptr) bool
}

func newPoller() (*poller, error) {
	fd, err := syscall.EpollCreate1(syscall.EPOLL_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	// os.NewFile registers only descriptors that are already non-blocking.
	if err := syscall.SetNonblock(fd, true); err != nil {
		syscall.Close(fd)
		return nil, os.NewSyscallError("fcntl", err)
	}
	p := &poller{fd: fd, file: os.NewFile(uintptr(fd), "epoll"), events: make([]event, 256)}
	if p.raw, err = p.file.SyscallConn(); err != nil {
		p.file.Close()
		return nil, err
	}
	p.pollFunc = func(uintptr) bool {
		p.poll()
		return p.n > 0
	}
	return p, nil
}

func (p *poller) poll() {
	n, _, errno := syscall.RawSyscall6(syscall.SYS_EPOLL_PWAIT, uintptr(p.fd),
		uintptr(unsafe.Pointer(&p.events[0])), uintptr(len(p.events)), 0, 0, 0)
	if errno != 0 {
		n = 0
	}
	p.n = int(n)
}

// wait returns what is ready now. If park is set, it waits until something is. The events are
// valid until the next call.
func (p *poller) wait(block bool) []event {
	p.poll()
	if p.n == 0 && block {
		p.raw.Read(p.pollFunc)
	}
	return p.events[:p.n]
}

// add watches fd. Each event carries the generation, so that an event for a descriptor that was
// closed and reused in the same round is not taken for one of its successor.
func (p *poller) add(fd int, gen uint32) error {
	ev := event{Events: epollEvents & 0xffffffff, Fd: int32(fd), Pad: int32(gen)}
	return syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_ADD, fd, &ev)
}

// rearm requests another event for a state that was already reported.
func (p *poller) rearm(fd int, gen uint32) {
	ev := event{Events: epollEvents & 0xffffffff, Fd: int32(fd), Pad: int32(gen)}
	syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_MOD, fd, &ev)
}

func (p *poller) remove(fd int) { syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_DEL, fd, &event{}) }

// addEventFD watches the eventfd of a bell. It is watched for reading only, because an eventfd is
// always writable.
func (p *poller) addEventFD(fd int) error {
	ev := event{Events: (syscall.EPOLLIN | -syscall.EPOLLET) & 0xffffffff, Fd: int32(fd)}
	return syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_ADD, fd, &ev)
}

func (p *poller) close() { p.file.Close() }

// rawRead reads from a non-blocking socket. RawSyscall: the call cannot block,
// so the scheduler need not know of it; recvfrom and sendto, because they skip
// what read and write do for files.
func rawRead(fd int, b []byte) (int, syscall.Errno) {
	for {
		n, _, errno := syscall.RawSyscall6(syscall.SYS_RECVFROM, uintptr(fd), uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), 0, 0, 0)
		if errno == 0 {
			return int(n), 0
		}
		if errno != syscall.EINTR {
			return 0, errno
		}
	}
}

// rawWrite writes to a non-blocking socket; Go ignores SIGPIPE on sockets, the
// error is EPIPE.
func rawWrite(fd int, b []byte) (int, syscall.Errno) {
	for {
		n, _, errno := syscall.RawSyscall6(syscall.SYS_SENDTO, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), syscall.MSG_NOSIGNAL, 0, 0)
		if errno == 0 {
			return int(n), 0
		}
		if errno != syscall.EINTR {
			return 0, errno
		}
	}
}

// writable reports whether a socket has room for at least a third of its buffer. If not, an
// event will follow when it has: tcp_poll records that somebody waits.
func writable(fd int) bool {
	p := struct {
		fd             int32
		events, revent int16
	}{fd: int32(fd), events: 0x4} // POLLOUT
	var now syscall.Timespec
	n, _, errno := syscall.RawSyscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(&p)), 1, uintptr(unsafe.Pointer(&now)), 0, 0, 0)
	return n > 0 || errno != 0
}

// growSendBuffer makes a socket's buffer so large that a third of it holds several TLS records.
func growSendBuffer(fd int) {
	syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_SNDBUF, 256<<10)
}

// rawAccept accepts one connection, already non-blocking. Unlike syscall.Accept4 it does not
// return the peer's address, for which that would allocate.
func rawAccept(fd int) (int, error) {
	nfd, _, errno := syscall.RawSyscall6(syscall.SYS_ACCEPT4, uintptr(fd), 0, 0, syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0, 0)
	if errno != 0 {
		return -1, errno
	}
	return int(nfd), nil
}

func dupCloexec(fd int) (int, error) {
	n, _, errno := syscall.Syscall(syscall.SYS_FCNTL, uintptr(fd), syscall.F_DUPFD_CLOEXEC, 0)
	if errno != 0 {
		return -1, os.NewSyscallError("fcntl", errno)
	}
	return int(n), nil
}

// bell wakes a parked loop: an eventfd in its epoll instance.
func newEventFD() (int, error) {
	fd, _, errno := syscall.Syscall(syscall.SYS_EVENTFD2, 0, syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if errno != 0 {
		return -1, os.NewSyscallError("eventfd", errno)
	}
	return int(fd), nil
}

var eventFDIncrement = [8]byte{1}

// signalEventFD wakes the loop. An error means that the eventfd is full, and the loop wakes anyway.
func signalEventFD(fd int) {
	syscall.RawSyscall(syscall.SYS_WRITE, uintptr(fd), uintptr(unsafe.Pointer(&eventFDIncrement[0])), 8)
}

func resetEventFD(fd int) {
	var b [8]byte
	syscall.RawSyscall(syscall.SYS_READ, uintptr(fd), uintptr(unsafe.Pointer(&b[0])), 8)
}

func closeFD(fd int) { syscall.Close(fd) }

// socketPair returns two connected sockets.
func socketPair() (localFD, peerFD int, err error) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0)
	return fds[0], fds[1], os.NewSyscallError("socketpair", err)
}

// unackedBytes returns how many of the bytes written to a connection the peer has not acknowledged
// (tcp(7), SIOCOUTQ).
func unackedBytes(fd int) int {
	var n int32
	if _, _, errno := syscall.RawSyscall(syscall.SYS_IOCTL, uintptr(fd), syscall.TIOCOUTQ, uintptr(unsafe.Pointer(&n))); errno != 0 {
		return 0
	}
	return int(n)
}

// resetOnClose makes the system discard unacknowledged data when the connection is closed. Otherwise
// it would go on sending for minutes: when the network recovers, the node would execute a write
// that its client gave up long ago, and may have repeated.
func resetOnClose(fd int) {
	syscall.SetsockoptLinger(fd, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1})
}

// enableFreeBind lets a socket be bound to an address that is not on this machine yet (ip(7),
// IP_FREEBIND). That needs no capability.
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

// localAddress returns the local address that a client is connected to.
func localAddress(fd int) netip.AddrPort {
	sa, _ := syscall.Getsockname(fd)
	return sockaddrToAddrPort(sa)
}

// peerAddress returns the address that a client is connected from.
func peerAddress(fd int) netip.AddrPort {
	sa, _ := syscall.Getpeername(fd)
	return sockaddrToAddrPort(sa)
}

func sockaddrToAddrPort(sa syscall.Sockaddr) netip.AddrPort {
	switch sa := sa.(type) {
	case *syscall.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(sa.Addr), uint16(sa.Port))
	case *syscall.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(sa.Addr).Unmap(), uint16(sa.Port))
	}
	return netip.AddrPort{}
}

// shutdownWrite tells the peer that nothing more will come.
func shutdownWrite(fd int) { syscall.Shutdown(fd, syscall.SHUT_WR) }

// setTCPUserTimeout ends a connection that no data gets through any more, for instance because a
// firewall has forgotten it (tcp(7), TCP_USER_TIMEOUT). Without it TCP tries for a quarter of
// an hour, while probes on other connections find the node healthy.
func setTCPUserTimeout(fd int) {
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, 18, int(tcpUserTimeout.Milliseconds()))
}

// tcpRetransmits returns how often in a row TCP has tried in vain to get data through (tcp(7), TCP_INFO). A node
// that does not read its socket acknowledges that it was asked to.
func tcpRetransmits(fd int) int {
	word, _ := syscall.GetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_INFO)
	info := binary.NativeEndian.AppendUint32(nil, uint32(word))
	return int(info[2]) + int(info[3]) // tcpi_retransmits, and tcpi_probes if there is no route
}

// setClientSocketOptions sets a client's socket options. With Nagle's algorithm, a second reply would wait for
// the client's delayed acknowledgement. Without keepalives, a client whose host is gone would
// stay for ever.
func setClientSocketOptions(fd int) {
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1)
	syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_KEEPALIVE, 1)
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_KEEPIDLE, 60)
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_KEEPINTVL, 15)
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_KEEPCNT, 4)
}
