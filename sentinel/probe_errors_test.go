package sentinel

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/sentinel/internal/machine"
)

// clientTLS returns a client TLS configuration that trusts ca.
func clientTLS(t *testing.T, ca *pki.Authority) config.ClientTLS {
	t.Helper()
	conf, err := ca.ClientTLS()
	if err != nil {
		t.Fatal(err)
	}
	return conf
}

// serveTCP starts a server that calls handle for each connection and then closes it.
func serveTCP(t *testing.T, handle func(*net.TCPConn)) (addr string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	t.Cleanup(func() { ln.Close(); <-ended })
	go func() {
		defer close(ended)
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			handle(c.(*net.TCPConn))
			c.Close()
		}
	}()
	return ln.Addr().String()
}

// The TLS handshake fails, or only one side uses TLS. A node that accepts a connection and then
// fails the handshake counts as alive, so a master with too many clients does not cause a hold.
func TestProbeExplainsTLSFailures(t *testing.T) {
	ca, err := pki.New(t.TempDir(), "ca")
	for name, expires := range map[string]time.Time{"server": time.Now().Add(time.Hour), "old": time.Now().Add(-time.Minute)} {
		if err == nil {
			err = ca.IssueUntil(name, expires)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	serve := func(name string, clientAuth tls.ClientAuthType) func(*net.TCPConn) {
		return func(c *net.TCPConn) {
			pair, _ := tls.LoadX509KeyPair(ca.File(name+".pem"), ca.File(name+".key"))
			s := tls.Server(c, &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: clientAuth, ClientCAs: ca.Pool()})
			s.SetDeadline(time.Now().Add(time.Second))
			s.Handshake()
		}
	}
	reset := func(c *net.TCPConn) { c.SetLinger(0) }
	const requiresTLSHint, usesTLSHint = "(does the server require TLS? see redis.tls)", "(does the server use TLS? see redis.tls)"
	for _, c := range []struct {
		name   string
		useTLS bool
		handle func(*net.TCPConn)
		want   machine.Status
		reason string
	}{
		{"closed before the handshake", true, func(*net.TCPConn) {}, machine.StatusRoleUnknown, "too many clients"},
		{"reset before the handshake", true, reset, machine.StatusRoleUnknown, "too many clients"},
		{"reset during the handshake", true, func(c *net.TCPConn) { c.Read(make([]byte, 1)); reset(c) }, machine.StatusRoleUnknown, "too many clients"},
		{"reset after the handshake", true, func(c *net.TCPConn) { serve("server", tls.NoClientCert)(c); reset(c) }, machine.StatusRoleUnknown, "another certificate"},
		{"client certificate required", true, serve("server", tls.RequireAndVerifyClientCert), machine.StatusRoleUnknown, "certificate"},
		{"expired certificate", true, serve("old", tls.NoClientCert), machine.StatusRoleUnknown, "is valid from"},
		{"plaintext server that does not reply", true, func(c *net.TCPConn) { io.Copy(io.Discard, c) }, machine.StatusTimeout, usesTLSHint},
		{"plaintext server that replies with an error", true, func(c *net.TCPConn) { io.WriteString(c, "-ERR unknown command\r\n"); io.Copy(io.Discard, c) }, machine.StatusRoleUnknown, usesTLSHint},
		{"TLS server, plaintext client", false, serve("server", tls.NoClientCert), machine.StatusConnFailed, requiresTLSHint},
		{"closed, plaintext client", false, func(*net.TCPConn) {}, machine.StatusConnFailed, requiresTLSHint},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := prober{nodes: testServers(), timeout: 300 * time.Millisecond}
			if c.useTLS {
				p.nodes.TLS = clientTLS(t, ca)
			}
			got := p.probe(t.Context(), serveTCP(t, c.handle))
			if got.Status != c.want || !strings.Contains(got.Reason, c.reason) || strings.Contains(got.Reason, "current time") {
				t.Errorf("probe = %s, %q, want %s, %q", got.Status, got.Reason, c.want, c.reason)
			}
		})
	}
}

// A node that is killed during a probe closes the connection, just like a node that requires TLS.
// The retry is refused, and that error is reported.
func TestProbeOfKilledNodeReportsConnectionRefused(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		c, _ := ln.Accept()
		ln.Close()
		c.Close()
	}()
	p := prober{nodes: testServers(), timeout: time.Second}
	if got := p.probe(t.Context(), ln.Addr().String()); got.Status != machine.StatusConnFailed || !strings.HasSuffix(got.Reason, "connection refused") {
		t.Errorf("%s: %q", got.Status, got.Reason)
	}
}

// TLS errors for a Sentinel mention sentinel.tls.
func TestSentinelTLSErrorsNameConfigKey(t *testing.T) {
	s := testServers()
	s.Key = "sentinel.tls"
	addr := serveTCP(t, func(*net.TCPConn) {})
	if _, err := s.Connect(t.Context(), addr, config.Login{}, time.Second); err == nil || !strings.Contains(describeError(err), "(does the server require TLS? see sentinel.tls)") {
		t.Errorf("%v", err)
	}
	s.TLS.Enabled = true
	if text := describeError(s.ExplainNoReply(context.DeadlineExceeded)); text != "no reply within sentinel.timeout (does the server use TLS? see sentinel.tls)" {
		t.Error(text)
	}
}
