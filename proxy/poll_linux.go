package proxy

import (
	"encoding/binary"
	"net/netip"
	"os"
	"syscall"
	"unsafe"
)

// epollEvents is the event mask of a socket. Events are edge-triggered and registered once: the
// loop reads until it gets a short read and remembers which sockets may have more data. The hot
// path therefore needs no epoll_ctl.
const epollEvents = syscall.EPOLLIN | syscall.EPOLLOUT | syscall.EPOLLRDHUP | -syscall.EPOLLET

const (
	evRead       = syscall.EPOLLIN | syscall.EPOLLRDHUP | syscall.EPOLLHUP | syscall.EPOLLERR
	evWrite      = syscall.EPOLLOUT | syscall.EPOLLHUP | syscall.EPOLLERR
	evPeerClosed = syscall.EPOLLRDHUP | syscall.EPOLLHUP | syscall.EPOLLERR
	evHangup     = syscall.EPOLLHUP | syscall.EPOLLERR
)

type event = syscall.EpollEvent

// poller is the epoll instance of one loop.
//
// An idle loop parks in Go's netpoller (an epoll descriptor can itself be polled) instead of
// blocking in epoll_wait. Each time a thread blocks in a system call, the runtime's sysmon takes
// its P away, which was measured at 25 to 40% of the CPU time under low load.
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

// wait returns the events that are ready. If block is set, it waits for at least one. The result is
// valid until the next call.
func (p *poller) wait(block bool) []event {
	p.poll()
	if p.n == 0 && block {
		p.raw.Read(p.pollFunc)
	}
	return p.events[:p.n]
}

// add registers fd. Each event carries the generation gen, so that if a descriptor is closed and
// reused within one round, its old events are not attributed to the new connection.
func (p *poller) add(fd int, gen uint32) error {
	ev := event{Events: epollEvents & 0xffffffff, Fd: int32(fd), Pad: int32(gen)}
	return syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_ADD, fd, &ev)
}

// rearm makes epoll report the current state of fd again.
func (p *poller) rearm(fd int, gen uint32) {
	ev := event{Events: epollEvents & 0xffffffff, Fd: int32(fd), Pad: int32(gen)}
	syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_MOD, fd, &ev)
}

func (p *poller) remove(fd int) { syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_DEL, fd, &event{}) }

// addEventFD registers the eventfd that wakes the loop. It is registered for reading only, because
// an eventfd is always writable.
func (p *poller) addEventFD(fd int) error {
	ev := event{Events: (syscall.EPOLLIN | -syscall.EPOLLET) & 0xffffffff, Fd: int32(fd)}
	return syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_ADD, fd, &ev)
}

func (p *poller) close() { p.file.Close() }

// rawRead reads from a non-blocking socket. The call cannot block, so RawSyscall can bypass the
// scheduler. rawRead and rawWrite use recvfrom and sendto, which skip the file-related work of read
// and write.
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

// rawWrite writes to a non-blocking socket. A closed peer results in EPIPE, not SIGPIPE.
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

// writable reports whether at least a third of a socket's send buffer is free. If not, epoll will
// report when it is, because tcp_poll records that a writer is waiting.
func writable(fd int) bool {
	p := struct {
		fd             int32
		events, revent int16
	}{fd: int32(fd), events: 0x4} // POLLOUT
	var zeroTimeout syscall.Timespec
	n, _, errno := syscall.RawSyscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(&p)), 1, uintptr(unsafe.Pointer(&zeroTimeout)), 0, 0, 0)
	return n > 0 || errno != 0
}

// growSendBuffer enlarges a socket's send buffer so that several TLS records fit into a third of
// it.
func growSendBuffer(fd int) {
	syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_SNDBUF, 256<<10)
}

// rawAccept accepts one connection in non-blocking mode. Unlike syscall.Accept4, it does not return
// the peer's address, which would allocate.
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

// newEventFD creates the eventfd that wakes a parked loop.
func newEventFD() (int, error) {
	fd, _, errno := syscall.Syscall(syscall.SYS_EVENTFD2, 0, syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if errno != 0 {
		return -1, os.NewSyscallError("eventfd", errno)
	}
	return int(fd), nil
}

var eventFDIncrement = [8]byte{1}

// signalEventFD wakes the loop. Errors are ignored: they mean that the counter is full, so the loop
// wakes anyway.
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

// unackedBytes returns how many written bytes the peer's TCP stack has not acknowledged (tcp(7),
// SIOCOUTQ).
func unackedBytes(fd int) int {
	var n int32
	if _, _, errno := syscall.RawSyscall(syscall.SYS_IOCTL, uintptr(fd), syscall.TIOCOUTQ, uintptr(unsafe.Pointer(&n))); errno != 0 {
		return 0
	}
	return int(n)
}

// resetOnClose makes the kernel discard unacknowledged data when the connection is closed.
// Otherwise it would retransmit for minutes, and once the network recovered, the node would execute
// a write that the client abandoned long ago and may have retried.
func resetOnClose(fd int) {
	syscall.SetsockoptLinger(fd, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1})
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

// localAddress returns the local address that a client is connected to.
func localAddress(fd int) netip.AddrPort {
	sa, _ := syscall.Getsockname(fd)
	return sockaddrToAddrPort(sa)
}

// peerAddress returns a client's remote address.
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

// shutdownWrite closes the write side of a socket.
func shutdownWrite(fd int) { syscall.Shutdown(fd, syscall.SHUT_WR) }

// setTCPUserTimeout makes the kernel close a connection that no longer delivers data, for example
// because a firewall has dropped its state (tcp(7), TCP_USER_TIMEOUT). Without it, TCP retransmits
// for 15 minutes while probes on other connections find the node healthy.
func setTCPUserTimeout(fd int) {
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, 18, int(tcpUserTimeout.Milliseconds()))
}

// tcpRetransmits returns the number of consecutive unacknowledged retransmissions and probes
// (tcp(7), TCP_INFO). A node that merely does not read its socket still acknowledges window probes.
func tcpRetransmits(fd int) int {
	word, _ := syscall.GetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_INFO)
	info := binary.NativeEndian.AppendUint32(nil, uint32(word))
	return int(info[2]) + int(info[3]) // tcpi_retransmits, plus tcpi_probes for when there is no route
}

// setClientSocketOptions disables Nagle's algorithm, which would make a second reply wait for the
// client's delayed ACK. It also enables keepalives, without which a client whose host has
// disappeared would stay connected forever.
func setClientSocketOptions(fd int) {
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1)
	syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_KEEPALIVE, 1)
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_KEEPIDLE, 60)
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_KEEPINTVL, 15)
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_KEEPCNT, 4)
}
