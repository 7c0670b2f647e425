package redistest

import (
	"crypto/tls"
	"fmt"
	"net"
	"strings"

	"holdfast/internal/testkit/pki"
)

// TLS, if set before any server is started, makes all servers of this package use TLS only,
// including for replication and between Sentinels. They present the certificate "server" of this
// authority and do not request client certificates.
var TLS *pki.Authority

// listenConf returns the configuration lines for a node's address and TLS settings.
func listenConf(n *Node) string {
	host, port, _ := net.SplitHostPort(n.Addr)
	if TLS == nil {
		return fmt.Sprintf("bind %s\nport %s\n", host, port)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "bind %s\nport 0\ntls-port %s\ntls-replication yes\ntls-auth-clients no\n", host, port)
	fmt.Fprintf(&b, "tls-cert-file %s\ntls-key-file %s\ntls-ca-cert-file %s\n", TLS.File("server.pem"), TLS.File("server.key"), TLS.File("ca.pem"))
	return b.String()
}

// WrapClientTLS wraps nc in a TLS client if TLS is set.
func WrapClientTLS(nc net.Conn) net.Conn {
	if TLS == nil {
		return nc
	}
	return tls.Client(nc, &tls.Config{InsecureSkipVerify: true}) // tests also give servers invalid certificates
}

// WrapServerTLS wraps nc in a TLS server if TLS is set.
func WrapServerTLS(nc net.Conn) net.Conn {
	if TLS == nil {
		return nc
	}
	return tls.Server(nc, &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		pair, err := tls.LoadX509KeyPair(TLS.File("server.pem"), TLS.File("server.key"))
		return &pair, err
	}})
}
