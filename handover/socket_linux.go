package handover

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Values for TCP_REPAIR_QUEUE.
const (
	noQueue = iota
	receiveQueue
	sendQueue
)

// Established reports whether fd is an established connection that can migrate to another machine.
func Established(fd int) bool {
	// An inherited listener may accept Multipath TCP, which has no repair mode.
	if protocol, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL); protocol == unix.IPPROTO_MPTCP {
		return false
	}
	info, err := getTCPOptionBytes(fd, unix.TCP_INFO, infoLength)
	local, _, _ := socketAddrs(fd)
	return err == nil && new(Socket).parseTCPInfo(info) == nil && !local.Addr().IsLinkLocalUnicast() // a link-local address refers to a different interface on the other machine
}

// Freeze reads the state of a connection and suspends it. Closing its descriptor then sends nothing
// to the peer, and Thaw resumes it. The caller must ensure that no more packets reach its address.
// Freeze needs CAP_NET_ADMIN. On error the connection is unchanged.
func Freeze(fd int) (s Socket, err error) {
	if s.Local, s.Peer, err = socketAddrs(fd); err != nil {
		return s, err
	}
	if err := setTCPOption(fd, unix.TCP_REPAIR, unix.TCP_REPAIR_ON); err != nil {
		return s, err
	}
	if err := s.readState(fd); err != nil {
		setTCPOption(fd, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF_NO_WP)
		return s, err
	}
	return s, nil
}

// Thaw resumes a frozen or restored connection, whose address must be on this machine. The kernel
// then sends a window probe, which also notifies the peer.
func Thaw(fd int) error {
	if err := setTCPOption(fd, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF); err != nil {
		return err
	}
	// Clear these options, or the connection would keep sending after its address has moved away.
	level, transparent, freebind := unix.SOL_IP, unix.IP_TRANSPARENT, unix.IP_FREEBIND
	if local, _, _ := socketAddrs(fd); local.Addr().Is6() {
		level, transparent, freebind = unix.SOL_IPV6, unix.IPV6_TRANSPARENT, unix.IPV6_FREEBIND
	}
	unix.SetsockoptInt(fd, level, transparent, 0)
	unix.SetsockoptInt(fd, level, freebind, 0)
	// Leaving repair mode clears SO_REUSEADDR. Without it, the socket would keep a restarted
	// listener from binding the port.
	return os.NewSyscallError("setsockopt", unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1))
}

// Restore creates the connection in the frozen state. The address must not be added to this machine
// until all its connections exist, because the kernel resets a connection that it does not know.
func (s *Socket) Restore() (fd int, err error) {
	if err := s.validate(); err != nil {
		return -1, err
	}
	family := unix.AF_INET
	if s.Local.Addr().Is6() {
		family = unix.AF_INET6
	}
	fd, err = unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, os.NewSyscallError("socket", err)
	}
	if err := s.writeState(fd, family); err != nil {
		unix.Close(fd)
		return -1, fmt.Errorf("restore the connection of client %v: %w", s.Peer, err)
	}
	return fd, nil
}

