package simnet

import (
	"net/netip"
	"syscall"
	"time"
)

const (
	defaultBuffer = 128 << 10
	minLatency    = 20 * time.Microsecond

	// Linux doubles the retransmission timeout each time, and gives up after tcp_retries2 attempts.
	minRetransmitTimeout = 200 * time.Millisecond
	maxRetransmitTimeout = 2 * time.Minute
	maxRetransmits       = 15

	// keepaliveInterval is how soon a peer that missed a reset learns of it without sending data.
	keepaliveInterval = 30 * time.Second
)

// Socket is one end of a TCP connection. It is non-blocking, and its errors are those of Linux.
type Socket struct {
	// OnReady is called when data, EOF or an error has arrived, or when there is room again after a
	// short write. Like edge-triggered epoll, it is not repeated for data that is left unread.
	OnReady func()
	// OnReceive, if set, is called with the bytes that arrive. It is for checks.
	OnReceive func([]byte)

	net    *Net
	host   *Host
	port   uint16
	peer   *Socket
	rand   *Rand
	buffer int // size of the send buffer and of the receive buffer

	in          []byte
	eof         bool          // the peer's FIN has arrived
	broken      bool          // reset or timed out
	err         syscall.Errno // returned once, by the next call that finds the socket broken
	closed      bool
	out         []byte // written and not yet delivered
	shutdown    bool   // a FIN follows out
	finSent     bool
	resetting   bool // a reset follows out
	sending     bool // a call of transmit is scheduled
	wantsRoom   bool
	blackholed  bool
	retransmits int
	stuckSince  time.Duration // valid while lost is true
	lost        bool          // the last transmission did not arrive
	progressAt  time.Duration // when data last arrived at the peer, or was written while out was empty
	watching    bool          // a call of checkWindow is scheduled

	resetOnClose bool
	userTimeout  time.Duration

	closedAt, brokeAt time.Duration
}

func (n *Net) newSocket(h *Host, port uint16, r *Rand) *Socket {
	return &Socket{net: n, host: h, port: port, rand: r, buffer: defaultBuffer}
}

// LocalAddr returns the address of this end.
func (s *Socket) LocalAddr() netip.AddrPort { return netip.AddrPortFrom(s.host.IP, s.port) }

// RemoteAddr returns the address of the other end.
func (s *Socket) RemoteAddr() netip.AddrPort { return s.peer.LocalAddr() }

// Peer returns the other end. It is for checks; a model must not learn anything from it.
func (s *Socket) Peer() *Socket { return s.peer }

// Closed reports whether this end has been closed.
func (s *Socket) Closed() bool { return s.closed }

// Unread returns how many bytes have arrived and are not read yet.
func (s *Socket) Unread() int { return len(s.in) }

// Unacked returns how many written bytes have not arrived.
func (s *Socket) Unacked() int { return len(s.out) }

// Read returns 0 and no error at EOF, and EAGAIN if there is no data. Data that arrived before a
// reset can still be read.
func (s *Socket) Read(b []byte) (int, syscall.Errno) {
	switch n := copy(b, s.in); {
	case n > 0:
		if n == len(s.in) {
			s.in = s.in[:0]
		} else {
			s.in = s.in[n:]
		}
		s.peer.send()
		return n, 0
	case s.eof:
		return 0, 0
	case s.broken:
		return 0, s.takeError(0)
	}
	return 0, syscall.EAGAIN
}

// ReadAll appends all received data to b. ended reports that EOF or an error follows it.
func (s *Socket) ReadAll(b []byte) (_ []byte, ended bool) {
	if len(s.in) > 0 {
		b, s.in = append(b, s.in...), s.in[:0]
		s.peer.send()
	}
	return b, s.eof || s.broken
}

// Write accepts as much as fits into the send buffer, and returns EAGAIN if nothing fits.
func (s *Socket) Write(b []byte) (int, syscall.Errno) {
	if s.broken || s.shutdown || s.closed {
		return 0, s.takeError(syscall.EPIPE)
	}
	n := min(len(b), max(s.buffer-len(s.out), 0))
	if n < len(b) {
		s.wantsRoom = true
		if n == 0 {
			return 0, syscall.EAGAIN
		}
	}
	if len(s.out) == 0 {
		s.progressAt = s.net.Now()
	}
	s.out = append(s.out, b[:n]...)
	s.send()
	return n, 0
}

// CloseWrite sends a FIN after the data written so far.
func (s *Socket) CloseWrite() {
	s.shutdown = true
	s.send()
}

// Close closes the socket. Written data is still delivered, also after a partition. If received
// data is unread, the peer gets a reset instead of a FIN.
func (s *Socket) Close() {
	if s.closed {
		return
	}
	if max(s.retransmits, s.peer.retransmits) > 1 {
		s.recordBreak()
	}
	s.closed, s.closedAt, s.OnReady = true, s.net.Now(), nil
	s.peer.recordBreak()
	if len(s.in) > 0 || s.resetOnClose {
		s.sendReset()
	}
	s.in = nil
	s.CloseWrite()
	s.peer.send() // data that was waiting for room now causes a reset
}

// Reset closes the socket as with SO_LINGER 0.
func (s *Socket) Reset() {
	s.resetOnClose = true
	s.Close()
}

// Blackhole drops all further packets of this connection, like a firewall that has lost its state.
func (s *Socket) Blackhole() { s.blackholed, s.peer.blackholed = true, true }

