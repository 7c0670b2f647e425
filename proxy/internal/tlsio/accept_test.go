package tlsio

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// server runs a handshake with each client that connects to it.
type server struct {
	Acceptor
	addr     string
	client   *tls.Config
	accepted chan *tls.Conn
	failed   chan error
}

func startServer(t *testing.T, timeout time.Duration) *server {
	ca, err := pki.New(t.TempDir(), "ca")
	must(t, err)
	must(t, ca.Issue("server"))
	keys, err := config.ServerTLS{CertFile: ca.File("server.pem"), KeyFile: ca.File("server.key")}.Keys()
	must(t, err)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	srv := &server{Acceptor: Acceptor{Keys: keys, Limits: NewLimits(), Timeout: timeout}, addr: ln.Addr().String(),
		client: &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1"}, accepted: make(chan *tls.Conn, 1000), failed: make(chan error, 1000)}
	go func() {
		for nc, err := ln.Accept(); err == nil; nc, err = ln.Accept() {
			context.AfterFunc(t.Context(), func() { nc.Close() })
			go func() {
				if conn, err := srv.Handshake(t.Context(), nc, nc.RemoteAddr().(*net.TCPAddr).AddrPort()); err != nil {
					srv.failed <- err
				} else {
					srv.accepted <- conn
				}
			}()
		}
	}()
	return srv
}

func (srv *server) dial(t *testing.T) net.Conn {
	c, err := net.Dial("tcp", srv.addr)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(30 * time.Second))
	return c
}

func TestPartialHandshakeTimesOut(t *testing.T) {
	srv := startServer(t, 50*time.Millisecond)
	half := srv.dial(t)
	half.Write([]byte("\x16\x03\x01\x02\x00\x01"))
	if err := <-srv.failed; !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("err = %v, want a timeout", err)
	}
	if _, err := io.ReadAll(half); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the connection is still open")
	}
}

// TestConcurrentHandshakesAreLimited checks that handshakes queue for CPU slots, and that stalled
// handshakes occupy none.
func TestConcurrentHandshakesAreLimited(t *testing.T) {
	srv := startServer(t, time.Minute)
	limiter := srv.Limits.cpu
	for range limiter.maxActive + 2 { // these send a ClientHello and nothing more
		go tls.Client(&firstWriteOnlyConn{Conn: srv.dial(t)}, srv.client).Handshake()
	}
	var wg sync.WaitGroup
	for range 100 {
		wg.Go(func() {
			if err := tls.Client(srv.dial(t), srv.client).Handshake(); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	var tickets []*ticket
	for range limiter.maxActive { // taking every slot proves that all were released; the next client then times out
		tk, err := limiter.acquire(t.Context(), sourcePrefix("192.0.2.1:1"), nil)
		if err != nil {
			t.Fatal(err)
		}
		tickets = append(tickets, tk)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := tls.Client(srv.dial(t), srv.client).HandshakeContext(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("with no free slot: err = %v, want a timeout", err)
	}
	for _, tk := range tickets {
		tk.release()
	}
	must(t, tls.Client(srv.dial(t), srv.client).Handshake())
}

// firstWriteOnlyConn discards every write but the first.
type firstWriteOnlyConn struct {
	net.Conn
	written atomic.Bool
}

func (c *firstWriteOnlyConn) Write(b []byte) (int, error) {
	if c.written.Swap(true) {
		return len(b), nil
	}
	return c.Conn.Write(b)
}
