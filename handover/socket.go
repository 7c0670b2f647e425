package handover

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
)

// Socket is the kernel state of a TCP connection, read and restored with TCP_REPAIR (see
// net/ipv4/tcp.c in Linux; tcp(7) does not describe it). Another machine that takes over the local
// address can continue the connection, and the peer notices only a pause.
type Socket struct {
	Local netip.AddrPort `json:"Local"` // the address that the client connected to
	Peer  netip.AddrPort `json:"Peer"`  // the client's address

	SegmentSize uint32  `json:"SegmentSize"`      // maximum segment size (MSS)
	Scales      *Scales `json:"Scales,omitempty"` // nil without window scaling
	Selective   bool    `json:"Selective"`        // selective acknowledgements (SACK) are enabled
	Stamped     bool    `json:"Stamped"`          // TCP timestamps are enabled
	Clock       uint32  `json:"Clock"`            // current timestamp; the peer discards segments with an older one (PAWS)

	Microseconds bool `json:"Microseconds,omitempty"` // Clock is in microseconds rather than milliseconds

	Sent        []byte       `json:"Sent"`        // sent, but not acknowledged by the peer
	Received    []byte       `json:"Received"`    // received, but not read by this process
	Unsent      []byte       `json:"Unsent"`      // accepted by the old kernel, but not sent; the new owner must write it
	SendEnd     uint32       `json:"SendEnd"`     // sequence number after Unsent
	ReceivedEnd uint32       `json:"ReceivedEnd"` // sequence number after Received
	Window      repairWindow `json:"Window"`
}

// Scales are the window scale shifts of the peer (Send) and of this side (Receive).
type Scales struct {
	Send    uint8 `json:"Send"`
	Receive uint8 `json:"Receive"`
}

// repairWindow is struct tcp_repair_window of linux/tcp.h.
type repairWindow struct {
	UpdatedBy uint32 `json:"UpdatedBy"` // snd_wl1: sequence number of the segment that last updated the send window
	Send      uint32 `json:"Send"`      // snd_wnd: the send window
	Largest   uint32 `json:"Largest"`   // max_window: the largest window that the peer has advertised
	Receive   uint32 `json:"Receive"`   // rcv_wnd: the receive window
	Told      uint32 `json:"Told"`      // rcv_wup: next expected sequence number when the receive window was last advertised
}

// Offsets and values in struct tcp_info of linux/tcp.h.
const (
	infoStateOffset   = 0
	infoOptionsOffset = 5
	infoScalesOffset  = 6
	infoLength        = 8

	tcpEstablished = 1 // TCP_ESTABLISHED

	infoOptTimestamps   = 1  // TCPI_OPT_TIMESTAMPS
	infoOptSACK         = 2  // TCPI_OPT_SACK
	infoOptWindowScale  = 4  // TCPI_OPT_WSCALE
	infoOptMicroseconds = 64 // TCPI_OPT_USEC_TS, since Linux 6.7
)

var errNotEstablished = errors.New("the TCP connection is closing")

// parseTCPInfo reads the negotiated options from a struct tcp_info. It fails unless the connection
// is established.
func (s *Socket) parseTCPInfo(info []byte) error {
	if len(info) < infoLength {
		return fmt.Errorf("TCP_INFO from the kernel is too short: %d bytes", len(info))
	}
	if info[infoStateOffset] != tcpEstablished {
		return errNotEstablished
	}
	options := info[infoOptionsOffset]
	s.Stamped, s.Selective = options&infoOptTimestamps != 0, options&infoOptSACK != 0
	s.Microseconds = options&infoOptMicroseconds != 0
	if options&infoOptWindowScale != 0 {
		s.Scales = &Scales{Send: info[infoScalesOffset] & 15, Receive: info[infoScalesOffset] >> 4} // bit fields, in little-endian order
	}
	return nil
}

// withUnitBit returns clock in the format of TCP_TIMESTAMP. Since Linux 6.7 the lowest bit selects
// the unit; in older kernels it is part of the time.
func (s *Socket) withUnitBit(clock uint32) uint32 {
	if s.Microseconds {
		return clock | 1
	}
	return clock &^ 1
}

// TCP option kinds (RFC 9293 3.1, RFC 7323, RFC 2018).
const (
	optionMSS         = 2
	optionWindowScale = 3
	optionSACK        = 4
	optionTimestamps  = 8
)

// repairOptions returns the negotiated options as an array of struct tcp_repair_opt.
func (s *Socket) repairOptions() (all []byte) {
	add := func(code, value uint32) {
		all = binary.NativeEndian.AppendUint32(all, code)
		all = binary.NativeEndian.AppendUint32(all, value)
	}
	add(optionMSS, s.SegmentSize)
	if s.Scales != nil {
		add(optionWindowScale, uint32(s.Scales.Send)|uint32(s.Scales.Receive)<<16)
	}
	if s.Selective {
		add(optionSACK, 0)
	}
	if s.Stamped {
		add(optionTimestamps, 0)
	}
	return all
}

// validate checks the addresses, which come from another node.
func (s *Socket) validate() error {
	if !s.Local.IsValid() || !s.Peer.IsValid() || s.Local.Addr().Is4() != s.Peer.Addr().Is4() || s.Local.Addr().Is4In6() {
		return fmt.Errorf("invalid addresses for a TCP connection: from %v to %v", s.Peer, s.Local)
	}
	return nil
}
