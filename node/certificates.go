package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"time"

	"holdfast/config"
)

// PeerCertificates returns the chain that the server at addr presents now, even if it is not valid
// or the server refuses holdfast. The error says why there is no chain. The connection is verified
// like any other before login is sent.
func (s Servers) PeerCertificates(ctx context.Context, addr string, login config.Login, timeout time.Duration) (chain []*x509.Certificate, err error) {
	s.adjustTLS = func(c *tls.Config) {
		c.ClientSessionCache = nil // a resumed session has the certificates of an earlier handshake
		verify := c.VerifyConnection
		c.VerifyConnection = func(state tls.ConnectionState) error {
			if chain = state.PeerCertificates; verify == nil {
				return nil
			}
			return verify(state)
		}
	}
	// Redis logs an error for a connection that is closed right after the handshake, so log in.
	err = s.WithConn(ctx, addr, login, timeout, func(*Conn) error { return nil })
	var rejected *tls.CertificateVerificationError
	if errors.As(err, &rejected) {
		chain = rejected.UnverifiedCertificates
	}
	if len(chain) == 0 {
		return nil, err
	}
	return chain, nil
}
