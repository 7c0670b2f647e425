//go:build linux

package lan

import (
	"bufio"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
)

// Port is the port on which Host.Serve listens, on all addresses of the host.
const Port = 6379

// Server replies to every line with its name.
type Server struct {
	name     string
	listener net.Listener

	mu     sync.Mutex
	conns  map[net.Conn]bool
	closed bool
}

// Serve starts a Server on l. The caller must Close it.
func Serve(l net.Listener, name string) *Server {
	s := &Server{name: name, listener: l, conns: make(map[net.Conn]bool)}
	go s.acceptLoop()
	return s
}

// Serve runs a Server on the host until the test ends.
func (h *Host) Serve(tb testing.TB) *Server {
	tb.Helper()
	l, err := h.Listen("tcp", ":6379")
	must(tb, err)
	s := Serve(l, h.Name)
	tb.Cleanup(s.Close)
	return s
}

// acceptLoop runs until the listener is closed.
func (s *Server) acceptLoop() {
	for {
		conn, err := s.listener.Accept()
		if err != nil {
			return
		}
		s.mu.Lock()
		if s.closed {
			conn.Close()
		} else {
			s.conns[conn] = true
			go s.serveConn(conn)
		}
		s.mu.Unlock()
	}
}

// serveConn serves one client until either side closes the connection.
func (s *Server) serveConn(conn net.Conn) {
	lines := bufio.NewScanner(conn)
	for lines.Scan() {
		if _, err := conn.Write([]byte(s.name + "\n")); err != nil {
			break
		}
	}
	conn.Close()
	s.mu.Lock()
	delete(s.conns, conn)
	s.mu.Unlock()
}

// ResetConns resets the connections whose local address is in addrs.
func (s *Server) ResetConns(addrs []netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for conn := range s.conns {
		localAddr := conn.LocalAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
		if slices.Contains(addrs, localAddr) {
			_ = conn.(*net.TCPConn).SetLinger(0)
			conn.Close()
		}
	}
}

// Close closes the listener and all connections.
func (s *Server) Close() {
	s.listener.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for conn := range s.conns {
		conn.Close()
	}
}
