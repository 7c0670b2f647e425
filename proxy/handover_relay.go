package proxy

import (
	"bytes"
	"errors"
	"maps"
	"net/netip"
	"os"
	"sync"
	"syscall"

	"holdfast/proxy/internal/snapshot"
	"holdfast/proxy/internal/sys"
	"holdfast/proxy/internal/tlsio"
)

// A TLS connection cannot leave the process that has its keys. When a TLS client is handed over,
// the old process keeps the connection and relays the plaintext over a socket pair. The new process
// gets the other end and treats it like any client socket. Later handovers pass that end on and
// leave the relay where it is, so a client never has more than one relay.

// relay forwards between a TLS client and its session in a newer process. It is owned by one loop.
type relay struct {
	clientFD int // the client's socket
	tls      *tlsio.Conn
	pairFD   int // this process' end of the socket pair

	toSession []byte // plaintext from the client, not yet written to pairFD
	toClient  []byte // TLS records, not yet written to clientFD

	clientClosed, sessionClosed bool // that side has closed, but may still have unread data

	clientEOF   bool // the client's input has ended, and the session has been notified
	writeClosed bool // the client can no longer receive data
	sessionEOF  bool // the session's output has ended
}

// endpoints returns the local and the remote address of a client's connection.
func (s *session) endpoints() snapshot.Endpoints {
	if s.extras().relayedBy != nil {
		return *s.extras().relayedBy
	}
	return snapshot.Endpoints{Process: os.Getpid(), Local: sys.LocalAddress(s.fd), Peer: s.peer()}
}

// peer returns the client's address. It is invalid once the client has reset the connection.
func (s *session) peer() netip.AddrPort {
	switch extra := s.extras(); {
	case extra.relayedBy != nil:
		return extra.relayedBy.Peer
	case extra.proxiedPeer != nil:
		return *extra.proxiedPeer
	}
	return sys.PeerAddress(s.fd)
}

// relayedClientCounts counts the clients whose TLS another process handles, by that process.
type relayedClientCounts struct {
	mu    sync.Mutex
	byPID map[int]int
}

func (counts *relayedClientCounts) add(s *session, n int) {
	if s.extras().relayedBy == nil {
		return
	}
	counts.mu.Lock()
	defer counts.mu.Unlock()
	if counts.byPID[s.extras().relayedBy.Process] += n; counts.byPID[s.extras().relayedBy.Process] == 0 {
		delete(counts.byPID, s.extras().relayedBy.Process)
	}
}

func (counts *relayedClientCounts) snapshot() map[int]int {
	counts.mu.Lock()
	defer counts.mu.Unlock()
	return maps.Clone(counts.byPID)
}

// startRelay starts relaying for a TLS session that has been detached.
func (l *loop) startRelay(r *relay) {
	l.proxy.relays.Add(1)
	_, err := l.registerFD(r.clientFD, nil, nil)
	_, pairErr := l.registerFD(r.pairFD, nil, nil)
	l.relays[r.clientFD], l.relays[r.pairFD] = r, r
	if errors.Join(err, pairErr) != nil {
		l.closeRelay(r)
	}
}

// closeRelay closes both the client's connection and the socket pair to its session.
func (l *loop) closeRelay(r *relay) {
	if len(r.toClient) == 0 {
		r.tls.SendCloseNotify(r.clientFD)
	}
	l.closeAndUnregisterFD(r.clientFD)
	l.closeAndUnregisterFD(r.pairFD)
	delete(l.relays, r.clientFD)
	delete(l.relays, r.pairFD)
	l.proxy.relays.Add(-1)
}

// onRelayEvent forwards up to one buffer of data in each direction.
func (l *loop) onRelayEvent(r *relay, fd int, ev uint32) {
	if ev&sys.EventPeerClosed != 0 {
		r.clientClosed, r.sessionClosed = r.clientClosed || fd == r.clientFD, r.sessionClosed || fd == r.pairFD
	}
	l.relayFromClient(r)
	l.relayToClient(r)
	if len(r.toClient) == 0 && r.sessionEOF || r.writeClosed && r.clientEOF {
		l.closeRelay(r)
	}
}

// relayFromClient forwards data from the client to its session. It reads more only after all
// earlier data has been written.
func (l *loop) relayFromClient(r *relay) {
	if r.toSession = r.write(r.pairFD, r.toSession); len(r.toSession) > 0 || r.clientEOF {
		return
	}
	n, full, errno := l.readFrom(r.clientFD, r.tls, l.buf)
	switch {
	case errno == syscall.EAGAIN:
		return
	case n == 0:
		r.forwardEOF()
		r.writeClosed = r.writeClosed || errno != 0
		return
	}
	r.toSession = bytes.Clone(r.write(r.pairFD, l.buf[:n]))
	if full || r.clientClosed {
		l.poller.Rearm(r.clientFD, l.slots[r.clientFD].gen)
	}
}

// forwardEOF signals the end of the client's input to the session. Earlier commands are still
// answered.
func (r *relay) forwardEOF() {
	r.clientEOF = true
	sys.ShutdownWrite(r.pairFD)
}

// relayToClient forwards data from the session to its client.
func (l *loop) relayToClient(r *relay) {
	if r.toClient = r.write(r.clientFD, r.toClient); len(r.toClient) > 0 || r.sessionEOF {
		return
	}
	chunk := l.buf[:readBufferSize/2]
	n, errno := sys.Read(r.pairFD, chunk)
	if errno == syscall.EAGAIN {
		return
	}
	if r.sessionEOF = n == 0; r.sessionEOF {
		return
	}
	r.toClient = bytes.Clone(r.write(r.clientFD, r.tls.Encrypt(chunk[:n], &l.tlsBuf)))
	if n == len(chunk) || r.sessionClosed {
		l.poller.Rearm(r.pairFD, l.slots[r.pairFD].gen)
	}
}

// write writes b to fd and returns the unwritten rest. The caller continues on the next event. If
// that side is closed, the data is discarded.
func (r *relay) write(fd int, b []byte) (rest []byte) {
	for len(b) > 0 && !(fd == r.clientFD && r.writeClosed) {
		n, errno := sys.Write(fd, b)
		switch {
		case errno == syscall.EAGAIN:
			return b
		case errno != 0 && fd == r.clientFD:
			r.writeClosed = true
		case errno != 0:
			r.clientEOF = true
			return nil
		}
		b = b[n:]
	}
	return nil
}

// CloseRelays disconnects the relayed clients as if each had closed its side of the connection.
// Earlier commands are still answered.
func (p *Proxy) CloseRelays() {
	p.runOnAllLoops(func(l *loop) {
		for _, r := range l.relays {
			if !r.clientEOF {
				r.toSession = nil
				r.forwardEOF()
			}
		}
	})
}
