package proxy

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/command"
)

// pingOverTLS connects with cfg, sends PING and closes the connection. It returns any handshake or
// I/O error.
func (env *testEnv) pingOverTLS(cfg *tls.Config) error {
	env.t.Helper()
	c := dialPlaintext(env.t, env.addr)
	s := tls.Client(c.tcp(), cfg)
	s.SetDeadline(time.Now().Add(testTimeout))
	defer c.close()
	if _, err := s.Write(command.Encode("PING")); err != nil {
		return err
	}
	// In TLS 1.3 the client finishes its handshake before the server can reject it, so read a
	// reply.
	_, err := io.ReadFull(s, make([]byte, len(pong)))
	return err
}

func (c *client) tcp() *net.TCPConn { return c.nc.tcp }

func (env *testEnv) failedHandshakes() uint64 { return env.proxy.Stats().Listeners[0].TLS.Failed }

// TestFailedHandshakesAreCounted also checks that they affect no other client and leak nothing.
func TestFailedHandshakesAreCounted(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS)
	c := env.dial()
	c.doExpect(pong, "PING")
	if err := env.pingOverTLS(&tls.Config{RootCAs: x509.NewCertPool(), ServerName: "127.0.0.1"}); err == nil {
		t.Error("the handshake succeeded although the client does not trust the certificate")
	}
	if err := env.pingOverTLS(&tls.Config{RootCAs: testCA().Pool(), ServerName: "127.0.0.1", MaxVersion: tls.VersionTLS11}); err == nil {
		t.Error("TLS 1.1 was accepted")
	}
	plain := dialPlaintext(t, env.addr)
	plain.sendCommand("PING")
	for plain.fillBuffer() == nil { // skip the TLS alert
	}
	aborted := dialPlaintext(t, env.addr)
	aborted.send("\x16\x03\x01")
	aborted.reset()
	eventually(t, "all failures to be counted", func() bool { return env.failedHandshakes() == 4 })
	eventually(t, "the failed clients to be closed", func() bool { return env.proxy.Stats().Clients == 1 })
	c.doExpect(pong, "PING")
	if last := env.proxy.Stats().Listeners[0].TLS.Last; last == "" {
		t.Error("the last handshake error is not reported")
	}
}

// TestStalledHandshakeIsClosed checks that a client that sends nothing does not delay a drain.
func TestStalledHandshakeIsClosed(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS)
	silent := dialPlaintext(t, env.addr)
	eventually(t, "the handshake to have begun", func() bool { return env.proxy.Stats().Clients == 1 })
	env.stop()
	silent.expectClosed()
	if n := env.failedHandshakes(); n != 0 {
		t.Errorf("%d handshake failures were counted during the drain, want 0", n)
	}
}

// TestClientCertificates checks that a listener with a client CA requires a certificate issued by
// it.
func TestClientCertificates(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS, func(cfg *config.Config) {
		cfg.Listeners[0].TLS.ClientCAFile = testCA().File("ca.pem")
	})
	if err := env.pingOverTLS(clientTLS()); err == nil {
		t.Error("a client without a certificate was accepted")
	}
	otherCA, err := pki.New(t.TempDir(), "stranger")
	if err == nil {
		err = otherCA.Issue("client")
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, ca := range []*pki.Authority{otherCA, testCA()} {
		pair, err := tls.LoadX509KeyPair(ca.File("client.pem"), ca.File("client.key"))
		if err != nil {
			t.Fatal(err)
		}
		cfg := clientTLS()
		// Present the certificate regardless of the CAs that the server asks for.
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
		if err := env.pingOverTLS(cfg); (err == nil) != (ca == testCA()) {
			t.Errorf("issued by another CA: %v; handshake error: %v", ca == otherCA, err)
		}
	}
}

// TestCertificateIsRenewed checks that a new certificate is used without a restart, and that an
// invalid one is ignored.
func TestCertificateIsRenewed(t *testing.T) {
	suite.Slow(t)
	skipIfShort(t)
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.Issue("server")
	}
	if err != nil {
		t.Fatal(err)
	}
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) {
		cfg.Listeners[0].TLS = config.ServerTLS{CertFile: ca.File("server.pem"), KeyFile: ca.File("server.key")}
	})
	tlsCfg := &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1"}
	servedSerial := func() string {
		t.Helper()
		s, err := tls.Dial("tcp", env.addr, tlsCfg)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		return s.ConnectionState().PeerCertificates[0].SerialNumber.String()
	}
	first := servedSerial()
	if err := ca.Issue("server"); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the new certificate", func() bool { return servedSerial() != first })
	second := servedSerial()
	if err := os.WriteFile(ca.File("server.key"), []byte("half a key"), 0o600); err != nil {
		t.Fatal(err)
	}
	certError := func() string { return env.proxy.Stats().Listeners[0].TLS.Fault }
	eventually(t, "the status to report the invalid key without a new handshake", func() bool { return certError() != "" })
	if servedSerial() != second {
		t.Error("the previous certificate is no longer served")
	}
	expires := time.Now().Add(time.Hour).Truncate(time.Second)
	if err := ca.IssueUntil("server", expires); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the status to show the new certificate and no error", func() bool {
		return certError() == "" && env.proxy.Stats().Listeners[0].TLS.Expires.Equal(expires)
	})
}

