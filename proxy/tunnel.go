package proxy

// A tunnel forwards bytes without parsing them, for end-to-end TLS and for protocols other than
// RESP. Nothing can be held, replayed or resent, so a tunnel is closed when its View is superseded.

// forwardTunnel forwards a client's bytes. The pending queue's log buffers whatever does not fit
// into the upstream's socket. The client is not read until the log is empty again.
func (l *loop) forwardTunnel(s *session, b []byte) {
	l.ensurePending(s).AppendBytes(b)
	l.flush(s)
}

// replyTunnel forwards a node's bytes, unless the node may have been replaced: in a tunnel, a write's
// acknowledgement is indistinguishable from a read's result.
func (l *loop) replyTunnel(u *upstream, b []byte) {
	if u.staleMaster {
		l.closeAfterFlush(u.session, closeTunnelLost)
	} else {
		u.backend.recordUnknownWrite()
		u.backend.writes.AddUnparsed()
		l.send(u.session, b)
	}
}
