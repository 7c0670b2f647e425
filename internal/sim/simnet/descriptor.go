package simnet

import (
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"
)

// firstDescriptor leaves out the standard streams. All processes share one table of descriptors, so
// that passing one to another process is just Dup.
const firstDescriptor = 3

// file is an open file description: a socket or an eventfd, with one or more descriptors.
type file struct {
	socket    *Socket // nil for an eventfd
	signalled bool    // the eventfd's counter is not 0
	refs      int
	conn      *conn
	watches   []*watch
}

func (n *Net) newFile(s *Socket) *file {
	f := &file{socket: s}
	s.OnReady = f.ready
	return f
}

func (f *file) ready() {
	if f.conn != nil {
		f.conn.resume()
	}
	for _, w := range f.watches {
		w.ready()
	}
}

// open returns the lowest free descriptor for f, so that numbers are reused as soon as on Linux.
func (n *Net) open(f *file) int {
	f.refs++
	fd := firstDescriptor + slices.Index(n.files[firstDescriptor:], nil)
	if fd < firstDescriptor {
		fd, n.files = len(n.files), append(n.files, nil)
	}
	n.files[fd] = f
	return fd
}

// file returns the file of a descriptor. For a closed one, it reports the misuse and returns a
// broken socket.
func (n *Net) file(fd int) *file {
	if fd >= 0 && fd < len(n.files) && n.files[fd] != nil {
		return n.files[fd]
	}
	n.misuse("descriptor %d is used but not open", fd)
	return &file{socket: n.brokenSocket(syscall.EBADF)}
}

// brokenSocket returns a socket that belongs to no connection.
func (n *Net) brokenSocket(err syscall.Errno) *Socket {
	s := &Socket{net: n, host: &Host{}, broken: true, closed: true, err: err}
	s.peer = s
	return s
}

// close closes a descriptor. As on Linux, pollers watch the file until its last descriptor is
// closed.
func (n *Net) close(fd int) {
	f := n.file(fd)
	if f.refs == 0 {
		return
	}
	n.files[fd] = nil
	if f.refs--; f.refs > 0 {
		return
	}
	for _, w := range f.watches {
		w.removed = true
	}
	if f.watches = nil; f.socket != nil {
		f.socket.Close()
	}
}

// OpenDescriptors returns how many descriptors all processes have open.
func (n *Net) OpenDescriptors() (count int) {
	for _, f := range n.files {
		if f != nil {
			count++
		}
	}
	return count
}

// withSocket calls f with the socket of a descriptor.
func withSocket(fd int, f func(*Socket)) {
	current.mu.Lock()
	defer current.mu.Unlock()
	f(current.file(fd).socket)
}

// Read is recv(2). A loop may be descheduled before it.
func Read(fd int, b []byte) (int, syscall.Errno) {
	current.mu.Lock()
	defer current.mu.Unlock()
	f := current.file(fd)
	if len(f.watches) > 0 {
		f.watches[0].poller.maybeStall()
	}
	return f.socket.Read(b)
}

// Write is send(2). A loop is never descheduled before it: no program can prevent that its last
// check is then out of date.
func Write(fd int, b []byte) (int, syscall.Errno) {
	current.mu.Lock()
	defer current.mu.Unlock()
	f := current.file(fd)
	n, errno := f.socket.Write(b)
	if n > 0 && len(f.watches) > 0 && f.watches[0].poller.process.OnWrite != nil {
		f.watches[0].poller.process.OnWrite(f.socket, b[:n])
	}
	return n, errno
}

// Close is close(2).
func Close(fd int) {
	current.mu.Lock()
	defer current.mu.Unlock()
	current.close(fd)
}

// Dup is dup(2).
func Dup(fd int) int {
	current.mu.Lock()
	defer current.mu.Unlock()
	return current.open(current.file(fd))
}

// SocketPair is socketpair(2).
func SocketPair() (int, int) {
	n := current
	n.mu.Lock()
	defer n.mu.Unlock()
	h, r := &Host{Net: n}, n.Rand("socket pair")
	a, b := n.newSocket(h, 0, r), n.newSocket(h, 0, r)
	a.peer, b.peer = b, a
	return n.open(n.newFile(a)), n.open(n.newFile(b))
}

// Readable reports whether Read would not return EAGAIN.
func Readable(fd int) (ok bool) {
	withSocket(fd, func(s *Socket) { ok = len(s.in) > 0 || s.eof || s.broken })
	return ok
}

