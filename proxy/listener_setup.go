package proxy

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"time"

	"holdfast/proxy/internal/sys"
	"holdfast/proxy/internal/tlsio"
)

// setUp does the steps of accepting a client that may block: it reads the PROXY header and runs the
// TLS handshake. It then passes the client to a loop or to the Sentinel endpoint. It runs in its
// own goroutine, and takes ownership of fd. For handoverRefused, see acceptSnapshot.
// Once the client has sent a byte, proxyHeaderTimeout and tlsHandshakeTimeout limit it. An eviction,
// a handover or ctx can end it earlier.
func (lis *listener) setUp(ctx context.Context, fd int, expectHeader, handoverRefused bool) {
	peer := sys.PeerAddress(fd)
	if expectHeader && !peer.IsValid() { // reset since checkPeer
		lis.reject(fd)
		return
	}
	nc, err := sys.FileConn(fd) // enables keepalives, which end a silent connection whose peer is gone
	if err != nil {
		lis.releaseClientSlot()
		lis.logSetupError(peer, err)
		return
	}
	if !lis.setUpConn(ctx, nc, peer, expectHeader, handoverRefused) {
		nc.Close()
		lis.releaseClientSlot()
	}
}

// setUpConn reports whether the client has a new owner.
func (lis *listener) setUpConn(ctx context.Context, nc net.Conn, peer netip.AddrPort, expectHeader, handoverRefused bool) (ok bool) {
	var conn acceptedConn
	if expectHeader {
		if peer, ok = lis.readProxyHeader(ctx, nc, peer, handoverRefused); !ok {
			return false
		}
		conn.proxiedPeer = &peer
	}
	conn.host = peer.Addr()
	var err error
	if lis.tls != nil {
		var encrypted *tls.Conn
		encrypted, err = lis.tls.Handshake(ctx, nc, peer)
		if lis.endpoint != nil {
			nc = encrypted
		} else if err == nil {
			conn.tls, conn.earlyData, err = tlsio.Detach(encrypted)
		}
		if err != nil {
			if ctx.Err() == nil {
				lis.tls.recordFailure(lis, peer, err)
			}
			return false
		}
	}
	if lis.endpoint != nil {
		lis.assignToEndpoint(nc, peer)
		return true
	}
	if conn.fd, err = sys.DupConn(nc); err != nil {
		lis.logSetupError(peer, err)
		return false
	}
	nc.Close()
	lis.assignToLoop(conn)
	return true
}

// logSetupError logs that a client's descriptor could not be duplicated.
func (lis *listener) logSetupError(peer netip.AddrPort, err error) {
	lis.proxy.rejectedClients.Add(1)
	a := &lis.access
	a.mu.Lock()
	defer a.mu.Unlock()
	a.logLimit.Event(time.Now(), "setup", "", lis.proxy.log.Warn()).Str("address", lis.cfg.Address).Str("client", formatPeer(peer)).Str("reason", err.Error()).
		Msg("closed a new client for lack of a file descriptor")
}

// formatPeer returns "" for a client that has reset its connection, and so has no address.
func formatPeer(peer netip.AddrPort) string {
	text, _ := peer.MarshalText()
	return string(text)
}
