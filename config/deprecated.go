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

// Deprecated: use [RoleMaster].
const ByTheMaster = RoleMaster

// Deprecated: use [RoleReplica].
const ByReplicas = RoleReplica

// Deprecated: use [ShortagePolicy].
type Without = ShortagePolicy

// Deprecated: use [Config.LogsInForClients].
func (c *Config) Lends(master string) bool { return c.LogsInForClients(master) }

// Deprecated: use [Handover.ClientTLSConfig].
func (h Handover) To(peer string) *tls.Config { return h.ClientTLSConfig(peer) }

// Deprecated: use [Handover.ServerTLSConfig].
func (h Handover) From() *tls.Config { return h.ServerTLSConfig() }

// Deprecated: use [KeyMaterial].
type Held = KeyMaterial

// Deprecated: use [Keys.Current].
func (k *Keys) Now() *KeyMaterial { return k.Current() }

// Deprecated: use [CurrentLogin].
func Renewed(l Login) Login { return CurrentLogin(l) }

// Deprecated: use [RereadPassword].
func Reread(l Login) bool { return RereadPassword(l) }

// Deprecated: use [AddressPattern].
type Place = AddressPattern

// Deprecated: use [AddressPattern.Matches].
func (p AddressPattern) Holds(address string) bool { return p.Matches(address) }

// Deprecated: use [AckMaster].
const ByMaster = AckMaster

// Deprecated: use [AckAll].
const ByAll = AckAll

// Deprecated: use [ChecksumPseudo].
const Pseudo = ChecksumPseudo

// Deprecated: use [ChecksumPlain].
const Plain = ChecksumPlain
