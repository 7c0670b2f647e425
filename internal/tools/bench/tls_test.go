//go:build linux

package main

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// newTLSListener wraps l in TLS, up to maxVersion, and returns a matching client configuration.
func newTLSListener(t *testing.T, l net.Listener, maxVersion uint16) (net.Listener, *tls.Config) {
	t.Helper()
	certs, err := newCertFiles(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(certs.combined, certs.combined)
	if err != nil {
		t.Fatal(err)
	}
	return tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{pair}, MaxVersion: maxVersion}), certs.client
}

func TestRoundTripOverTLS(t *testing.T) {
	c := withTLS(getClass("", "", 64<<10, 1, 1))
	target := startFakeServer(t, c, correctReplies(c))
	request, reply := c.exchange(3)
	if err := roundTrip(target, connTimeout, request, reply); err != nil {
		t.Error(err)
	}
	_, other := c.exchange(4)
	if err := roundTrip(target, connTimeout, request, other); err == nil || !strings.Contains(err.Error(), "unexpected reply") {
		t.Errorf("reply for another key: err = %v", err)
	}
}

func TestRoundTripOverTLSWithoutReply(t *testing.T) {
	c := withTLS(getClass("", "", 64, 1, 1))
	request, reply := c.exchange(0)
	silent := startFakeServer(t, c, func(io.Writer, []byte) error { return nil })
	if err := roundTrip(silent, 500*time.Millisecond, request, reply); err == nil || !strings.Contains(err.Error(), "timed out after") {
		t.Errorf("silent server: err = %v", err)
	}
	closing := startFakeServer(t, c, func(io.Writer, []byte) error { return io.EOF })
	if err := roundTrip(closing, connTimeout, request, reply); err == nil || !strings.Contains(err.Error(), "closed after 0 of") {
		t.Errorf("closing server: err = %v", err)
	}
}

func TestHandshakeRejectsOtherVersionOrCipher(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	old, client := newTLSListener(t, l, tls.VersionTLS12)
	go acceptLoop(old, 1, func(io.Writer, []byte) error { return nil })
	target := dialTarget{l.Addr().(*net.TCPAddr).Port, client}
	if err := roundTrip(target, connTimeout, []byte("x"), []byte("y")); err == nil || !strings.HasPrefix(err.Error(), "TLS: ") {
		t.Errorf("TLS 1.2: %v", err)
	}
	if err := checkNegotiated(tls.ConnectionState{Version: tls.VersionTLS13, CipherSuite: tls.TLS_AES_128_GCM_SHA256}); err != nil {
		t.Error(err)
	}
	err = checkNegotiated(tls.ConnectionState{Version: tls.VersionTLS13, CipherSuite: tls.TLS_CHACHA20_POLY1305_SHA256})
	if want := "TLS: negotiated TLS 1.3 and TLS_CHACHA20_POLY1305_SHA256, want TLS 1.3 and TLS_AES_128_GCM_SHA256"; fmt.Sprint(err) != want {
		t.Errorf("error %v, want %q", err, want)
	}
}

// The server sends several records and closes. The test decrypts them in chunks that do not align
// with record boundaries.
func TestDecryptAcrossEverySplit(t *testing.T) {
	content := valueOf(40_000, 7)
	for _, chunkSize := range []int{1, 7, 1000, 16_500, tlsReadBufferSize} {
		c := class{command: "GET", valueSize: 64, tls: true}
		oneShot := startFakeServer(t, c, func(w io.Writer, _ []byte) error {
			w.Write(content)
			return io.EOF
		})
		peer, received := captureTLSReply(t, oneShot, c)
		var got []byte
		var err error
		buf := make([]byte, readBufferSize)
		for off := 0; off < len(received) && err == nil; off += chunkSize {
			var n int
			n, err = peer.decrypt(received[off:min(off+chunkSize, len(received))], buf)
			got = append(got, buf[:n]...)
		}
		if !bytes.Equal(got, content) || err != io.EOF {
			t.Errorf("chunks of %d: got %d of %d bytes, err = %v", chunkSize, len(got), len(content), err)
		}
	}
}

// captureTLSReply sends one request and returns the connection and all encrypted bytes received
// until the server closed it.
func captureTLSReply(t *testing.T, target dialTarget, c class) (*tlsConn, []byte) {
	t.Helper()
	fd, err := dial(target.port, connTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	peer, err := tlsHandshake(blockingSocket(fd), target.tls)
	if err != nil {
		t.Fatal(err)
	}
	peer.detach()
	request, _ := c.exchange(0)
	if _, err := blockingSocket(fd).Write(peer.encrypt(request)); err != nil {
		t.Fatal(err)
	}
	received, err := io.ReadAll(blockingSocket(fd))
	if err != nil {
		t.Fatal(err)
	}
	return peer, received
}
