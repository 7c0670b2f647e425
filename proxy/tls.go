package proxy

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"holdfast/proxy/internal/sys"
)

// tlsConn is a TLS connection owned by a loop. crypto/tls operates on two in-memory buffers and
// never sees the socket, which the loop reads and writes like any other. TLS therefore needs no
// additional system calls, goroutines or wake-ups. This relies on two facts: a tls.Conn read that
// has timed out can be retried (see its SetReadDeadline), and writes to a buffer cannot fail.
type tlsConn struct {
	conn      *tls.Conn
	transport tlsTransport
	readState tlsReadState
}

// tlsReadState is whether and how the peer's data stream has ended.
type tlsReadState uint8

const (
	tlsOpen    tlsReadState = iota // not ended, as far as is known
	tlsClosed                      // ended by a TLS alert or EOF
	tlsCorrupt                     // ended by an invalid record
)

// tlsTransport is the net.Conn underneath a tls.Conn. During the handshake, which runs in its own
// goroutine, it uses the socket. Once a loop owns the connection, it uses two buffers.
type tlsTransport struct {
	net.Conn                // nil once a loop owns the socket
	in              []byte  // ciphertext that the tls.Conn has not read yet
	out             []byte  // records from the tls.Conn that are not written to the socket yet
	cpuTicket       *ticket // permission to use a CPU; see tlsAcceptor.acquireCPU
	handshakeTicket *ticket // set during a client's handshake; nil afterwards, and for nodes
	handshakeBytes  int     // bytes received during the handshake
}

// maxHandshakeBytes limits how much a client may send during the handshake. A certificate chain
// takes about 10 KB; crypto/tls itself would accept 64 KB, plus 256 KB of certificates.
const maxHandshakeBytes = 32 << 10

func (tr *tlsTransport) Read(b []byte) (int, error) {
	if tr.Conn != nil {
		n, err := tr.Conn.Read(b)
		if tr.handshakeBytes += n; tr.handshakeTicket != nil && tr.handshakeBytes > maxHandshakeBytes {
			return 0, errors.New("the client sent too much data during the handshake")
		}
		return n, err
	}
	if len(tr.in) == 0 {
		return 0, os.ErrDeadlineExceeded
	}
	n := copy(b, tr.in)
	tr.in = tr.in[n:]
	return n, nil
}

func (tr *tlsTransport) Write(b []byte) (int, error) {
	if tr.Conn != nil {
		tr.releaseCPU()
		return tr.Conn.Write(b)
	}
	tr.out = append(tr.out, b...)
	return len(b), nil
}

// SetWriteDeadline is called by CloseWrite.
func (tr *tlsTransport) SetWriteDeadline(t time.Time) error {
	if tr.Conn != nil {
		return tr.Conn.SetWriteDeadline(t)
	}
	return nil
}

// maxTLSBuffered is the most that a tls.Conn can buffer between two reads: a partial record, plus
// data received during the handshake, whose messages are at most 64 KiB.
const maxTLSBuffered = 96 << 10

// detach disconnects the tls.Conn from the socket after the handshake, so that a loop can own the
// descriptor. It returns any data that arrived with the end of the handshake, because no event will
// announce it.
func (t *tlsConn) detach() (earlyData []byte, err error) {
	t.transport.Conn = nil
	chunk := make([]byte, 4<<10)
	for {
		n, err := t.conn.Read(chunk)
		earlyData = append(earlyData, chunk[:n]...)
		switch {
		case err == nil:
		case errors.Is(err, os.ErrDeadlineExceeded):
			return earlyData, nil
		case err == io.EOF:
			t.readState = tlsClosed
			return earlyData, nil
		default:
			return nil, err
		}
	}
}

// ensureTLSBuffer allocates the loop's buffer for TLS records on first use.
func (l *loop) ensureTLSBuffer() {
	if l.tlsBuf == nil {
		l.tlsBuf = make([]byte, tlsBufferSize)
	}
}

// tlsBufferSize is the size of the buffer for TLS records; one per loop.
const tlsBufferSize = 128 << 10

// maxTLSControlBytes limits the TLS control messages that may accumulate for a peer while no
// application data is sent to it.
const maxTLSControlBytes = 4 << 10

// decrypt decrypts ciphertext into buf and returns the number of plaintext bytes.
func (t *tlsConn) decrypt(ciphertext, buf []byte) (n int) {
	t.transport.in = ciphertext
	defer func() { t.transport.in = nil }()
	for n < len(buf) {
		k, err := t.conn.Read(buf[n:])
		switch n += k; {
		case err == nil:
		case errors.Is(err, os.ErrDeadlineExceeded):
			return n
		case err == io.EOF:
			t.readState = tlsClosed
			return n
		default:
			t.readState = tlsCorrupt
			return n
		}
	}
	t.readState = tlsCorrupt // more plaintext than can have been received; see maxTLSBuffered
	return n
}

// encrypt returns p as TLS records. They are valid until the next call.
func (l *loop) encrypt(t *tlsConn, p []byte) []byte {
	// A response to the peer's key update may still be unsent. It must precede the next application
	// data (RFC 8446, section 4.6.3).
	t.transport.out = append(l.tlsBuf[:0], t.transport.out...)
	t.conn.Write(p) // fails only after CloseWrite
	p = t.transport.out
	if cap(p) > cap(l.tlsBuf) {
		l.tlsBuf = p[:cap(p)]
	}
	t.transport.out = nil
	return p
}

// maxTLSRecordSize is the maximum plaintext size of a record (RFC 8446, section 5.1).
const maxTLSRecordSize = 16 << 10

// sendCloseNotify sends the close_notify alert, so that the peer can distinguish a normal close
// from a broken connection.
func (t *tlsConn) sendCloseNotify(fd int) {
	t.conn.CloseWrite()
	if len(t.transport.out) > 0 { // only the first call sends the alert
		sys.Write(fd, t.transport.out)
		t.transport.out = nil
	}
}