// Writable is poll(2) for POLLOUT.
func Writable(fd int) (ok bool) {
	withSocket(fd, func(s *Socket) { ok = s.writable(); s.wantsRoom = s.wantsRoom || !ok })
	return ok
}

// PeerClosed is a poll for POLLRDHUP.
func PeerClosed(fd int) (closed bool) {
	withSocket(fd, func(s *Socket) { closed = s.eof || s.broken })
	return closed
}

// UnackedBytes is the ioctl SIOCOUTQ.
func UnackedBytes(fd int) (n int) {
	withSocket(fd, func(s *Socket) { n = s.Unacked() })
	return n
}

// UnreadBytes is the ioctl SIOCINQ.
func UnreadBytes(fd int) (n int) {
	withSocket(fd, func(s *Socket) { n = len(s.in) })
	return n
}

// Retransmits returns tcpi_retransmits.
func Retransmits(fd int) (n int) {
	withSocket(fd, func(s *Socket) { n = s.retransmits })
	return n
}

// Addresses is getsockname(2) and getpeername(2).
func Addresses(fd int) (local, remote netip.AddrPort) {
	withSocket(fd, func(s *Socket) { local, remote = s.LocalAddr(), s.RemoteAddr() })
	return local, remote
}

// ShutdownWrite is shutdown(2) with SHUT_WR. Like any change of state, it causes an event.
func ShutdownWrite(fd int) {
	withSocket(fd, func(s *Socket) {
		s.CloseWrite()
		s.ready()
	})
}

// ResetOnClose sets SO_LINGER to 0.
func ResetOnClose(fd int) { withSocket(fd, func(s *Socket) { s.resetOnClose = true }) }

// SetUserTimeout sets TCP_USER_TIMEOUT.
func SetUserTimeout(fd int, d time.Duration) {
	withSocket(fd, func(s *Socket) {
		s.userTimeout = d
		s.send()
	})
}

// Listener is one process's descriptor of a listening socket.
type Listener struct {
	socket *listeningSocket
	closed bool
	resume chan struct{}
}

type listeningSocket struct {
	host    *Host
	port    uint16
	backlog []*Socket
	owners  []*Listener
}

// Listen binds an address of any host. If that is bound already, both listeners share the socket,
// as after a reload.
func Listen(address string) (*Listener, error) {
	n := current
	n.mu.Lock()
	defer n.mu.Unlock()
	addr, err := netip.ParseAddrPort(address)
	h := n.hosts[addr.Addr().String()]
	if err != nil || h == nil {
		return nil, syscall.EADDRNOTAVAIL
	}
	s := h.shared[addr.Port()]
	if s == nil {
		s = &listeningSocket{host: h, port: addr.Port()}
		h.shared[s.port] = s
		h.Listen(s.port, func(c *Socket) {
			s.backlog = append(s.backlog, c)
			for _, l := range s.owners {
				n.wake(l.resume)
			}
		})
	}
	l := &Listener{socket: s, resume: make(chan struct{}, 1)}
	s.owners = append(s.owners, l)
	return l, nil
}

// Addr returns the bound address.
func (l *Listener) Addr() string { return l.socket.host.Addr(l.socket.port) }

// Accept waits for a connection and returns its descriptor.
func (l *Listener) Accept() (int, error) {
	s, n := l.socket, l.socket.host.Net
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(s.backlog) == 0 && !l.closed {
		n.park(l.resume)
	}
	if l.closed {
		return -1, net.ErrClosed
	}
	c := s.backlog[0]
	s.backlog = s.backlog[1:]
	return n.open(n.newFile(c)), nil
}

// Close interrupts Accept. The last listener of a socket resets the connections in its backlog.
func (l *Listener) Close() {
	s, n := l.socket, l.socket.host.Net
	n.mu.Lock()
	defer n.mu.Unlock()
	if l.closed {
		return
	}
	l.closed = true
	n.wake(l.resume)
	if s.owners = slices.DeleteFunc(s.owners, func(o *Listener) bool { return o == l }); len(s.owners) == 0 {
		s.close()
	}
}

func (s *listeningSocket) close() {
	if s.host.shared[s.port] != s { // its process was killed
		return
	}
	s.host.StopListening(s.port)
	delete(s.host.shared, s.port)
	for _, c := range s.backlog {
		c.Reset()
	}
	s.backlog = nil
}
