package config

import (
	"crypto/tls"
	"crypto/x509"
)

// Certificate loads the certificate and its key from their files.
//
// Deprecated: use Keys and the Certificate field of [Keys.Current].
func (t ServerTLS) Certificate() (*tls.Certificate, error) { return readKeyPair(t.CertFile, t.KeyFile) }

// ClientCAs loads the CAs for client certificates. It returns nil if ClientCAFile is empty.
//
// Deprecated: use Keys and the Authorities field of [Keys.Current].
func (t ServerTLS) ClientCAs() (*x509.CertPool, error) {
	if t.ClientCAFile == "" {
		return nil, nil
	}
	return readCAPool(t.ClientCAFile)
}

// Version returns a string that changes when the certificate file or the key file changes.
//
// Deprecated: use Keys; [Keys.Follow] reads changed files.
func (t ServerTLS) Version() string {
	return (&Keys{certFile: t.CertFile, keyFile: t.KeyFile}).version()
}
