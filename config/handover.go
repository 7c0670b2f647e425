package config

import (
	"cmp"
	"crypto/tls"
	"errors"
	"net"
	"slices"
)

// On reports whether client migration is enabled: when a virtual address moves to another node, its
// clients move with it.
func (h Handover) On() bool { return h.Address != "" }

// Keys returns the certificate and CAs with which nodes authenticate each other. The caller must
// run Keys.Follow to pick up changes.
func (h Handover) Keys() *Keys { return h.keys }

// ClientTLSConfig returns the TLS configuration for dialing the peer at host:port.
func (h Handover) ClientTLSConfig(peer string) *tls.Config {
	material := h.keys.Current()
	host, _, _ := net.SplitHostPort(peer)
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: host, RootCAs: material.Authorities,
		Certificates: []tls.Certificate{*material.Certificate},
	}
}

var errNotPeer = errors.New("the certificate does not match any host in handover.peers")

// ServerTLSConfig returns the TLS configuration for accepting peers. A certificate from the right
// CA is not enough: it must also be valid for a host in Peers.
func (h Handover) ServerTLSConfig() *tls.Config {
	material := h.keys.Current()
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ClientCAs: material.Authorities, ClientAuth: tls.RequireAndVerifyClientCert,
		Certificates: []tls.Certificate{*material.Certificate},
		VerifyConnection: func(s tls.ConnectionState) error {
			if !slices.ContainsFunc(h.Peers, func(peer string) bool {
				host, _, _ := net.SplitHostPort(peer)
				return s.PeerCertificates[0].VerifyHostname(host) == nil
			}) {
				return errNotPeer
			}
			return nil
		},
	}
}

// checkHandover checks that the nodes can reach and authenticate each other. Mutual TLS is
// required, because the nodes exchange client sessions and passwords.
func (ld *loader) checkHandover(bound []endpoint) {
	h := &ld.Handover
	if !h.On() {
		if len(h.Peers) > 0 || h.CAFile != "" || h.CertFile != "" || h.KeyFile != "" {
			ld.errorf("handover.address", "is missing; set the address at which other nodes reach this one, or remove peers, ca_file, cert_file and key_file, which have no effect without it")
		}
		return
	}
	e := ld.resolveListenAddress("handover.address", &h.Address, handoverForm)
	ld.checkPortConflict("handover.address", h.Address, e, bound)
	if len(ld.VIP) == 0 {
		ld.errorf("handover.address", "requires a vip section, because clients migrate only with a virtual address")
	}
	if len(h.Peers) == 0 {
		ld.errorf("handover.peers", "at least one is required; list the handover.address of each node")
	}
	for i := range h.Peers {
		ld.resolveDialAddress(elementPath("handover.peers", i), &h.Peers[i], addressForm{port: cmp.Or(e.port, handoverForm.port), schemes: handoverForm.schemes})
	}
	if h.CAFile == "" {
		ld.errorf("handover.ca_file", "is missing; connections between nodes require mutual TLS")
		return
	}
	if !ld.checkCAFile("handover.ca_file", h.CAFile) || !ld.checkKeyPair("handover", h.CertFile, h.KeyFile, true) {
		return
	}
	var err error
	if h.keys, err = newKeys(h.CertFile, h.KeyFile, h.CAFile); err != nil { // the files changed after the checks above
		ld.errorf("handover", "%v", err)
	}
}
