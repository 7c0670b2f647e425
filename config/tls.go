package config

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
)

// ServerTLS says how the clients of a listener are spoken to; without a
// certificate they are spoken to in the clear.
type ServerTLS struct {
	CertFile     string `yaml:"cert_file"`      // PEM: the certificate, and those between it and its authority
	KeyFile      string `yaml:"key_file"`       // PEM: its private key
	ClientCAFile string `yaml:"client_ca_file"` // PEM: clients must present a certificate of one of these authorities
}

// ClientTLS says how Redis nodes or Sentinels are spoken to.
type ClientTLS struct {
	Enabled    bool   `yaml:"enabled"`
	CAFile     string `yaml:"ca_file"`     // PEM: who may have signed their certificates; "": the system's authorities
	CertFile   string `yaml:"cert_file"`   // PEM: presented to them; "": none
	KeyFile    string `yaml:"key_file"`    // PEM: its private key
	ServerName string `yaml:"server_name"` // the name in their certificates; "": the host that is announced or dialled

	conf *clientTLSState // what all of this comes to; set when it is checked
}

// clientTLSState is a client's side of TLS.
type clientTLSState struct {
	*tls.Config
	keys    *Keys
	aliases func(addr string) []string // see WithAliases; may be nil
}

// On reports whether there is TLS.
func (t ServerTLS) On() bool { return t != ServerTLS{} }

// Keys reads the files; they are the caller's to Follow.
func (t ServerTLS) Keys() (*Keys, error) { return newKeys(t.CertFile, t.KeyFile, t.ClientCAFile) }

// Keys are those that For presents and trusts; nil if there is no TLS.
func (t ClientTLS) Keys() *Keys {
	if t.conf == nil {
		return nil
	}
	return t.conf.keys
}

// WithAliases returns a copy that also accepts a server's certificate if it is valid for another
// name of that server. aliases returns these for a dialled address, each as host:port. It must be
// safe for concurrent use. ServerName, if set, remains the only name that is accepted.
func (t ClientTLS) WithAliases(aliases func(addr string) []string) ClientTLS {
	if t.conf != nil {
		t.conf = &clientTLSState{Config: t.conf.Config, keys: t.conf.keys, aliases: aliases}
	}
	return t
}

// For is how the server at host:port is spoken to; nil: in the clear.
func (t ClientTLS) For(addr string) *tls.Config {
	if !t.Enabled {
		return nil
	}
	c := t.conf.Clone()
	c.RootCAs = t.conf.keys.Now().Authorities
	if c.ServerName = t.ServerName; c.ServerName != "" {
		return c
	}
	hosts := t.hosts(addr)
	if c.ServerName = hosts[0]; len(hosts) > 1 {
		// crypto/tls checks one name only, so verifyAny replaces its verification. It is called
		// for resumed sessions, too.
		roots := c.RootCAs
		c.InsecureSkipVerify = true
		c.VerifyConnection = func(s tls.ConnectionState) error { return verifyAny(s.PeerCertificates, roots, hosts) }
	}
	return c
}

// hosts returns the names and addresses that identify the server at addr, the preferred one first.
func (t ClientTLS) hosts(addr string) (hosts []string) {
	var all []string
	if t.conf.aliases != nil {
		all = t.conf.aliases(addr)
	}
	for _, alias := range append(all, addr) {
		if host, _, _ := net.SplitHostPort(alias); !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// verifyAny verifies a server's chain as crypto/tls does, but for any of several hosts.
func verifyAny(chain []*x509.Certificate, roots *x509.CertPool, hosts []string) error {
	if len(chain) == 0 {
		return errors.New("the server presents no certificate")
	}
	opts := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
	for _, cert := range chain[1:] {
		opts.Intermediates.AddCert(cert)
	}
	_, err := chain[0].Verify(opts)
	if err == nil && !slices.ContainsFunc(hosts, func(host string) bool { return chain[0].VerifyHostname(host) == nil }) {
		err = x509.HostnameError{Certificate: chain[0], Host: hosts[0]}
	}
	if err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
	}
	return nil
}

func readKeyPair(cert, key string) (*tls.Certificate, error) {
	chain, err := readConfiguredFile(cert, maxFileSize)
	if err != nil {
		return nil, err
	}
	keyPEM, err := readConfiguredFile(key, maxFileSize)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(chain, keyPEM)
	if err != nil {
		return nil, fmt.Errorf("%s and %s: %w", cert, key, err)
	}
	return &pair, nil
}

func readCAPool(file string) (*x509.CertPool, error) {
	data, err := readConfiguredFile(file, maxFileSize)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(data) {
		return nil, fmt.Errorf("%s contains no PEM certificate", file)
	}
	return pool, nil
}

// checkServerTLS holds that the files can be used as they are now.
func (d *loader) checkServerTLS(key string, t ServerTLS) {
	if t.On() && d.checkKeyPair(key, t.CertFile, t.KeyFile, true) {
		d.checkCAFile(key+".client_ca_file", t.ClientCAFile)
	}
}

// checkClientTLS does the same, and keeps what it has read.
func (d *loader) checkClientTLS(key string, t *ClientTLS) {
	if !t.Enabled {
		if *t != (ClientTLS{}) {
			d.errorf(key+".enabled", "must be true for the other keys of %s to mean anything", key)
		}
		return
	}
	caOK, pairOK := d.checkCAFile(key+".ca_file", t.CAFile), d.checkKeyPair(key, t.CertFile, t.KeyFile, false)
	if !caOK || !pairOK {
		return
	}
	keys, err := newKeys(t.CertFile, t.KeyFile, t.CAFile)
	if err != nil { // they have changed just now
		d.errorf(key, "%v", err)
		return
	}
	t.conf = &clientTLSState{keys: keys, Config: &tls.Config{
		MinVersion: tls.VersionTLS12,
		// After a failover all connections are made anew at once.
		ClientSessionCache: tls.NewLRUClientSessionCache(0),
		// Whole records from the first: a pipeline is wanted in one piece.
		DynamicRecordSizingDisabled: true,
	}}
	if t.CertFile != "" {
		t.conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return keys.Now().Certificate, nil }
	}
}

// checkCAFile holds that a file has some; "" is none.
func (d *loader) checkCAFile(key, file string) bool {
	if file == "" {
		return true
	}
	if _, err := readCAPool(file); err != nil {
		d.errorf(key, "%v", err)
		return false
	}
	return true
}

// checkKeyPair holds that a certificate and its key belong together.
func (d *loader) checkKeyPair(key, certFile, keyFile string, required bool) bool {
	switch {
	case certFile == "" && keyFile == "" && !required:
		return true
	case certFile == "":
		d.errorf(key+".cert_file", "is missing")
		return false
	case keyFile == "":
		d.errorf(key+".key_file", "is missing: the private key of %s", certFile)
		return false
	}
	if _, err := readKeyPair(certFile, keyFile); err != nil {
		d.errorf(key+".cert_file", "%v", err)
		return false
	}
	return true
}
