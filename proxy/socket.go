package proxy

import (
	"bytes"
	"syscall"
)

// readFrom reads data from a peer, decrypted if it uses TLS. full: there may be more, and no
// event will announce that. n is 0 and errno is 0 at the peer's end.
func (l *loop) readFrom(fd int, t *tlsConn, buf []byte) (n int, full bool, errno syscall.Errno) {
	if t == nil {
		n, errno = rawRead(fd, buf)
		return n, n == len(buf), errno
	}
	readSize := min(len(l.tlsBuf), len(buf)-maxTLSBuffered)
	for t.readState == tlsOpen {
		got, errno := rawRead(fd, l.tlsBuf[:readSize])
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

// writeTo writes to an upstream that is not full, and returns how many bytes of b are done
// with. With TLS that is one record at most, and the record is made only if the socket will
// take it whole: of a partial record, nobody could tell what the node will execute. If the
// socket takes only a part after all, because the kernel lacks memory, the record counts as
// sent, and its rest is written first next time.
func (l *loop) writeTo(u *upstream, b []byte) (n int, full bool, errno syscall.Errno) {
	if u.tls == nil {
		if len(b) > 0 {
			n, errno = rawWrite(u.fd, b)
		}
		return n, n < len(b), errno
	}
	if len(u.unsentRecord) == 0 {
		if !writable(u.fd) {
			return 0, true, 0
		}
		n = min(len(b), maxTLSRecordSize)
		u.unsentRecord = l.encrypt(u.tls, b[:n])
	}
	k, errno := rawWrite(u.fd, u.unsentRecord)
	if errno != 0 && errno != syscall.EAGAIN {
		u.unsentRecord = nil
		return 0, true, errno
	}
	if u.unsentRecord = u.unsentRecord[k:]; len(u.unsentRecord) == 0 {
		u.unsentRecord = nil
		return n, false, 0
	}
	u.unsentRecord = bytes.Clone(u.unsentRecord)
	return n, true, 0
}
