package proxy

// A tunnel forwards bytes without parsing them, for end-to-end TLS and for protocols other than
// RESP. Nothing can be held, replayed or resent, so a tunnel is closed when its View is superseded.

// forwardTunnel forwards a client's bytes. The pending queue's log buffers whatever does not fit
// into the upstream's socket. The client is not read until the log is empty again.
func (l *loop) forwardTunnel(s *session, b []byte) {
	l.ensurePending(s).AppendBytes(b)
	l.flushTunnel(s)
}

// flushTunnel is flush for a tunnel.
func (l *loop) flushTunnel(s *session) {
	u, p := s.upstream, s.pending
	if u == nil || p == nil || !u.usable() || len(p.Unsent()) == 0 {
		return
	}
	n, ok := l.submit(u, p.Unsent())
	if !ok {
		return
	}
	p.MarkSent(n)
	p.ForgetSent()
	if !u.writeBlocked {
		l.releasePending(s)
		s.propagateEOF()
	}
}

// replyTunnel forwards a node's bytes, unless the node may have been replaced: in a tunnel, a write's
// acknowledgement is indistinguishable from a read's result.
func (l *loop) replyTunnel(u *upstream, b []byte) {
	if u.staleMaster {
		l.closeAfterFlush(u.session, closeTunnelLost)
	} else {
		l.send(u.session, b)
	}
}
