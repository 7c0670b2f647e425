package doctor

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"

	proxyproto "github.com/pires/go-proxyproto"

	"holdfast/config"
	"holdfast/doctor/internal/tryout"
	"holdfast/node"
)

// skipError is why doctor cannot try an address that may work for applications.
type skipError string

func (e skipError) Error() string { return string(e) }

// misdirectedError describes the wrong server that an announce address leads to.
type misdirectedError string

func (e misdirectedError) Error() string { return "it leads to " + string(e) }

// connectError is a failure to open a TCP connection.
type connectError struct{ error }

// route is one way to reach a listener: at an address that it is bound to, or at its announce
// address.
type route struct {
	*target
	address   string
	announced bool
}

// hasSettings reports whether the configuration describes the route. An announce address that is
// only in the status gets no password.
func (r route) hasSettings() bool {
	return r.cfg != nil && (!r.announced || r.cfg.Announce == r.Announce)
}

// usesRedisLogin reports whether the route's clients log in to Redis themselves.
func (r route) usesRedisLogin() bool {
	return r.hasSettings() && r.role != config.RoleSentinel && r.cfg.Password == "" && !r.cfg.Trust
}

// server returns how to connect and log in along r.
func (tr *trial) server(r route) tryout.Server {
	s := tryout.Server{Address: r.address, Dial: func(ctx context.Context) (net.Conn, error) { return tr.dial(ctx, r) }}
	if r.usesRedisLogin() {
		s.Login = tr.cfg.LoginFor(*r.cfg)
	} else if r.hasSettings() {
		s.Login.Password = r.cfg.Password
	}
	return s
}

// dial connects along r, and sends the PROXY header and runs the TLS handshake if they are needed.
func (tr *trial) dial(ctx context.Context, r route) (net.Conn, error) {
	tlsConfig, tlsErr := tr.tlsConfig(r)
	if tlsErr != nil && !r.announced { // an announce address is still tested for reachability
		return nil, tlsErr
	}
	dialer := net.Dialer{Control: func(_, address string, _ syscall.RawConn) error { return tr.checkDestination(r, address) }}
	nc, err := dialer.DialContext(ctx, "tcp", r.address)
	if opErr, ok := err.(*net.OpError); ok {
		switch opErr.Err.(type) {
		case skipError, misdirectedError:
			return nil, opErr.Err
		}
	}
	if err != nil {
		if syscallErr, ok := errors.AsType[*os.SyscallError](err); ok {
			err = syscallErr.Err // without "connect: "
		}
		return nil, connectError{fmt.Errorf("cannot connect: %w", node.StripAddrs(err))}
	}
	source, dest := addrPort(nc.LocalAddr()), addrPort(nc.RemoteAddr())
	// Only a direct connection needs a header: a load balancer sends its own.
	if t := tr.listenerAt(source.Addr(), dest); tlsErr == nil && t != nil && t.cfg != nil && t.cfg.ProxyProtocol.Contains(source.Addr()) {
		_, err = proxyproto.HeaderProxyFromAddrs(2, nc.LocalAddr(), nc.RemoteAddr()).WriteTo(nc)
	}
	if err == nil && tlsConfig != nil {
		tlsConn := tls.Client(nc, tlsConfig)
		if nc, err = tlsConn, tlsConn.HandshakeContext(ctx); err != nil {
			err = fmt.Errorf("TLS handshake: %w", cmp.Or(context.Cause(ctx), node.StripAddrs(err)))
		}
	}
	if err = cmp.Or(tlsErr, err); err != nil {
		nc.Close()
		return nil, err
	}
	return nc, nil
}