// Blackholed reports whether Blackhole has been called for either end.
func (s *Socket) Blackholed() bool { return s.blackholed }

// Break makes the connection fail at this end, as when its keepalives time out.
func (s *Socket) Break() { s.fail(syscall.ETIMEDOUT) }

func (s *Socket) takeError(otherwise syscall.Errno) syscall.Errno {
	if err := s.err; err != 0 {
		s.err = 0
		return err
	}
	return otherwise
}

func (s *Socket) latency() time.Duration {
	return s.rand.Between(minLatency, minLatency+s.net.opts.Latency)
}

func (s *Socket) connected() bool { return !s.blackholed && s.host.Reaches(s.peer.host) }

// window returns how many bytes the peer can receive.
func (s *Socket) window() int { return max(s.peer.buffer-len(s.peer.in), 0) }

func (s *Socket) writable() bool { return s.broken || s.buffer-len(s.out) >= max(s.buffer/3, 1) }

func (s *Socket) ready() {
	if s.OnReady != nil {
		s.OnReady()
	}
}

// sendReset discards the data that is not on the wire yet, and sends a reset after the rest.
func (s *Socket) sendReset() {
	onWire := 0
	if s.connected() && !s.lost {
		onWire = min(len(s.out), s.window())
	}
	s.out, s.resetting = s.out[:onWire], true
	s.send()
}

// send schedules a transmission if there is something to transmit.
func (s *Socket) send() {
	hasData := len(s.out) > 0 && (s.window() > 0 || s.peer.closed)
	if !s.sending && !s.broken && (hasData || s.resetting || len(s.out) == 0 && s.shutdown && !s.finSent) {
		s.sending = true
		s.net.After(s.latency(), s.transmit)
	}
	if !s.watching {
		s.checkWindow()
	}
}

// checkWindow applies the user timeout to a peer that does not read, as Linux does since 5.11.
func (s *Socket) checkWindow() {
	s.watching = s.userTimeout > 0 && len(s.out) > 0 && !s.sending && !s.broken && s.window() == 0
	if !s.watching {
		return
	}
	s.net.After(s.progressAt+s.userTimeout-s.net.Now(), func() {
		if len(s.out) > 0 && !s.sending && s.window() == 0 && s.net.Now() >= s.progressAt+s.userTimeout {
			s.timeOut()
		}
		s.checkWindow()
	})
}

func (s *Socket) timeOut() {
	s.fail(syscall.ETIMEDOUT)
	s.net.After(keepaliveInterval, s.peer.keepalive)
}

// transmit delivers a segment. Its acknowledgement takes no time.
func (s *Socket) transmit() {
	p := s.peer
	if !s.broken && !s.connected() {
		s.retransmit()
		return
	}
	s.sending, s.lost, s.retransmits = false, false, 0
	switch {
	case s.broken:
		return
	case p.broken && !s.resetting:
		s.fail(syscall.ECONNRESET)
		return
	case p.closed && len(s.out) > 0 && !s.resetting:
		p.sendReset()
		return
	}
	n := min(len(s.out), s.window())
	if n > 1 && s.rand.OneIn(s.net.opts.SplitOneIn) {
		n = 1 + s.rand.IntN(n-1)
	}
	p.in, s.progressAt = append(p.in, s.out[:n]...), s.net.Now()
	if n > 0 && p.OnReceive != nil && !p.closed {
		p.OnReceive(s.out[:n])
	}
	s.out = s.out[:copy(s.out, s.out[n:])]
	switch {
	case len(s.out) > 0 && (s.window() > 0 || !s.resetting):
	case s.resetting:
		s.resetting, s.broken = false, true
		p.fail(syscall.ECONNRESET)
		return
	case s.shutdown:
		if s.finSent, p.eof = true, true; s.closed {
			p.recordBreak()
		}
	}
	s.send()
	p.ready()
	if s.wantsRoom && s.writable() {
		s.wantsRoom = false
		s.ready()
	}
}

// retransmit schedules the next attempt after a lost segment, or gives up.
func (s *Socket) retransmit() {
	if s.lost {
		s.retransmits++
	} else {
		s.lost, s.stuckSince = true, s.net.Now()
	}
	wait := min(minRetransmitTimeout<<min(s.retransmits, maxRetransmits), maxRetransmitTimeout)
	if s.userTimeout > 0 {
		wait = min(wait, s.stuckSince+s.userTimeout-s.net.Now())
	}
	switch {
	case s.resetting: // a reset is sent only in response to the peer's next packet
		s.out, s.resetting, s.broken = nil, false, true
		s.net.After(keepaliveInterval, s.peer.keepalive)
	case wait <= 0 || s.retransmits > maxRetransmits:
		s.timeOut()
	default:
		if !s.closed && !s.peer.closed {
			s.host.recordDelay(s.peer.host, wait)
		}
		s.net.After(wait, s.transmit)
	}
}

// keepalive detects that the other end no longer exists.
func (s *Socket) keepalive() {
	if s.connected() {
		s.fail(syscall.ECONNRESET)
	} else {
		s.fail(syscall.ETIMEDOUT)
	}
}

func (s *Socket) fail(err syscall.Errno) {
	if s.broken || s.eof && s.finSent { // after both FINs, the connection no longer exists
		return
	}
	if s.eof && err == syscall.ECONNRESET {
		err = syscall.EPIPE
	}
	s.broken, s.err = true, err
	s.recordBreak()
	s.ready()
}
