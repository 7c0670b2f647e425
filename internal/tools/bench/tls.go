//go:build linux

package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"

	"holdfast/internal/testkit/pki"
)

// In the TLS classes all endpoints use the same certificate and cipher, so that only the
// implementations differ. A Go server picks this cipher if the client lists it first, which Go
// clients do on CPUs with AES support. The other servers are configured to use it.
const (
	tlsVersion = tls.VersionTLS13
	tlsCipher  = tls.TLS_AES_128_GCM_SHA256
)

// certFiles is the certificate shared by all endpoints.
type certFiles struct {
	cert, key string      // PEM files
	combined  string      // certificate and key in one file, as HAProxy requires
	client    *tls.Config // trusts only this certificate's CA
}

func newCertFiles(dir string) (*certFiles, error) {
	ca, err := pki.New(dir, "ca")
	if err != nil {
		return nil, err
	}
	if err := ca.Issue("server"); err != nil {
		return nil, err
	}
	certs := &certFiles{cert: ca.File("server.pem"), key: ca.File("server.key"), combined: ca.File("both.pem")}
	certs.client = &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1", MinVersion: tlsVersion}
	cert, err := os.ReadFile(certs.cert)
	if err != nil {
		return nil, err
	}
	key, err := os.ReadFile(certs.key)
	if err != nil {
		return nil, err
	}
	return certs, os.WriteFile(certs.combined, slices.Concat(cert, key), 0o600)
}

// tlsConn is a TLS client connection. Until detach, crypto/tls uses the blocking socket. After that
// it uses two memory buffers, and the generator reads and writes the descriptor itself, as it does
// for plaintext. This works because a tls.Conn read can be retried after a timeout.
type tlsConn struct {
	conn      *tls.Conn
	transport tlsTransport
}

// tlsTransport is the net.Conn underneath a tls.Conn.
type tlsTransport struct {
	net.Conn     // nil; only Read and Write are called
	socket       blockingSocket
	callerDoesIO bool
	in           []byte // received records not yet consumed
	out          []byte // records to send
}

func (t *tlsTransport) Read(p []byte) (int, error) {
	if !t.callerDoesIO {
		return t.socket.Read(p)
	}
	if len(t.in) == 0 {
		return 0, os.ErrDeadlineExceeded
	}
	n := copy(p, t.in)
	t.in = t.in[n:]
	return n, nil
}

func (t *tlsTransport) Write(p []byte) (int, error) {
	if !t.callerDoesIO {
		return t.socket.Write(p)
	}
	t.out = append(t.out, p...)
	return len(p), nil
}

// tlsHandshake runs the handshake on a blocking socket and checks the negotiated version and
// cipher.
func tlsHandshake(s blockingSocket, conf *tls.Config) (*tlsConn, error) {
	t := &tlsConn{transport: tlsTransport{socket: s}}
	t.conn = tls.Client(&t.transport, conf)
	if err := t.conn.Handshake(); err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	return t, checkNegotiated(t.conn.ConnectionState())
}

func checkNegotiated(s tls.ConnectionState) error {
	if s.Version != tlsVersion || s.CipherSuite != tlsCipher {
		return fmt.Errorf("TLS: negotiated %s and %s, want %s and %s", tls.VersionName(s.Version), tls.CipherSuiteName(s.CipherSuite),
			tls.VersionName(tlsVersion), tls.CipherSuiteName(tlsCipher))
	}
	return nil
}

// detach makes the caller responsible for socket I/O.
func (t *tlsConn) detach() { t.transport.callerDoesIO = true }

// encrypt returns p as TLS records. The result is valid until the next call.
func (t *tlsConn) encrypt(p []byte) []byte {
	t.transport.out = t.transport.out[:0]
	t.conn.Write(p) // can only fail after decrypt has failed
	return t.transport.out
}

// decrypt writes the plaintext of the received records to buf. It returns io.EOF after the peer's
// close_notify. A partial record stays buffered in conn.
func (t *tlsConn) decrypt(received, buf []byte) (n int, err error) {
	t.transport.in = received
	for n < len(buf) {
		k, err := t.conn.Read(buf[n:])
		n += k
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return n, nil
		}
		if err != nil {
			return n, err
		}
	}
	return n, io.ErrShortBuffer // see tlsReadBufferSize
}

// tlsReadBufferSize is the size of one read on a TLS connection. It leaves ample room in the
// plaintext buffer for a partial record that conn has buffered.
const tlsReadBufferSize = readBufferSize / 2
