package proxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"holdfast/loglimit"
	"holdfast/proxy/internal/proxyheader"
	"holdfast/proxy/internal/sys"
)

// A listener's networks and proxy_protocol decide who may connect, and which address counts as the
// client's. Both are applied once for each connection, and networks again after a reload.

// proxyHeaderTimeout is how long a load balancer may take to finish its header. The specification
// asks for at least 3 seconds, to cover a retransmission.
const proxyHeaderTimeout = 5 * time.Second

// accessFailures counts and logs the connections that a listener has closed because of these two
// keys. It is safe for concurrent use.
type accessFailures struct {
	mu         sync.Mutex
	denied     uint64
	badHeaders uint64
	logLimit   loglimit.Limit
}

func (a *accessFailures) counts() (denied, badHeaders uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.denied, a.badHeaders
}

// checkNetworks reports whether the listener admits a client. If not, it counts and logs it.
func (lis *listener) checkNetworks(client netip.AddrPort) bool {
	if networks := lis.networks(); len(networks) == 0 || networks.Contains(client.Addr()) {
		return true
	}
	a := &lis.access
	a.mu.Lock()
	defer a.mu.Unlock()
	a.denied++
	a.logLimit.Event(time.Now(), "denied", "", lis.proxy.log.Warn()).Str("address", lis.cfg.Address).Str("client", client.String()).
		Msg("closed a client whose address is not in the listener's networks")
	return false
}

// recordBadHeader counts and logs a PROXY header that is missing, invalid or unexpected.
func (lis *listener) recordBadHeader(sender netip.AddrPort, reason string) {
	a := &lis.access
	a.mu.Lock()
	defer a.mu.Unlock()
	a.badHeaders++
	a.logLimit.Event(time.Now(), "header", "", lis.proxy.log.Warn()).Str("address", lis.cfg.Address).Str("sender", sender.String()).Str("reason", reason).
		Msg("closed a connection because of its PROXY header; check proxy_protocol and the load balancer")
}

const reasonUnexpectedHeader = "the sender is not listed in proxy_protocol, or has sent a second header"

// checkPeer checks a new connection by the address of its socket. If that is a load balancer's, the
// client is checked later, by readProxyHeader.
func (lis *listener) checkPeer(fd int) (expectHeader, ok bool) {
	if len(lis.cfg.Networks) == 0 && len(lis.cfg.ProxyProtocol) == 0 {
		return false, true
	}
	switch peer := sys.PeerAddress(fd); {
	case !peer.IsValid(): // already reset
		return false, false
	case lis.cfg.ProxyProtocol.Contains(peer.Addr()):
		return true, true
	default:
		return false, lis.checkNetworks(peer)
	}
}

// readProxyHeader reads the header of a load balancer and returns the address of its client. For a
// header without one, that is the load balancer's own. ok is false if the connection must be
// closed.
func (lis *listener) readProxyHeader(ctx context.Context, nc net.Conn, sender netip.AddrPort, handoverRefused bool) (client netip.AddrPort, ok bool) {
	defer context.AfterFunc(ctx, func() { nc.Close() })()
	first := lis.silent.awaitInput(nc, handoverRefused)
	if first == nil {
		return client, false
	}
	_ = nc.SetReadDeadline(time.Now().Add(proxyHeaderTimeout))
	defer nc.SetReadDeadline(time.Time{})
	// A TCP health check closes without sending a command, and is not worth a report.
	hasLeft := func(err error) bool { return ctx.Err() != nil || err == io.EOF || errors.Is(err, syscall.ECONNRESET) }
	client, err := proxyheader.Read(io.MultiReader(bytes.NewReader(first), nc))
	switch {
	case hasLeft(err):
		return client, false
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = fmt.Errorf("no complete PROXY header arrived within %v", proxyHeaderTimeout)
	}
	if err != nil {
		lis.recordBadHeader(sender, err.Error())
		return client, false
	}
	if !client.IsValid() {
		client = sender
	}
	if client == sender && !lis.cfg.Admits(client.Addr()) {
		if _, err := nc.Read(make([]byte, 1)); hasLeft(err) {
			return client, false
		}
	}
	return client, lis.checkNetworks(client)
}

// beginsWithProxyHeader reports whether chunk, which has just been read, is the client's first input
// and begins with a PROXY header.
func (s *session) beginsWithProxyHeader(chunk []byte) bool {
	return s.stats.bytesIn == uint64(len(chunk)+s.in.backlog.len()) && proxyheader.Begins(chunk)
}

// rejectProxyHeader closes a client that has sent a PROXY header where a command was expected.
func (l *loop) rejectProxyHeader(s *session) {
	s.listener.recordBadHeader(s.endpoints().Peer, reasonUnexpectedHeader)
	if l.sendLocalReply(s, proxyheader.TextUnexpected) {
		l.closeAfterFlush(s, closeDenied)
	}
}
