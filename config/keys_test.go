package config_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/suite"
)

// keysFixture is a Redis client TLS configuration with Keys.Follow running.
type keysFixture struct {
	*testing.T
	*pki.Authority
	tls config.ClientTLS
}

func newKeysFixture(t *testing.T) keysFixture {
	t.Parallel() // these tests mostly wait for the poll interval
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.Issue("own")
	}
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Parse(fmt.Appendf(nil, `
sentinel: {addresses: [127.0.0.1:1]}
listeners: [{address: 127.0.0.1:0, master: m}]
redis: {tls: {enabled: true, ca_file: %s, cert_file: %s, key_file: %s}}
`, ca.File("ca.pem"), ca.File("own.pem"), ca.File("own.key")), nil)
	if err != nil {
		t.Fatal(err)
	}
	f := keysFixture{t, ca, cfg.Redis.TLS}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { f.tls.Keys().Follow(ctx, zerolog.Nop()) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	return f
}

// presentedSerial returns the serial number of the client certificate presented to nodes.
func (f keysFixture) presentedSerial() string {
	f.Helper()
	pair, err := f.tls.For("127.0.0.1:1").GetClientCertificate(nil)
	if err != nil {
		f.Fatal(err)
	}
	return pair.Leaf.SerialNumber.String()
}

func (f keysFixture) eventually(what string, cond func() bool) {
	f.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(20 * time.Second); !cond(); <-tick.C {
		if time.Now().After(deadline) {
			f.Fatal("timed out waiting for ", what)
		}
	}
}

func (f keysFixture) keysError() string { return f.tls.Keys().Current().Fault }

// A partial renewal is reported, and the previous certificate stays in use.
func TestClientCertificateIsReloaded(t *testing.T) {
	f := newKeysFixture(t)
	first := f.presentedSerial()
	oldKey, err := os.ReadFile(f.File("own.key"))
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Issue("own"); err != nil {
		t.Fatal(err)
	}
	f.eventually("the new certificate", func() bool { return f.presentedSerial() != first })
	second := f.presentedSerial()
	if err := os.WriteFile(f.File("own.key"), oldKey, 0o600); err != nil {
		t.Fatal(err)
	}
	f.eventually("the key mismatch error", func() bool { return strings.Contains(f.keysError(), "private key does not match") })
	if f.presentedSerial() != second {
		t.Error("the certificate changed after a partial renewal")
	}
	expires := time.Now().Add(time.Hour).Truncate(time.Second)
	if err := f.IssueUntil("own", expires); err != nil {
		t.Fatal(err)
	}
	f.eventually("the complete renewal", func() bool { return f.keysError() == "" && f.tls.Keys().Current().Expires().Equal(expires) })
}

func TestCAFileIsReloaded(t *testing.T) {
	f := newKeysFixture(t)
	otherCA, err := pki.New(t.TempDir(), "other")
	if err == nil {
		err = otherCA.Issue("node")
	}
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(otherCA.File("node.pem"), otherCA.File("node.key"))
	if err != nil {
		t.Fatal(err)
	}
	trusted := func() bool {
		_, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: f.tls.For("127.0.0.1:1").RootCAs})
		return err == nil
	}
	if trusted() {
		t.Fatal("a certificate from another CA is trusted before the CA file changed")
	}
	text, err := os.ReadFile(otherCA.File("other.pem"))
	if err == nil {
		err = os.WriteFile(f.File("ca.pem"), text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	f.eventually("the new CA to be trusted", trusted)
}

// A stalled read blocks only the reading goroutine, and the error clears when the read completes.
func TestStalledTLSFileReadKeepsCertificate(t *testing.T) {
	suite.Slow(t)
	f := newKeysFixture(t)
	first, path := f.presentedSerial(), f.File("own.pem")
	text, err := os.ReadFile(path)
	if err == nil {
		err = os.Remove(path)
	}
	if err == nil {
		err = syscall.Mkfifo(path, 0o600) // simulates an unresponsive file server
	}
	if err != nil {
		t.Fatal(err)
	}
	f.eventually("the stalled read error", func() bool { return strings.Contains(f.keysError(), "reading the files timed out") })
	if f.presentedSerial() != first {
		t.Error("the certificate changed during the stalled read")
	}
	fifo, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err == nil {
		_, err = fifo.Write(text)
	}
	if err != nil {
		t.Fatal(err)
	}
	fifo.Close()
	f.eventually("the error to clear", func() bool { return f.keysError() == "" })
}

// An expired certificate is logged at startup but still used.
func TestExpiredCertificateIsLoggedButUsed(t *testing.T) {
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.IssueUntil("server", time.Now().Add(-time.Minute))
	}
	if err != nil {
		t.Fatal(err)
	}
	keys, err := config.ServerTLS{CertFile: ca.File("server.pem"), KeyFile: ca.File("server.key")}.Keys()
	if err != nil || keys.Current().Certificate == nil {
		t.Fatal(err)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	var out bytes.Buffer
	if keys.Follow(canceled, zerolog.New(&out)); !strings.Contains(out.String(), "has expired") {
		t.Errorf("log = %q, want an expiry warning", out.String())
	}
}
