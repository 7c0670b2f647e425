package config

import (
	"crypto/tls"
	"crypto/x509"
)

// Certificate reads the certificate and its key as the files are now.
//
// Deprecated: use Keys, and the Certificate of [Keys.Now].
func (t ServerTLS) Certificate() (*tls.Certificate, error) { return readKeyPair(t.CertFile, t.KeyFile) }

// ClientCAs reads the authorities of client certificates. It returns nil if clients need none.
//
// Deprecated: use Keys, and the Authorities of [Keys.Now].
func (t ServerTLS) ClientCAs() (*x509.CertPool, error) {
	if t.ClientCAFile == "" {
		return nil, nil
	}
	return readCAPool(t.ClientCAFile)
}

// Version returns a text that changes when the file of the certificate or of its key does.
//
// Deprecated: use Keys; [Keys.Follow] reads changed files.
func (t ServerTLS) Version() string {
	return (&Keys{certFile: t.CertFile, keyFile: t.KeyFile}).version()
}
