package proxy

import (
	"net/netip"
	"sync"
	"time"

	"holdfast/config"
	"holdfast/loglimit"
	"holdfast/proxy/internal/tlsio"
)

// tlsAcceptor runs the TLS handshakes of one listener, and counts those that fail.
type tlsAcceptor struct {
	tlsio.Acceptor

	mu       sync.Mutex // guards the fields below
	failures TLS
	logLimit loglimit.Limit
}

// tlsHandshakeTimeout is how long a handshake may take.
const tlsHandshakeTimeout = 10 * time.Second

// newTLSAcceptor returns nil for a listener without TLS, and an error if the listener's TLS files
// cannot be used.
func newTLSAcceptor(files config.ServerTLS, limits *tlsio.Limits) (*tlsAcceptor, error) {
	if !files.On() {
		return nil, nil
	}
	keys, err := files.Keys()
	if err != nil {
		return nil, err
	}
	return &tlsAcceptor{Acceptor: tlsio.Acceptor{Keys: keys, Limits: limits, Timeout: tlsHandshakeTimeout}}, nil
}

// recordFailure counts a failed handshake. Logging is rate-limited, because any host that can reach
// the port can cause failures.
func (a *tlsAcceptor) recordFailure(lis *listener, peer netip.AddrPort, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.failures.Failed++
	a.failures.Last = err.Error()
	a.logLimit.Event(time.Now(), "handshake", "", lis.proxy.log.Warn()).Str("address", lis.cfg.Address).Str("client", formatPeer(peer)).Str("reason", a.failures.Last).Str("why", a.failures.Last).Uint64("failed_so_far", a.failures.Failed).
		Msg("TLS handshake with a client failed")
}

func (a *tlsAcceptor) stats() *TLS {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	st, certs := a.failures, a.Keys.Current()
	st.Expires, st.Fault, st.Files = certs.Expires(), certs.Fault, certs.Files
	return &st
}
