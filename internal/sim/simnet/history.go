package simnet

import "time"

// What has happened to connections. It is for checks; a model must not learn anything from it.

// ClosedAt returns when this end was closed, or 0.
func (s *Socket) ClosedAt() time.Duration { return s.closedAt }

// BrokeAt returns when the peer closed the connection or it failed, if this end had not begun to
// close it by then. Giving up after repeated retransmissions counts too. Otherwise it returns 0.
func (s *Socket) BrokeAt() time.Duration { return s.brokeAt }

// Retransmitting reports whether either end is waiting to send a lost segment again.
func (s *Socket) Retransmitting() bool { return s.lost || s.peer.lost }

// DelayedUntil returns the time of the last retransmission on an open connection between the two
// hosts, which may be in the future, or 0.
func (h *Host) DelayedUntil(other *Host) time.Duration {
	return max(h.delayedUntil[other], other.delayedUntil[h])
}

// LastBreak returns when a connection of h to other last broke, or h learned of that, or 0.
func (h *Host) LastBreak(other *Host) time.Duration { return h.lastBreak[other] }

// StalledUntil returns the end of the last stall that StallLoops or StallReaders has caused, or 0.
func (p *Process) StalledUntil() time.Duration { return max(p.loopsUntil, p.readersUntil) }

func (s *Socket) recordBreak() {
	if s.closed || s.host == s.peer.host || s.finSent && !s.broken {
		return
	}
	if s.host.lastBreak[s.peer.host] = s.net.Now(); s.brokeAt == 0 {
		s.brokeAt = s.net.Now()
	}
}

func (h *Host) recordDelay(other *Host, d time.Duration) {
	h.delayedUntil[other] = max(h.delayedUntil[other], h.Net.Now()+d)
}

// Ended reports whether EOF or an error has arrived.
func (s *Socket) Ended() bool { return s.eof || s.broken }
