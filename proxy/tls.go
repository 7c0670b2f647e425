package proxy

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"time"
)

// tlsConn is a TLS connection that belongs to a loop. crypto/tls works between two buffers in
// memory and never sees the socket, which the loop reads and writes like any other. So TLS
// needs no system call, goroutine or wake-up of its own. This relies on two facts: a read of a
// tls.Conn that has timed out may be repeated (see its SetReadDeadline), and writes to a buffer
// cannot fail.
type tlsConn struct {
	conn      *tls.Conn
	transport tlsTransport
	readState tlsReadState
}

// tlsReadState is how the data of a peer ended.
type tlsReadState uint8

const (
	tlsOpen    tlsReadState = iota // it has not, as far as is known
	tlsClosed                      // with a TLS alert, or with the end of the connection
	tlsCorrupt                     // with an invalid record
)

// tlsTransport is the connection that a tls.Conn uses: the socket during the handshake, for which a
// goroutine waits, and two buffers afterwards.
type tlsTransport struct {
	net.Conn                // nil once a loop has it
	in              []byte  // received, and not yet taken by conn
	out             []byte  // records from conn that are not written yet
	cpuTicket       *ticket // permission to calculate, see tlsAcceptor.turn
	handshakeTicket *ticket // a client whose handshake is not finished; nil: a node, or a client that is served
	handshakeBytes  int     // bytes received during the handshake
}

// maxHandshakeBytes bounds what a client may send in a handshake, in bytes. A chain of certificates
// takes some 10 KB; crypto/tls itself would accept 64 KB, and 256 KB of certificates.
const maxHandshakeBytes = 32 << 10

func (w *tlsTransport) Read(b []byte) (int, error) {
	if w.Conn != nil {
		n, err := w.Conn.Read(b)
		if w.handshakeBytes += n; w.handshakeTicket != nil && w.handshakeBytes > maxHandshakeBytes {
			return 0, errors.New("the client's part of the handshake is too long")
		}
		return n, err
	}
	if len(w.in) == 0 {
		return 0, os.ErrDeadlineExceeded
	}
	n := copy(b, w.in)
	w.in = w.in[n:]
	return n, nil
}

func (w *tlsTransport) Write(b []byte) (int, error) {
	if w.Conn != nil {
		w.releaseCPU()
		return w.Conn.Write(b)
	}
	w.out = append(w.out, b...)
	return len(b), nil
}

// SetWriteDeadline is called by CloseWrite.
func (w *tlsTransport) SetWriteDeadline(t time.Time) error {
	if w.Conn != nil {
		return w.Conn.SetWriteDeadline(t)
	}
	return nil
}

// maxTLSBuffered bounds what a tls.Conn holds between two reads: the beginning of a record, and what
// it received with the handshake, of which no message is longer than 64 KiB.
const maxTLSBuffered = 96 << 10

// detach takes the socket away when the handshake is finished: from now on a loop owns its
// descriptor. It returns data that arrived together with the end of the handshake, because no
// event will announce that.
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

// ensureTLSBuffer allocates the buffer for records.
func (l *loop) ensureTLSBuffer() {
	if l.tlsBuf == nil {
		l.tlsBuf = make([]byte, tlsBufferSize)
	}
}

// tlsBufferSize is the size of the buffer for TLS records; one per loop.
const tlsBufferSize = 128 << 10

// maxTLSControlBytes bounds what TLS itself may have to send to a peer that gets nothing else.
const maxTLSControlBytes = 4 << 10

// decrypt decrypts what was received.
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
	t.readState = tlsCorrupt // more than can have been received, see maxTLSBuffered
	return n
}

// encrypt returns p as TLS records. They are valid until the next call.
func (l *loop) encrypt(t *tlsConn, p []byte) []byte {
	// The answer to a key update by the peer may still be due (RFC 8446, section 4.6.3: before
	// the next application data).
	t.transport.out = append(l.tlsBuf[:0], t.transport.out...)
	t.conn.Write(p) // fails only after CloseWrite
	p = t.transport.out
	if cap(p) > cap(l.tlsBuf) {
		l.tlsBuf = p[:cap(p)]
	}
	t.transport.out = nil
	return p
}

// maxTLSRecordSize is the maximum content of a record (RFC 8446, section 5.1).
const maxTLSRecordSize = 16 << 10

// sendCloseNotify tells a peer that nothing more will come, so that the peer can distinguish this from
// a broken connection.
func (t *tlsConn) sendCloseNotify(fd int) {
	t.conn.CloseWrite()
	if len(t.transport.out) > 0 { // only the first call sends the alert
		rawWrite(fd, t.transport.out)
		t.transport.out = nil
	}
}