// readState reads the complete state of a frozen connection.
func (s *Socket) readState(fd int) error {
	info, err := getTCPOptionBytes(fd, unix.TCP_INFO, infoLength)
	if err != nil {
		return err
	}
	if err := s.parseTCPInfo(info); err != nil {
		return err
	}
	var queued, unsent, unread uint32
	for _, number := range []struct {
		dst    *uint32
		option int
	}{{&s.SegmentSize, unix.TCP_MAXSEG}, {&s.Clock, unix.TCP_TIMESTAMP}} {
		if *number.dst, err = getTCPOption(fd, number.option); err != nil {
			return err
		}
	}
	s.Clock = s.withUnitBit(s.Clock) // release 8f31a87 passes the value to its kernel unchanged
	for _, length := range []struct {
		dst     *uint32
		request uint
	}{{&queued, unix.SIOCOUTQ}, {&unsent, unix.SIOCOUTQNSD}, {&unread, unix.SIOCINQ}} {
		n, err := unix.IoctlGetInt(fd, length.request)
		if err != nil {
			return os.NewSyscallError("ioctl", err)
		}
		*length.dst = uint32(n)
	}
	if s.ReceivedEnd, s.Received, err = readQueue(fd, receiveQueue, unread); err != nil {
		return err
	}
	if s.SendEnd, s.Sent, err = readQueue(fd, sendQueue, queued); err != nil {
		return err
	}
	s.Sent, s.Unsent = s.Sent[:queued-unsent], s.Sent[queued-unsent:]
	w, err := getTCPOptionBytes(fd, unix.TCP_REPAIR_WINDOW, int(unsafe.Sizeof(s.Window)))
	if err != nil {
		return err
	}
	for i, dst := range []*uint32{&s.Window.UpdatedBy, &s.Window.Send, &s.Window.Largest, &s.Window.Receive, &s.Window.Told} {
		*dst = binary.NativeEndian.Uint32(w[4*i:])
	}
	return nil
}

// readQueue returns the content of a queue, and the sequence number of its end.
func readQueue(fd, queueID int, size uint32) (end uint32, content []byte, err error) {
	if err = setTCPOption(fd, unix.TCP_REPAIR_QUEUE, queueID); err != nil {
		return 0, nil, err
	}
	if end, err = getTCPOption(fd, unix.TCP_QUEUE_SEQ); err != nil || size == 0 {
		return end, nil, err
	}
	content = make([]byte, size)
	n, _, err := unix.Recvfrom(fd, content, unix.MSG_PEEK|unix.MSG_DONTWAIT)
	if err == nil && n != len(content) {
		return end, nil, fmt.Errorf("read TCP queue: got %d of %d bytes", n, size)
	}
	return end, content, os.NewSyscallError("recvfrom", err)
}

// clockLeadMillis is how far the restored timestamp clock is set ahead of the old one. Over IPv6,
// the old kernel still sends delayed ACKs after the address has moved. The peer would then discard
// segments with an older timestamp, and wait a second for them.
const clockLeadMillis = 1000

// writeState restores the state in a new socket.
func (s *Socket) writeState(fd, family int) error {
	level, transparent, freebind := unix.SOL_IP, unix.IP_TRANSPARENT, unix.IP_FREEBIND
	if family == unix.AF_INET6 {
		level, transparent, freebind = unix.SOL_IPV6, unix.IPV6_TRANSPARENT, unix.IPV6_FREEBIND
	}
	startSeq := func(end uint32, queued ...[]byte) int {
		for _, b := range queued {
			end -= uint32(len(b))
		}
		return int(int32(end))
	}
	for _, step := range []struct{ level, option, value int }{
		{unix.SOL_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_ON},
		{level, freebind, 1},
		{level, transparent, 1}, // needed to connect from an address that is not on this machine
		{unix.SOL_TCP, unix.TCP_REPAIR_QUEUE, receiveQueue},
		{unix.SOL_TCP, unix.TCP_QUEUE_SEQ, startSeq(s.ReceivedEnd, s.Received)},
		{unix.SOL_TCP, unix.TCP_REPAIR_QUEUE, sendQueue},
		{unix.SOL_TCP, unix.TCP_QUEUE_SEQ, startSeq(s.SendEnd, s.Sent, s.Unsent)},
	} {
		if err := unix.SetsockoptInt(fd, step.level, step.option, step.value); err != nil {
			return fmt.Errorf("set socket option %d at level %d: %w", step.option, step.level, err)
		}
	}
	if err := unix.Bind(fd, sockaddr(s.Local)); err != nil {
		return os.NewSyscallError("bind", err)
	}
	if err := unix.Connect(fd, sockaddr(s.Peer)); err != nil { // sends nothing in repair mode
		return os.NewSyscallError("connect", err)
	}
	if err := unix.SetsockoptString(fd, unix.SOL_TCP, unix.TCP_REPAIR_OPTIONS, string(s.repairOptions())); err != nil {
		return os.NewSyscallError("setsockopt", err)
	}
	if s.Stamped {
		ahead := uint32(clockLeadMillis)
		if s.Microseconds {
			ahead *= 1000
		}
		if err := setTCPOption(fd, unix.TCP_TIMESTAMP, int(int32(s.withUnitBit(s.Clock+ahead)))); err != nil {
			return err
		}
	}
	if err := restoreQueue(fd, receiveQueue, unix.SO_RCVBUFFORCE, s.Received); err != nil {
		return err
	}
	if err := restoreQueue(fd, sendQueue, unix.SO_SNDBUFFORCE, s.Sent); err != nil {
		return err
	}
	var w []byte
	for _, n := range []uint32{s.Window.UpdatedBy, s.Window.Send, s.Window.Largest, s.Window.Receive, s.Window.Told} {
		w = binary.NativeEndian.AppendUint32(w, n)
	}
	return os.NewSyscallError("setsockopt", unix.SetsockoptString(fd, unix.SOL_TCP, unix.TCP_REPAIR_WINDOW, string(w)))
}

