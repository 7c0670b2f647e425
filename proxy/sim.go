//go:build sim

package proxy

import (
	"net/netip"

	"holdfast/proxy/internal/sys"
)

// Observe makes the loops check their invariants after each round, and report each client that they
// close, with the label of holdfast_connections_closed_total. It must be called before Run.
func (p *Proxy) Observe(violated func(error), closed func(client netip.AddrPort, reason string)) {
	p.afterRound = func(l *loop) {
		if err := l.check(); err != nil {
			violated(err)
		}
	}
	p.beforeClose = func(s *session, reason closeReason) { closed(sys.PeerAddress(s.fd), reason.String()) }
}