// TestHangingCertificateFileBlocksNothing checks that a hanging read of the certificate file blocks
// neither clients, nor Stats, nor shutdown.
func TestHangingCertificateFileBlocksNothing(t *testing.T) {
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.Issue("server")
	}
	if err != nil {
		t.Fatal(err)
	}
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) {
		cfg.Listeners[0].TLS = config.ServerTLS{CertFile: ca.File("server.pem"), KeyFile: ca.File("server.key")}
	})
	file := ca.File("server.pem")
	if err = os.Remove(file); err == nil {
		err = syscall.Mkfifo(file, 0o600) // simulates an unresponsive file server
	}
	if err != nil {
		t.Fatal(err)
	}
	// A non-blocking open for writing succeeds once holdfast has opened the FIFO for reading.
	var fifoWriter *os.File
	eventually(t, "the file to be opened", func() bool {
		fifoWriter, err = os.OpenFile(file, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		return err == nil
	})
	defer fifoWriter.Close()
	if err := env.pingOverTLS(&tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1"}); err != nil {
		t.Errorf("handshake: %v", err)
	}
	if n := env.proxy.Stats().Listeners[0].TLS.Failed; n != 0 {
		t.Errorf("%d handshakes failed, want 0", n)
	}
	env.stop()
}

// TestCommandSentWithEndOfHandshake sends a command in the same write as the last handshake
// message, so no further epoll event announces it.
func TestCommandSentWithEndOfHandshake(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		c := dialPlaintext(t, env.addr)
		coalescer := &coalescingConn{Conn: c.tcp()}
		cfg := clientTLS()
		cfg.MinVersion, cfg.MaxVersion = version, version
		s := tls.Client(coalescer, cfg)
		s.SetDeadline(time.Now().Add(testTimeout))
		if version == tls.VersionTLS13 { // in TLS 1.3 the client sends the last handshake message
			coalescer.bufferFrom = 2
		}
		if err := s.Handshake(); err != nil {
			t.Fatal(err)
		}
		if version == tls.VersionTLS13 && coalescer.buf.Len() == 0 {
			t.Fatal("the last handshake message was not buffered")
		}
		s.Write(command.Encode("ECHO", strings.Repeat("x", 20000)))
		coalescer.flush()
		got := make([]byte, len(bulk(strings.Repeat("x", 20000))))
		if _, err := io.ReadFull(s, got); err != nil {
			t.Fatalf("TLS version %x: %v", version, err)
		}
		c.close()
	}
}

// coalescingConn buffers writes, starting with write number bufferFrom, until flush is called.
type coalescingConn struct {
	net.Conn
	bufferFrom, writes int
	buf                bytes.Buffer
}

func (c *coalescingConn) Write(b []byte) (int, error) {
	if c.writes++; c.bufferFrom > 0 && c.writes >= c.bufferFrom {
		return c.buf.Write(b)
	}
	return c.Conn.Write(b)
}

func (c *coalescingConn) flush() {
	c.bufferFrom = 0
	c.Conn.Write(c.buf.Bytes())
}

// TestTLSCloseAndInvalidRecord checks that a client can tell a clean close from a truncation, and
// that an invalid record closes only its own connection.
func TestTLSCloseAndInvalidRecord(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS)
	quitter, other := env.dial(), env.dial()
	other.doExpect(pong, "PING")
	quitter.doExpect(ok, "QUIT")
	if n, err := quitter.nc.Read(make([]byte, 1)); n != 0 || err != io.EOF {
		t.Errorf("Read after QUIT = %d, %v; want 0, EOF", n, err)
	}
	forger := env.dial()
	forger.doExpect(pong, "PING")
	badRecord := append([]byte{23, 3, 3, 0, 40}, make([]byte, 40)...)
	if _, err := forger.tcp().Write(badRecord); err != nil {
		t.Fatal(err)
	}
	_, err := forger.nc.Read(make([]byte, 1))
	var alert *net.OpError
	if !errors.As(err, &alert) || alert.Op != "remote error" {
		t.Errorf("after a forged record: err = %v, want a TLS alert", err)
	}
	other.doExpect(pong, "PING")
	eventually(t, "the forging client to be closed", func() bool { return env.proxy.Stats().Clients == 1 })
}

// TestClientGetsRepliesAfterCloseNotify covers a client that sends close_notify but leaves its
// socket open.
func TestClientGetsRepliesAfterCloseNotify(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS)
	c := env.dial()
	c.send(encodePipeline("SET k v", "GET k"))
	if err := c.nc.Conn.(*tls.Conn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	c.expect(ok, bulk("v"))
	c.expectClosed()
}