// checkDestination decides whether to connect to a resolved address of r. It avoids connections
// that holdfast would count and log as denied, and logins to servers that are known to be wrong.
func (tr *trial) checkDestination(r route, address string) error {
	dest, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	// Connecting a UDP socket selects the source address, and sends nothing.
	udp, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(dest))
	if err != nil {
		return err
	}
	source := addrPort(udp.LocalAddr()).Addr()
	udp.Close()
	switch t := tr.listenerAt(source, dest); {
	case t == nil:
		if server := tr.instance.serverAt(address); server != "" {
			return misdirectedError(server)
		}
	case t.master != r.master || t.role != r.role:
		return misdirectedError(fmt.Sprintf("listener %s, which has role: %s and master: %s", t.Address, t.role, t.master))
	case t.cfg != nil && !t.cfg.Admits(source):
		return skipError(fmt.Sprintf("doctor would connect from %s, which is not in the listener's networks", source))
	}
	return nil
}

// listenerAt returns the listener that a connection from source to dest reaches directly, or nil.
func (tr *trial) listenerAt(source netip.Addr, dest netip.AddrPort) *target {
	for _, t := range tr.targets {
		if t.accepts(dest, dest.Addr().IsLoopback() || dest.Addr() == source) {
			return t
		}
	}
	return nil
}

func addrPort(a net.Addr) netip.AddrPort {
	ap := a.(interface{ AddrPort() netip.AddrPort }).AddrPort()
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
}

// usesTLS reports whether the listener's clients must use TLS.
func (tr *trial) usesTLS(t *target) bool {
	return t.TLS != nil || t.isTunnel() && tr.cfg.Redis.TLS.Enabled
}

// tlsConfig returns the TLS configuration for r, or nil for plaintext. Only an announced host must
// be in the certificate, because doctor does not know which other names applications use.
func (tr *trial) tlsConfig(r route) (*tls.Config, error) {
	host, _, _ := net.SplitHostPort(r.address)
	switch {
	case !tr.usesTLS(r.target):
		return nil, nil
	case r.TLS == nil: // a tunnel, so the handshake is with the node
		c := tr.cfg.Redis.TLS.For(r.address)
		c.ClientSessionCache = nil // a session of one node is of no use to another
		if !r.announced {
			c.InsecureSkipVerify = true
			c.VerifyConnection = func(s tls.ConnectionState) error {
				return verifyChain(s.PeerCertificates, c.RootCAs, x509.ExtKeyUsageServerAuth)
			}
		}
		return c, nil
	case r.cfg == nil:
		return nil, skipError("it uses TLS and is not in this configuration, so its certificate is unknown")
	}
	keys, err := r.cfg.TLS.Keys()
	if err != nil {
		return nil, skipError(err.Error())
	}
	own := keys.Current()
	// The configuration does not name the CA, so the configured certificate itself is required.
	c := &tls.Config{ServerName: host, InsecureSkipVerify: true, VerifyConnection: func(s tls.ConnectionState) error {
		leaf := s.PeerCertificates[0]
		if err := leaf.VerifyHostname(host); r.announced && err != nil {
			return err
		}
		if now := time.Now(); now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
			return x509.CertificateInvalidError{Cert: leaf, Reason: x509.Expired, Detail: fmt.Sprintf("it is valid from %v to %v", leaf.NotBefore, leaf.NotAfter)}
		}
		if !bytes.Equal(leaf.Raw, own.Certificate.Leaf.Raw) {
			return skipError("it presents a certificate other than tls.cert_file, which doctor cannot verify")
		}
		return nil
	}}
	if r.cfg.TLS.ClientCAFile != "" {
		chain, err := x509.ParseCertificates(slices.Concat(own.Certificate.Certificate...))
		if err != nil || verifyChain(chain, own.Authorities, x509.ExtKeyUsageClientAuth) != nil {
			return nil, skipError("it requires a client certificate (tls.client_ca_file), and its own certificate is not valid as one")
		}
		c.Certificates = []tls.Certificate{*own.Certificate}
	}
	return c, nil
}

// verifyChain verifies a certificate chain without checking a host name.
func verifyChain(chain []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) error {
	opts := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}}
	for _, cert := range chain[1:] {
		opts.Intermediates.AddCert(cert)
	}
	_, err := chain[0].Verify(opts)
	return err
}