// maxWriteSize limits each write in repair mode, because the kernel turns it into one packet.
const maxWriteSize = 32 << 10

// restoreQueue restores the content of a queue.
func restoreQueue(fd, queueID, bufferOption int, content []byte) error {
	if len(content) == 0 {
		return nil
	}
	if err := setTCPOption(fd, unix.TCP_REPAIR_QUEUE, queueID); err != nil {
		return err
	}
	if len(content) > maxWriteSize/4 {
		// Allow for the packet overhead. Once the buffer size is unlocked, the kernel resumes
		// tuning it.
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, bufferOption, 2*len(content)+4*maxWriteSize)
		defer unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK, 0)
	}
	for len(content) > 0 {
		n, err := unix.SendmsgN(fd, content[:min(len(content), maxWriteSize)], nil, nil, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL)
		if err != nil {
			return os.NewSyscallError("sendmsg", err)
		}
		content = content[n:]
	}
	return nil
}

func setTCPOption(fd, option, value int) error {
	return os.NewSyscallError("setsockopt", unix.SetsockoptInt(fd, unix.SOL_TCP, option, value))
}

func getTCPOption(fd, option int) (uint32, error) {
	n, err := unix.GetsockoptInt(fd, unix.SOL_TCP, option)
	return uint32(n), os.NewSyscallError("getsockopt", err)
}

// getTCPOptionBytes returns a TCP socket option that is not an integer.
func getTCPOptionBytes(fd, option, size int) ([]byte, error) {
	b := make([]byte, size)
	length := uint32(size)
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_TCP, uintptr(option), uintptr(unsafe.Pointer(&b[0])), uintptr(unsafe.Pointer(&length)), 0)
	if errno != 0 {
		return nil, os.NewSyscallError("getsockopt", errno)
	}
	return b[:length], nil
}

// socketAddrs returns the local and peer addresses of a connection.
func socketAddrs(fd int) (local, peer netip.AddrPort, err error) {
	localAddr, err := unix.Getsockname(fd)
	if err != nil {
		return local, peer, os.NewSyscallError("getsockname", err)
	}
	peerAddr, err := unix.Getpeername(fd)
	return addrPort(localAddr), addrPort(peerAddr), os.NewSyscallError("getpeername", err)
}

func addrPort(sa unix.Sockaddr) netip.AddrPort {
	switch sa := sa.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(sa.Addr), uint16(sa.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(sa.Addr).Unmap(), uint16(sa.Port))
	}
	return netip.AddrPort{}
}

func sockaddr(a netip.AddrPort) unix.Sockaddr {
	if a.Addr().Is4() {
		return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
	}
	return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
}
