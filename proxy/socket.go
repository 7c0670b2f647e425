package proxy

import (
	"bytes"
	"syscall"

	"holdfast/proxy/internal/sys"
)

// readFrom reads from a peer, decrypting if it uses TLS. full reports that more data may be
// available for which no event will arrive. At EOF, both n and errno are 0.
func (l *loop) readFrom(fd int, t *tlsConn, buf []byte) (n int, full bool, errno syscall.Errno) {
	if t == nil {
		n, errno = sys.Read(fd, buf)
		return n, n == len(buf), errno
	}
	readSize := min(len(l.tlsBuf), len(buf)-maxTLSBuffered)
	for t.readState == tlsOpen {
		got, errno := sys.Read(fd, l.tlsBuf[:readSize])
		if errno != 0 {
			return 0, false, errno
		}
		if n = t.decrypt(l.tlsBuf[:got], buf); got == 0 {
			t.readState = max(t.readState, tlsClosed)
		}
		if len(t.transport.out) > maxTLSControlBytes {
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

// writeTo writes to an upstream that is not write-blocked, and returns how many bytes of b were
// consumed. With TLS it writes at most one record, and only creates it if the socket has room for
// all of it, because with a partial record it would be unknown what the node will execute. If the
// socket still accepts only part of it, because the kernel is short of memory, the record counts as
// sent and the rest is written first on the next call.
func (l *loop) writeTo(u *upstream, b []byte) (n int, full bool, errno syscall.Errno) {
	if u.tls == nil {
		if len(b) > 0 {
			n, errno = sys.Write(u.fd, b)
		}
		return n, n < len(b), errno
	}
	if len(u.unsentRecord) == 0 {
		if !sys.Writable(u.fd) {
			return 0, true, 0
		}
		n = min(len(b), maxTLSRecordSize)
		u.unsentRecord = l.encrypt(u.tls, b[:n])
	}
	written, errno := sys.Write(u.fd, u.unsentRecord)
	if errno != 0 && errno != syscall.EAGAIN {
		u.unsentRecord = nil
		return 0, true, errno
	}
	if u.unsentRecord = u.unsentRecord[written:]; len(u.unsentRecord) == 0 {
		u.unsentRecord = nil
		return n, false, 0
	}
	u.unsentRecord = bytes.Clone(u.unsentRecord)
	return n, true, 0
}
