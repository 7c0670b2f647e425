// Package pki creates throwaway certificates, for tests and the benchmark only.
package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"

	"holdfast/config"
)

// Authority is a certificate authority that writes its certificates to a directory.
type Authority struct {
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pem  []byte
}

// New creates an authority and writes its name.pem and name.key to dir.
func New(dir, name string) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	a := &Authority{dir: dir, key: key, cert: certTemplate(name)}
	a.cert.IsCA, a.cert.BasicConstraintsValid, a.cert.KeyUsage = true, true, x509.KeyUsageCertSign
	return a, a.signAndWrite(name, a.cert, key)
}

// Issue writes name.pem and name.key: a client and server certificate for localhost and the
// loopback addresses.
func (a *Authority) Issue(name string) error {
	return a.IssueUntil(name, time.Now().Add(24*time.Hour))
}

// IssueUntil is like Issue but sets the expiry time, which may be up to an hour in the past.
func (a *Authority) IssueUntil(name string, expiresAt time.Time) error {
	return a.issue(name, expiresAt, net.IPv4(127, 0, 0, 1), net.IPv6loopback)
}

// IssueFor is like Issue but uses the given addresses instead of the loopback addresses.
func (a *Authority) IssueFor(name string, addresses ...net.IP) error {
	return a.issue(name, time.Now().Add(24*time.Hour), addresses...)
}

func (a *Authority) issue(name string, expiresAt time.Time, addresses ...net.IP) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	t := certTemplate(name)
	t.NotAfter = expiresAt
	t.DNSNames = []string{"localhost"}
	t.IPAddresses = addresses
	t.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	return a.signAndWrite(name, t, key)
}

// Pool returns a certificate pool that trusts this authority.
func (a *Authority) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(a.pem)
	return pool
}

// ClientTLS returns a holdfast TLS configuration that trusts this authority, which must be named
// "ca".
func (a *Authority) ClientTLS() (config.ClientTLS, error) {
	cfg, err := config.Parse(fmt.Appendf(nil, `
sentinel: {addresses: [127.0.0.1:1]}
listeners: [{address: 127.0.0.1:0, master: m}]
redis: {tls: {enabled: true, ca_file: %s}}
`, a.File("ca.pem")), nil)
	if err != nil {
		return config.ClientTLS{}, err
	}
	return cfg.Redis.TLS, nil
}

// File returns the path of a file in the authority's directory.
func (a *Authority) File(name string) string { return filepath.Join(a.dir, name) }

func (a *Authority) signAndWrite(name string, t *x509.Certificate, key *ecdsa.PrivateKey) error {
	der, err := x509.CreateCertificate(rand.Reader, t, a.cert, key.Public(), a.key)
	if err != nil {
		return err
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	if a.pem == nil {
		a.pem = text
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	if err := os.WriteFile(a.File(name+".pem"), text, 0o600); err != nil {
		return err
	}
	return os.WriteFile(a.File(name+".key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600)
}

func certTemplate(name string) *x509.Certificate {
	serial, _ := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120)) // rand.Reader never fails
	return &x509.Certificate{
		SerialNumber: serial,
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    time.Now().Add(-time.Hour),
		NotAfter:     time.Now().Add(24 * time.Hour),
		KeyUsage:     x509.KeyUsageDigitalSignature,
	}
}
