package proxy

import (
	"syscall"

	"holdfast/proxy/internal/sys"
	"holdfast/proxy/internal/tlsio"
)

// readFrom reads from a peer, decrypting if it uses TLS. full reports that more data may be
// available for which no event will arrive. At EOF, both n and errno are 0.
func (l *loop) readFrom(fd int, t *tlsio.Conn, buf []byte) (n int, full bool, errno syscall.Errno) {
	if t == nil {
		n, errno = sys.Read(fd, buf)
		return n, n == len(buf), errno
	}
	return t.Read(fd, buf, &l.tlsBuf)
}

// writeTo writes to an upstream that is not write-blocked, and returns how many bytes of b were
// consumed. With TLS it writes at most one record.
func (l *loop) writeTo(u *upstream, b []byte) (n int, full bool, errno syscall.Errno) {
	if u.tls == nil {
		if len(b) > 0 {
			n, errno = sys.Write(u.fd, b)
		}
		return n, n < len(b), errno
	}
	return u.tls.WriteRecord(u.fd, b, &l.tlsBuf)
}

// encrypt returns p as TLS records. They are valid until the loop next reads or writes with TLS.
func (l *loop) encrypt(t *tlsio.Conn, p []byte) []byte { return t.Encrypt(p, &l.tlsBuf) }
