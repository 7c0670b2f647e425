// Package tlsio lets an event loop use TLS on a non-blocking socket.
//
// A handshake runs in its own goroutine over a [Transport]; [Acceptor] does that for clients.
// [Detach] then turns the result into a [Conn], where crypto/tls operates on two in-memory buffers
// and never sees the socket. TLS therefore needs no additional system calls, goroutines or
// wake-ups. This relies on two facts: a tls.Conn read that has timed out can be retried (see its
// SetReadDeadline), and writes to a buffer cannot fail.
package tlsio

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"holdfast/proxy/internal/sys"
)

// Conn is the TLS state of a socket that a loop owns. It is not safe for concurrent use.
type Conn struct {
	conn      *tls.Conn
	transport *Transport
	readState readState
	unsent    []byte // the unwritten rest of a partially written record
}

// Buffer is scratch space for TLS records, shared by the connections of one loop. The zero value is
// ready to use, and allocates on first use.
type Buffer struct{ records []byte }

func (b *Buffer) get() []byte {
	if b.records == nil {
		b.records = make([]byte, 128<<10)
	}
	return b.records
}

// readState is whether and how the peer's data stream has ended.
type readState uint8

const (
	tlsOpen    readState = iota // not ended, as far as is known
	tlsClosed                   // ended by a TLS alert or EOF
	tlsCorrupt                  // ended by an invalid record
)

// Transport is the net.Conn underneath a tls.Conn. During the handshake, which runs in its own
// goroutine, it uses the socket. Once a loop owns the connection, it uses two buffers.
type Transport struct {
	net.Conn                // nil once a loop owns the socket
	in              []byte  // ciphertext that the tls.Conn has not read yet
	out             []byte  // records from the tls.Conn that are not written to the socket yet
	cpuTicket       *ticket // permission to use a CPU; see Acceptor.acquireCPU
	handshakeTicket *ticket // set during a client's handshake; nil afterwards, and for nodes
	handshakeBytes  int     // bytes received during the handshake
}

// maxHandshakeBytes limits how much a client may send during the handshake. A certificate chain
// takes about 10 KB; crypto/tls itself would accept 64 KB, plus 256 KB of certificates.
const maxHandshakeBytes = 32 << 10

