package config

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
)

// ServerTLS configures TLS for the clients of a listener. Without a certificate, clients connect in
// plaintext.
type ServerTLS struct {
	CertFile     string `yaml:"cert_file"`                // PEM certificate, followed by any intermediates
	KeyFile      string `yaml:"key_file"`                 // PEM private key for CertFile
	ClientCAFile string `yaml:"client_ca_file,omitempty"` // PEM; if set, clients must present a certificate from one of these CAs
}

// ClientTLS configures TLS for connections to Redis nodes or Sentinels.
type ClientTLS struct {
	Enabled    bool   `yaml:"enabled"`
	CAFile     string `yaml:"ca_file"`     // PEM CAs for server certificates; empty means the system roots
	CertFile   string `yaml:"cert_file"`   // PEM client certificate; optional
	KeyFile    string `yaml:"key_file"`    // PEM private key for CertFile
	ServerName string `yaml:"server_name"` // name to verify; empty means the announced or dialed host

	Verify Verification `yaml:"verify"` // what is checked in a server's certificate; empty means full

	conf *clientTLSState // set during validation
}

// Verification says what is checked in the certificate of a node or Sentinel.
type Verification string

// Values of ClientTLS.Verify.
const (
	VerifyFull Verification = "full" // the chain, the validity period, the usage and the name; the default
	VerifyCA   Verification = "ca"   // the same without the name, as Redis and Sentinel check each other
)

// clientTLSState is the runtime state built from a ClientTLS.
type clientTLSState struct {
	*tls.Config
	keys    *Keys
	aliases func(addr string) []string // see WithAliases; may be nil
}

// On reports whether TLS is configured.
func (t ServerTLS) On() bool { return t != ServerTLS{} }

// Keys loads the certificate files. The caller must run Keys.Follow to pick up changes.
func (t ServerTLS) Keys() (*Keys, error) { return newKeys(t.CertFile, t.KeyFile, t.ClientCAFile) }

// Keys returns the client certificate and CAs that [ClientTLS.For] uses, or nil if TLS is disabled.
func (t ClientTLS) Keys() *Keys {
	if t.conf == nil {
		return nil
	}
	return t.conf.keys
}

// WithAliases returns a copy of t that also accepts a certificate that is valid for another name of
// the server. aliases returns those names, as host:port, for a dialed address, and must be safe for
// concurrent use. If ServerName is set, it remains the only accepted name.
func (t ClientTLS) WithAliases(aliases func(addr string) []string) ClientTLS {
	if t.conf != nil {
		t.conf = &clientTLSState{Config: t.conf.Config, keys: t.conf.keys, aliases: aliases}
	}
	return t
}

// For returns the TLS configuration for dialing addr (host:port), or nil if TLS is disabled.
func (t ClientTLS) For(addr string) *tls.Config {
	if !t.Enabled {
		return nil
	}
	c := t.conf.Clone()
	c.RootCAs = t.conf.keys.Current().Authorities
	hosts := []string{t.ServerName}
	if t.ServerName == "" {
		hosts = t.hosts(addr)
	}
	c.ServerName = hosts[0] // also sent to the server (SNI), and the key of the session cache
	if t.Verify == VerifyCA {
		hosts = nil
	}
	if len(hosts) != 1 {
		// crypto/tls checks exactly one name, so verifyServer replaces its verification.
		// VerifyConnection is also called for resumed sessions.
		roots := c.RootCAs
		c.InsecureSkipVerify = true
		c.VerifyConnection = func(s tls.ConnectionState) error { return verifyServer(s.PeerCertificates, roots, hosts) }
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

// verifyServer verifies a server's chain as crypto/tls does, but for any of several hosts. Without
// hosts, it accepts any name.
func verifyServer(chain []*x509.Certificate, roots *x509.CertPool, hosts []string) error {
	if len(chain) == 0 {
		return errors.New("the server presented no certificate")
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: poolOf(chain[1:])}) // requires server usage by default
	if err == nil && len(hosts) > 0 && !slices.ContainsFunc(hosts, func(host string) bool { return chain[0].VerifyHostname(host) == nil }) {
		err = x509.HostnameError{Certificate: chain[0], Host: hosts[0]}
	}
	if err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
	}
	return nil
}

// keyFileError is a failure to read the key file of a pair. Its text may not name the file.
type keyFileError struct{ error }

func (e keyFileError) Unwrap() error { return e.error }

func readKeyPair(cert, key string) (*tls.Certificate, error) {
	chain, err := readConfiguredFile(cert, maxFileSize)
	if err != nil {
		return nil, err
	}
	keyPEM, err := readConfiguredFile(key, maxFileSize)
	if err != nil {
		return nil, keyFileError{err}
	}
	pair, err := tls.X509KeyPair(chain, keyPEM)
	if err != nil {
		return nil, fmt.Errorf("load certificate %s and key %s: %w", cert, key, err)
	}
	return &pair, nil
}

