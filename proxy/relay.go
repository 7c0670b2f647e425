package proxy

import (
	"bytes"
	"errors"
	"maps"
	"net/netip"
	"os"
	"sync"
	"syscall"
)

// A TLS connection belongs to the process that has its keys. When its client moves to a
// successor, this process keeps the connection and relays its content over a pair of sockets.
// The successor gets the other end and treats it like any client's socket. At the next handover
// that end moves on and the relay stays, so there is never more than one relay on the way.

// relay is the TLS connection of a client that a successor serves. It belongs to its loop.
type relay struct {
	fd  int // the client's socket
	tls *secure
	own int // this process' end of the pair

	in  []byte // from the client, not yet taken by the pair
	out []byte // records for the client, not yet taken by its socket

	clientLeaves, sessionLeaves bool // that side has closed; earlier data may still be unread

	heard bool // nothing more comes from the client, and its session knows
	deaf  bool // the client receives nothing more
	over  bool // the session has ended
}

// via describes the connection of a client whose TLS another process handles.
type via struct {
	Process int            `json:"Process"` // its pid
	Local   netip.AddrPort `json:"Local"`   // the ends of the client's connection
	Peer    netip.AddrPort `json:"Peer"`
}

// ends returns the local and the remote address of a client's connection.
func (s *session) ends() via {
	if s.via != nil {
		return *s.via
	}
	return via{os.Getpid(), localAddress(s.fd), peerAddress(s.fd)}
}

// viaProcess counts the clients whose TLS another process handles, by that process.
type viaProcess struct {
	mu      sync.Mutex
	clients map[int]int
}

func (v *viaProcess) add(s *session, n int) {
	if s.via == nil {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.clients[s.via.Process] += n; v.clients[s.via.Process] == 0 {
		delete(v.clients, s.via.Process)
	}
}

func (v *viaProcess) now() map[int]int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.clients)
}

// relay takes over the TLS connection of a session that has moved.
func (l *loop) relay(r *relay) {
	l.relays++
	l.p.relays.Add(1)
	_, err := l.adopt(r.fd, nil, nil)
	_, errOwn := l.adopt(r.own, nil, nil)
	l.slots[r.fd].r, l.slots[r.own].r = r, r
	if errors.Join(err, errOwn) != nil {
		l.endRelay(r)
	}
}

// endRelay ends a relay, and with it the client's connection and that of its session.
func (l *loop) endRelay(r *relay) {
	if len(r.out) == 0 {
		r.tls.farewell(r.fd)
	}
	l.drop(r.fd)
	l.drop(r.own)
	l.relays--
	l.p.relays.Add(-1)
}

// relayEvent forwards what has arrived, up to one buffer in each direction.
func (l *loop) relayEvent(r *relay, fd int, ev uint32) {
	if ev&evGone != 0 {
		r.clientLeaves, r.sessionLeaves = r.clientLeaves || fd == r.fd, r.sessionLeaves || fd == r.own
	}
	l.relayIn(r)
	l.relayOut(r)
	if len(r.out) == 0 && r.over || r.deaf && r.heard {
		l.endRelay(r)
	}
}

// relayIn forwards data from the client to its session. It reads no more until the session has
// taken everything.
func (l *loop) relayIn(r *relay) {
	if r.in = r.write(r.own, r.in); len(r.in) > 0 || r.heard {
		return
	}
	n, full, errno := l.readFrom(r.fd, r.tls, l.buf)
	switch {
	case errno == syscall.EAGAIN:
		return
	case n == 0:
		r.hangUp()
		r.deaf = r.deaf || errno != 0
		return
	}
	r.in = bytes.Clone(r.write(r.own, l.buf[:n]))
	if full || r.clientLeaves {
		l.poll.again(r.fd, l.slots[r.fd].gen)
	}
}

// hangUp tells the session that its client sends no more. Earlier commands are still answered.
func (r *relay) hangUp() {
	r.heard = true
	shutdownWrite(r.own)
}

// relayOut forwards data from the session to its client.
func (l *loop) relayOut(r *relay) {
	if r.out = r.write(r.fd, r.out); len(r.out) > 0 || r.over {
		return
	}
	chunk := l.buf[:readBuffer/2]
	n, errno := rawRead(r.own, chunk)
	if errno == syscall.EAGAIN {
		return
	}
	if r.over = n == 0; r.over {
		return
	}
	r.out = bytes.Clone(r.write(r.fd, l.seal(r.tls, chunk[:n])))
	if n == len(chunk) || r.sessionLeaves {
		l.poll.again(r.own, l.slots[r.own].gen)
	}
}

// write writes b to one side and returns what that did not take. An event tells when to
// continue. If the side is closed, the data is discarded.
func (r *relay) write(fd int, b []byte) (rest []byte) {
	for len(b) > 0 && !(fd == r.fd && r.deaf) {
		n, errno := rawWrite(fd, b)
		switch {
		case errno == syscall.EAGAIN:
			return b
		case errno != 0 && fd == r.fd:
			r.deaf = true
		case errno != 0:
			r.heard = true
			return nil
		}
		b = b[n:]
	}
	return nil
}

// HangUp ends the relayed clients as if each had closed its side: earlier commands are still
// answered.
func (p *Proxy) HangUp() {
	p.everyLoop(func(l *loop) {
		for fd := range l.slots {
			if r := l.slots[fd].r; r != nil && !r.heard {
				r.in = nil
				r.hangUp()
			}
		}
	})
}