func (tr *Transport) Read(b []byte) (int, error) {
	if tr.Conn != nil {
		n, err := tr.Conn.Read(b)
		tr.handshakeBytes += n
		if tr.handshakeTicket != nil && tr.handshakeBytes > maxHandshakeBytes {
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

func (tr *Transport) Write(b []byte) (int, error) {
	if tr.Conn != nil {
		tr.releaseCPU()
		return tr.Conn.Write(b)
	}
	tr.out = append(tr.out, b...)
	return len(b), nil
}

// Silent reports whether the peer has sent nothing during the handshake.
func (tr *Transport) Silent() bool { return tr.handshakeBytes == 0 }

// SetWriteDeadline is called by CloseWrite.
func (tr *Transport) SetWriteDeadline(t time.Time) error {
	if tr.Conn != nil {
		return tr.Conn.SetWriteDeadline(t)
	}
	return nil
}

// MaxBuffered is the most that a tls.Conn can buffer between two reads: a partial record, plus
// data received during the handshake, whose messages are at most 64 KiB.
const MaxBuffered = 96 << 10

// Detach disconnects conn, which must use a Transport, from the socket after the handshake, so that
// a loop can own the descriptor. It returns any data that arrived with the end of the handshake,
// because no event will announce it.
func Detach(conn *tls.Conn) (t *Conn, earlyData []byte, err error) {
	t = &Conn{conn: conn, transport: conn.NetConn().(*Transport)}
	t.transport.Conn = nil
	chunk := make([]byte, 4<<10)
	for {
		n, err := t.conn.Read(chunk)
		earlyData = append(earlyData, chunk[:n]...)
		switch {
		case err == nil:
		case errors.Is(err, os.ErrDeadlineExceeded):
			return t, earlyData, nil
		case err == io.EOF:
			t.readState = tlsClosed
			return t, earlyData, nil
		default:
			return nil, nil, err
		}
	}
}

// maxControlBytes limits the TLS control messages that may accumulate for a peer while no
// application data is sent to it.
const maxControlBytes = 4 << 10

// Read reads from the socket and decrypts into buf, which must be larger than MaxBuffered. full
// reports that more data may be available for which no event will arrive. At EOF, both n and errno
// are 0.
func (t *Conn) Read(fd int, buf []byte, scratch *Buffer) (n int, full bool, errno syscall.Errno) {
	records := scratch.get()
	readSize := min(len(records), len(buf)-MaxBuffered)
	for t.readState == tlsOpen {
		got, errno := sys.Read(fd, records[:readSize])
		if errno != 0 {
			return 0, false, errno
		}
		n = t.decrypt(records[:got], buf)
		if got == 0 {
			t.readState = max(t.readState, tlsClosed)
		}
		if len(t.transport.out) > maxControlBytes {
			t.readState = tlsCorrupt
		}
		if n > 0 {
			return n, got == readSize || t.readState != tlsOpen, 0
		}
	}
	if t.readState == tlsCorrupt {
		return 0, false, syscall.EPROTO
	}
	return 0, false, 0
}

// Ended reports whether the peer's data stream is known to have ended.
func (t *Conn) Ended() bool { return t.readState != tlsOpen }

// decrypt decrypts ciphertext into buf and returns the number of plaintext bytes.
func (t *Conn) decrypt(ciphertext, buf []byte) (n int) {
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
	t.readState = tlsCorrupt // more plaintext than can have been received; see MaxBuffered
	return n
}

// Encrypt returns p as TLS records. They are valid until the next use of scratch.
func (t *Conn) Encrypt(p []byte, scratch *Buffer) []byte {
	// A response to the peer's key update may still be unsent. It must precede the next application
	// data (RFC 8446, section 4.6.3).
	t.transport.out = append(scratch.get()[:0], t.transport.out...)
	t.conn.Write(p) // fails only after CloseWrite
	p = t.transport.out
	if cap(p) > cap(scratch.records) {
		scratch.records = p[:cap(p)]
	}
	t.transport.out = nil
	return p
}

// MaxRecordSize is the maximum plaintext size of a record (RFC 8446, section 5.1).
const MaxRecordSize = 16 << 10

// WriteRecord writes at most one record, and returns how many bytes of b were consumed. It only
// creates the record if the socket has room for all of it, because with a partial record it would
// be unknown what the peer will execute. If the socket still accepts only part of it, because the
// kernel is short of memory, the record counts as sent and the next call writes the rest instead.
func (t *Conn) WriteRecord(fd int, b []byte, scratch *Buffer) (n int, full bool, errno syscall.Errno) {
	if len(t.unsent) == 0 {
		if !sys.Writable(fd) {
			return 0, true, 0
		}
		n = min(len(b), MaxRecordSize)
		t.unsent = t.Encrypt(b[:n], scratch)
	}
	written, errno := sys.Write(fd, t.unsent)
	if errno != 0 && errno != syscall.EAGAIN {
		t.unsent = nil
		return 0, true, errno
	}
	t.unsent = t.unsent[written:]
	if len(t.unsent) == 0 {
		t.unsent = nil
		return n, false, 0
	}
	t.unsent = bytes.Clone(t.unsent)
	return n, true, 0
}

// HasUnsent reports whether WriteRecord must be called to finish a record. t may be nil.
func (t *Conn) HasUnsent() bool { return t != nil && len(t.unsent) > 0 }

// SendCloseNotify sends the close_notify alert, so that the peer can distinguish a normal close
// from a broken connection.
func (t *Conn) SendCloseNotify(fd int) {
	t.conn.CloseWrite()
	if len(t.transport.out) > 0 { // only the first call sends the alert
		sys.Write(fd, t.transport.out)
		t.transport.out = nil
	}
}
