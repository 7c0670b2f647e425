package config

import (
	"crypto/tls"
	"errors"
	"net"
	"slices"
)

// On reports whether clients migrate to other nodes with a virtual address.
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

var errNotPeer = errors.New("the certificate is for no host in handover.peers")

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
func (d *loader) checkHandover(bound []endpoint) {
	h := &d.Handover
	if !h.On() {
		if len(h.Peers) > 0 || h.CAFile != "" || h.CertFile != "" || h.KeyFile != "" {
			d.errorf("handover.address", "is missing: where other nodes find this one; without it the other keys mean nothing")
		}
		return
	}
	e := d.resolveListenAddress("handover.address", &h.Address)
	d.checkPortConflict("handover.address", h.Address, e, bound)
	if len(d.VIP) == 0 {
		d.errorf("handover.address", "is for virtual addresses that move between nodes, and vip has none")
	}
	if len(h.Peers) == 0 {
		d.errorf("handover.peers", "at least one is needed: the handover.address of each node")
	}
	for i := range h.Peers {
		d.resolveDialAddress(elementPath("handover.peers", i), &h.Peers[i])
	}
	if h.CAFile == "" {
		d.errorf("handover.ca_file", "is missing: nodes speak with each other over TLS only, and both show a certificate")
		return
	}
	if !d.checkCAFile("handover.ca_file", h.CAFile) || !d.checkKeyPair("handover", h.CertFile, h.KeyFile, true) {
		return
	}
	var err error
	if h.keys, err = newKeys(h.CertFile, h.KeyFile, h.CAFile); err != nil { // the files changed after the checks above
		d.errorf("handover", "%v", err)
	}
}
