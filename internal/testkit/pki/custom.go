package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"time"
)

// NewUntil is like New but sets the expiry time.
func NewUntil(dir, name string, expiresAt time.Time) (*Authority, error) {
	a, err := New(dir, name)
	if err != nil {
		return nil, err
	}
	return a.Renew(name, expiresAt)
}

// Renew writes name.pem: a root with the subject and key of a, and another expiry time.
func (a *Authority) Renew(name string, expiresAt time.Time) (*Authority, error) {
	renewed := &Authority{dir: a.dir, key: a.key, cert: authorityTemplate(a.cert.Subject.CommonName, expiresAt)}
	return renewed, renewed.signAndWrite(name, renewed.cert, a.key)
}

// Intermediate creates an authority that a has signed, and writes its name.pem and name.key.
func (a *Authority) Intermediate(name string, expiresAt time.Time) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	child := &Authority{dir: a.dir, key: key, cert: authorityTemplate(name, expiresAt)}
	if err := a.signAndWrite(name, child.cert, key); err != nil {
		return nil, err
	}
	child.pem, err = os.ReadFile(a.File(name + ".pem"))
	return child, err
}

// IssueCommonName is like IssueUntil, but the certificate has no subject alternative name, like
// those of Redis' utils/gen-test-certs.sh. Without usages, it is valid for any.
func (a *Authority) IssueCommonName(name string, expiresAt time.Time, usages ...x509.ExtKeyUsage) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	t := certTemplate(name)
	t.NotAfter, t.ExtKeyUsage = expiresAt, usages
	return a.signAndWrite(name, t, key)
}

// IssueForHost is like Issue, but the certificate is valid only for this host name.
func (a *Authority) IssueForHost(name, host string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	t := certTemplate(name)
	t.NotAfter, t.DNSNames = time.Now().Add(24*time.Hour), []string{host}
	return a.signAndWrite(name, t, key)
}

// Bundle writes name.pem with the first certificate of each part's .pem file. name may be a part.
func (a *Authority) Bundle(name string, parts ...string) error {
	var bundle []byte
	for _, part := range parts {
		text, err := os.ReadFile(a.File(part + ".pem"))
		if err != nil {
			return err
		}
		block, _ := pem.Decode(text)
		bundle = append(bundle, pem.EncodeToMemory(block)...)
	}
	return os.WriteFile(a.File(name+".pem"), bundle, 0o600)
}

func authorityTemplate(name string, expiresAt time.Time) *x509.Certificate {
	t := certTemplate(name)
	t.NotAfter, t.IsCA, t.BasicConstraintsValid, t.KeyUsage = expiresAt, true, true, x509.KeyUsageCertSign
	return t
}