func readCAPool(file string) (*x509.CertPool, error) {
	authorities, err := readAuthorities(file)
	if err != nil {
		return nil, err
	}
	return poolOf(authorities), nil
}

// warnEmptyTLS warns about tls sections of the file that leave TLS off without saying so. They often
// come from an unfilled template.
func (ld *loader) warnEmptyTLS() {
	warn := func(section, fix string, isOn bool, names ...string) {
		for _, name := range names {
			if key := section + name; ld.keyLines[key] != 0 && !isOn && ld.origin[section+".enabled"] == "" {
				ld.warn(key, "has no value, so these connections do not use TLS; "+fix+", or remove the key")
				return
			}
		}
	}
	const enable = "write tls: true"
	warn("sentinel.tls", enable, ld.Sentinel.TLS.Enabled, ".ca_file", ".cert_file", "")
	warn("redis.tls", enable, ld.Redis.TLS.Enabled, ".ca_file", ".cert_file", "")
	for i, l := range ld.Listeners {
		section := listenerKey(i, "tls")
		warn(section, "set cert_file and key_file", l.TLS.On(), ".cert_file", ".key_file", ".client_ca_file", "")
		if key := section + ".client_ca_file"; l.TLS.On() && l.TLS.ClientCAFile == "" && ld.keyLines[key] != 0 {
			ld.warn(key, "has no value, so clients need no certificate; set it, or remove the key")
		}
	}
}

// checkServerTLS checks that the configured files can be loaded.
func (ld *loader) checkServerTLS(key string, t ServerTLS) {
	if t.On() && ld.checkKeyPair(key, t.CertFile, t.KeyFile, true) {
		ld.checkCAFile(key+".client_ca_file", t.ClientCAFile)
	}
}

// checkClientTLS checks that the configured files can be loaded, and stores the result in t.
func (ld *loader) checkClientTLS(key string, t *ClientTLS) {
	if !t.Enabled {
		if *t != (ClientTLS{}) {
			ld.errorf(key+".enabled", "must be true, or the other keys of %s have no effect", key)
		}
		return
	}
	if t.Verify != "" {
		checkOneOf(ld, key+".verify", &t.Verify, VerifyFull, VerifyCA)
	}
	if t.Verify == VerifyCA && t.CAFile == "" {
		ld.errorf(key+".verify", "ca needs %s.ca_file, because with the system's CAs it would accept the certificate of any public server; set %s to the CA that signed the servers' certificates", key, ld.advise(key+".", "ca_file"))
	}
	caOK, pairOK := ld.checkCAFile(key+".ca_file", t.CAFile), ld.checkKeyPair(key, t.CertFile, t.KeyFile, false)
	if !caOK || !pairOK {
		return
	}
	keys, err := newKeys(t.CertFile, t.KeyFile, t.CAFile)
	if err != nil { // the files changed after the checks above
		ld.errorf(key, "%v", err)
		return
	}
	t.conf = &clientTLSState{keys: keys, Config: &tls.Config{
		MinVersion: tls.VersionTLS12,
		// Session resumption helps after a failover, when all connections reconnect at the same
		// time.
		ClientSessionCache: tls.NewLRUClientSessionCache(0),
		// Use full-size records from the start, so that a pipeline is not split up.
		DynamicRecordSizingDisabled: true,
	}}
	if t.CertFile != "" {
		t.conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return keys.Current().Certificate, nil }
	}
}

// checkCAFile checks that file contains at least one certificate. An empty file name is valid.
func (ld *loader) checkCAFile(key, file string) bool {
	if file == "" {
		return true
	}
	if _, err := readCAPool(file); err != nil {
		ld.errorf(key, "%v", err)
		return false
	}
	return true
}

// checkKeyPair checks that a certificate matches its private key.
func (ld *loader) checkKeyPair(key, certFile, keyFile string, required bool) bool {
	switch {
	case certFile == "" && keyFile == "" && !required:
		return true
	case certFile == "":
		ld.errorf(key+".cert_file", "is missing; set the file with the certificate")
		return false
	case keyFile == "":
		ld.errorf(key+".key_file", "is missing; set the file with the private key for %s", certFile)
		return false
	}
	if _, err := readKeyPair(certFile, keyFile); err != nil {
		name := ".cert_file"
		if errors.As(err, new(keyFileError)) {
			name = ".key_file"
		}
		ld.errorf(key+name, "%v", err)
		return false
	}
	return true
}
