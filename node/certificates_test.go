package node

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
)

// tlsServer replies +OK to one command on each connection. Its session tickets stay valid when its
// certificate changes, as behind a proxy that terminates TLS.
type tlsServer struct {
	addr string
	name atomic.Value // of the certificate files
}

func startTLSServer(t *testing.T, ca *pki.Authority, name string) *tlsServer {
	s := &tlsServer{}
	s.name.Store(name)
	ln, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		name := s.name.Load().(string)
		pair, err := tls.LoadX509KeyPair(ca.File(name+".pem"), ca.File(name+".key"))
		return &pair, err
	}})
	check(t, err)
	s.addr = ln.Addr().String()
	var running sync.WaitGroup
	running.Go(func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			if _, err := c.Read(make([]byte, 1024)); err == nil {
				io.WriteString(c, "+OK\r\n")
				io.Copy(io.Discard, c)
			}
			c.Close()
		}
	})
	t.Cleanup(func() {
		ln.Close()
		running.Wait()
	})
	return s
}

func check(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// tlsServers returns Servers for a redis.tls section that trusts ca and has further keys.
func tlsServers(t *testing.T, ca *pki.Authority, keys string) Servers {
	cfg, err := config.Parse(fmt.Appendf(nil, `
sentinel: {addresses: [127.0.0.1:1]}
listeners: [{address: 127.0.0.1:0, master: m}]
redis: {tls: {enabled: true, ca_file: %q, %s}}`, ca.File("ca.pem"), keys), nil)
	check(t, err)
	return Servers{TLS: cfg.Redis.TLS, Key: "redis.tls", Dial: new(net.Dialer).DialContext}
}

func TestVerification(t *testing.T) {
	dir, later, earlier := t.TempDir(), time.Now().Add(time.Hour), time.Now().Add(-time.Minute)
	ca, err := pki.New(dir, "ca")
	check(t, err)
	other, err := pki.New(dir, "other")
	check(t, err)
	valid, err := ca.Intermediate("valid", later)
	check(t, err)
	ended, err := ca.Intermediate("ended", earlier)
	check(t, err)
	check(t, ca.IssueCommonName("plain", later), ca.IssueFor("elsewhere", net.IPv4(192, 0, 2, 1)), other.IssueCommonName("foreign", later),
		ca.IssueCommonName("expired", earlier), ca.IssueCommonName("client", later, x509.ExtKeyUsageClientAuth),
		valid.IssueCommonName("chained", later), ca.Bundle("chained", "chained", "valid"),
		ended.IssueCommonName("broken", later), ca.Bundle("broken", "broken", "ended"))
	const setting = "set redis.tls.verify: ca to verify the CA but not the name, or "
	for _, c := range []struct{ certificate, keys, wantErr string }{
		{"plain", "", setting + "issue a certificate"},
		{"plain", "verify: full, server_name: plain", setting + "issue a certificate"},
		{"elsewhere", "", setting + "set redis.tls.server_name"},
		{"elsewhere", "server_name: localhost", ""},
		{"plain", "verify: ca", ""},
		{"plain", "verify: ca, server_name: db.test", ""},
		{"elsewhere", "verify: ca", ""},
		{"chained", "verify: ca", ""},
		{"foreign", "verify: ca", "unknown authority"},
		{"expired", "verify: ca", `the server's certificate "CN=expired"`},
		{"broken", "verify: ca", `the CA certificate "CN=ended"`},
		{"client", "verify: ca", "incompatible key usage"},
	} {
		t.Run(c.certificate+" "+c.keys, func(t *testing.T) {
			s, addr := tlsServers(t, ca, c.keys), startTLSServer(t, ca, c.certificate).addr
			for _, aliases := range [][]string{nil, {"db.test:1"}} {
				s.TLS = s.TLS.WithAliases(func(string) []string { return aliases })
				err := WithoutHint(s.WithConn(t.Context(), addr, config.Login{}, time.Minute, func(*Conn) error { return nil }))
				if (err == nil) != (c.wantErr == "") || err != nil && (!strings.Contains(err.Error(), c.wantErr) || !IsCertificateError(err.Error())) {
					t.Errorf("aliases %v: got %v, want %q", aliases, err, c.wantErr)
				}
				if chain, err := s.PeerCertificates(t.Context(), addr, config.Login{}, time.Minute); err != nil || chain[0].Subject.CommonName != c.certificate {
					t.Errorf("aliases %v: PeerCertificates: %v", aliases, err)
				}
			}
		})
	}
}

func TestResumedSessionWithVerifyCA(t *testing.T) {
	ca, err := pki.New(t.TempDir(), "ca")
	check(t, err)
	later := time.Now().Add(time.Hour)
	check(t, ca.IssueCommonName("old", later), ca.IssueCommonName("renewed", later))
	s, server := tlsServers(t, ca, "verify: ca"), startTLSServer(t, ca, "old")
	connect := func(s Servers) (resumed bool, err error) {
		err = s.WithConn(t.Context(), server.addr, config.Login{}, time.Minute, func(c *Conn) error {
			resumed = c.Conn.(*tls.Conn).ConnectionState().DidResume
			return nil
		})
		return resumed, err
	}
	for _, want := range []bool{false, true} {
		if resumed, err := connect(s); err != nil || resumed != want {
			t.Fatalf("resumed: %v, %v; want %v", resumed, err, want)
		}
	}
	server.name.Store("renewed")
	if chain, err := s.PeerCertificates(t.Context(), server.addr, config.Login{}, time.Minute); err != nil || chain[0].Subject.CommonName != "renewed" {
		t.Errorf("PeerCertificates does not return the renewed certificate: %v", err)
	}

	// The session must not be accepted once its authority is no longer trusted.
	other, err := pki.New(t.TempDir(), "ca")
	check(t, err)
	distrusting := tlsServers(t, other, "verify: ca")
	distrusting.adjustTLS = func(c *tls.Config) { c.ClientSessionCache = s.TLS.For(server.addr).ClientSessionCache }
	if _, err := connect(distrusting); err == nil || !strings.Contains(err.Error(), "unknown authority") {
		t.Errorf("with another authority: %v", err)
	}
}