// TestFragmentedAndCoalescedTLSRecords sends some records byte by byte and many others in one
// write.
func TestFragmentedAndCoalescedTLSRecords(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS)
	c := dialPlaintext(t, env.addr)
	coalescer := &coalescingConn{Conn: c.tcp()}
	s := tls.Client(coalescer, clientTLS())
	s.SetDeadline(time.Now().Add(testTimeout))
	if err := s.Handshake(); err != nil {
		t.Fatal(err)
	}
	coalescer.bufferFrom, coalescer.writes = 1, 0
	for i := range 50 { // many records, of one command each
		s.Write(command.Encode("ECHO", fmt.Sprint(i)))
	}
	all := bytes.Clone(coalescer.buf.Bytes())
	for len(all) > 0 {
		n := 1
		if len(all) < 1500 {
			n = len(all)
		}
		c.tcp().Write(all[:n])
		all = all[n:]
	}
	for i := range 50 {
		want := bulk(fmt.Sprint(i))
		got := make([]byte, len(want))
		if _, err := io.ReadFull(s, got); err != nil || string(got) != want {
			t.Fatalf("reply %d: %q, %v", i, got, err)
		}
	}
}

// TestOpenSSL tests against another TLS implementation, including key updates in both directions
// during the session.
func TestOpenSSL(t *testing.T) {
	redistest.RequirePrograms(t, "openssl")
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS)
	for _, version := range []string{"-tls1_2", "-tls1_3"} {
		t.Run(version, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			defer cancel()
			cmd := exec.CommandContext(ctx, "openssl", "s_client", version, "-connect", env.addr, "-CAfile", testCA().File("ca.pem"), "-verify_return_error")
			in, err := cmd.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}
			pipe, pipeWriter := io.Pipe() // s_client writes received data and its own messages to different outputs
			cmd.Stdout, cmd.Stderr = pipeWriter, pipeWriter
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			defer func() {
				in.Close()
				go io.Copy(io.Discard, pipe)
				if err := cmd.Wait(); err != nil {
					t.Error(err)
				}
				pipeWriter.Close()
			}()
			out := &outputScanner{r: pipe}
			exchange := func(input, want string) {
				t.Helper()
				io.WriteString(in, input)
				if err := out.readUntil(want); err != nil {
					t.Fatalf("input %q: %v; output: %q", input, err, out.output)
				}
			}
			exchange("ECHO one\n", "$3\r\none\r\n")
			if version == "-tls1_3" {
				exchange("K\n", "KEYUPDATE")
				exchange("ECHO two\n", "$3\r\ntwo\r\n")
				exchange("k\n", "KEYUPDATE")
			}
			exchange("ECHO three\n", "$5\r\nthree\r\n")
			exchange("quit\n", "+OK\r\n")
		})
	}
}

// outputScanner reads a program's output until an expected string appears.
type outputScanner struct {
	r      io.Reader
	output []byte
}

func (o *outputScanner) readUntil(want string) error {
	from := len(o.output)
	buf := make([]byte, 4096)
	for !bytes.Contains(o.output[from:], []byte(want)) {
		n, err := o.r.Read(buf)
		if o.output = append(o.output, buf[:n]...); err != nil {
			return err
		}
	}
	return nil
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

// TestClientHelloFloodDoesNotBlockOthers checks that connections that stall after a partial or
// complete ClientHello lock out no other client, even if they outnumber limits.max_clients.
func TestClientHelloFloodDoesNotBlockOthers(t *testing.T) {
	const maxClients = 100
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS, func(cfg *config.Config) {
		plain := cfg.Listeners[0]
		plain.TLS = config.ServerTLS{}
		cfg.Listeners = append(cfg.Listeners, plain)
		cfg.Limits.MaxClients = maxClients
	})
	for i := range 2 * maxClients {
		c := dialPlaintext(t, env.addr)
		if i%2 == 0 {
			c.send("\x16\x03\x01\x02\x00\x01")
			continue
		}
		go tls.Client(&firstWriteOnlyConn{Conn: c.tcp()}, clientTLS()).Handshake()
	}
	if err := env.pingOverTLS(clientTLS()); err != nil {
		t.Errorf("with TLS: %v", err)
	}
	c, err := net.Dial("tcp", env.proxy.Stats().Listeners[1].Address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.Write(command.Encode("PING"))
	got := make([]byte, len(pong))
	if _, err := c.Read(got); err != nil || string(got) != pong {
		t.Errorf("without TLS: %q, %v", got, err)
	}
}

// TestOversizedClientHelloIsRejected checks that a huge ClientHello is rejected before all of it is
// buffered.
func TestOversizedClientHelloIsRejected(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS)
	c := dialPlaintext(t, env.addr)
	c.send("\x16\x03\x01\x40\x00\x01\x00\xff\x00" + string(make([]byte, 16<<10-4))) // start of a 65280-byte ClientHello
	for range 2 {
		c.send("\x16\x03\x01\x40\x00" + string(make([]byte, 16<<10)))
	}
	eventually(t, "the handshake to fail", func() bool { return env.failedHandshakes() == 1 })
}
