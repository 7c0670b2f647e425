//go:build !sim

package sys

import (
	"encoding/binary"
	"math"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
	"unsafe"

	"holdfast/handover"
)

// Read reads from a non-blocking socket. The call cannot block, so RawSyscall can bypass the
// scheduler. Read and Write use recvfrom and sendto, which skip the file-related work of read
// and write.
func Read(fd int, b []byte) (int, syscall.Errno) {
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

// Write writes to a non-blocking socket. A closed peer results in EPIPE, not SIGPIPE.
func Write(fd int, b []byte) (int, syscall.Errno) {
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

// Writable reports whether at least a third of a socket's send buffer is free. If not, epoll will
// report when it is, because tcp_poll records that a writer is waiting.
func Writable(fd int) bool {
	ready, errno := poll(fd, 0x4) // POLLOUT
	return ready || errno != 0
}

// PeerClosed reports whether the peer has closed or reset the connection, even if unread data remains.
func PeerClosed(fd int) bool {
	ready, errno := poll(fd, 0x2000) // POLLRDHUP
	return ready && errno == 0
}

// poll reports, without waiting, whether a socket has one of the events or an error.
func poll(fd int, events int16) (ready bool, errno syscall.Errno) {
	p := struct {
		fd             int32
		events, revent int16
	}{fd: int32(fd), events: events}
	var zeroTimeout syscall.Timespec
	n, _, errno := syscall.RawSyscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(&p)), 1, uintptr(unsafe.Pointer(&zeroTimeout)), 0, 0, 0)
	return n > 0, errno
}

// GrowSendBuffer enlarges a socket's send buffer so that several TLS records fit into a third of
// it.
func GrowSendBuffer(fd int) {
	syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_SNDBUF, 256<<10)
}

// Dup duplicates a descriptor, with close-on-exec.
func Dup(fd int) (int, error) {
	n, _, errno := syscall.Syscall(syscall.SYS_FCNTL, uintptr(fd), syscall.F_DUPFD_CLOEXEC, 0)
	if errno != 0 {
		return -1, os.NewSyscallError("fcntl", errno)
	}
	return int(n), nil
}

// Close closes a descriptor.
func Close(fd int) { syscall.Close(fd) }

// SocketPair returns two connected sockets.
func SocketPair() (localFD, peerFD int, err error) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0)
	return fds[0], fds[1], os.NewSyscallError("socketpair", err)
}

// UnackedBytes returns how many written bytes the peer's TCP stack has not acknowledged (tcp(7),
// SIOCOUTQ).
func UnackedBytes(fd int) int { return queueSize(fd, syscall.TIOCOUTQ) }

// UnreadBytes returns how many bytes have arrived and were not read yet (tcp(7), SIOCINQ).
func UnreadBytes(fd int) int { return queueSize(fd, syscall.TIOCINQ) }

func queueSize(fd int, request uintptr) int {
	var n int32
	if _, _, errno := syscall.RawSyscall(syscall.SYS_IOCTL, uintptr(fd), request, uintptr(unsafe.Pointer(&n))); errno != 0 {
		return 0
	}
	return int(n)
}

// ResetOnClose makes the kernel discard unacknowledged data when the connection is closed.
// Otherwise it would retransmit for minutes, and once the network recovered, the node would execute
// a write that the client abandoned long ago and may have retried.
func ResetOnClose(fd int) {
	syscall.SetsockoptLinger(fd, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1})
}

// LocalAddress returns the local address that a client is connected to.
func LocalAddress(fd int) netip.AddrPort {
	sa, _ := syscall.Getsockname(fd)
	return sockaddrToAddrPort(sa)
}

// PeerAddress returns a client's remote address.
func PeerAddress(fd int) netip.AddrPort {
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

// ShutdownWrite closes the write side of a socket.
func ShutdownWrite(fd int) { syscall.Shutdown(fd, syscall.SHUT_WR) }

// SetUserTimeout makes the kernel close a connection that no longer delivers data, for example
// because a firewall has dropped its state (tcp(7), TCP_USER_TIMEOUT). Without it, TCP retransmits
// for 15 minutes while probes on other connections find the node healthy.
func SetUserTimeout(fd int, d time.Duration) {
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, 18, int(d.Milliseconds()))
}

// Retransmits returns the number of consecutive unacknowledged retransmissions and probes
// (tcp(7), TCP_INFO). A node that merely does not read its socket still acknowledges window probes.
func Retransmits(fd int) int {
	word, _ := syscall.GetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_INFO)
	info := binary.NativeEndian.AppendUint32(nil, uint32(word))
	return int(info[2]) + int(info[3]) // tcpi_retransmits, plus tcpi_probes for when there is no route
}

// SetClientOptions disables Nagle's algorithm, which would make a second reply wait for the
// client's delayed ACK. It also enables keepalives, without which a client whose host has
// disappeared would stay connected forever.
func SetClientOptions(fd int) {
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1)
	syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_KEEPALIVE, 1)
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_KEEPIDLE, 60)
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_KEEPINTVL, 15)
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_KEEPCNT, 4)
}

// FileConn returns a connection for the socket fd, and closes fd.
func FileConn(fd int) (net.Conn, error) {
	f := os.NewFile(uintptr(fd), "client")
	defer f.Close()
	return net.FileConn(f)
}

// OpenFileLimit returns the open file limit, or 0 if it is unknown.
func OpenFileLimit() int64 {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return int64(min(limit.Cur, math.MaxInt64))
}

// Established reports whether a connection is in a state in which it can migrate to another machine.
func Established(fd int) bool { return handover.Established(fd) }
