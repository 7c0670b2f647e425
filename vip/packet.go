package vip

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"time"

	"holdfast/config"
)

// ipProtoVRRP is VRRP's IP protocol number.
const ipProtoVRRP = 112

// The multicast destinations of adverts, and the TTL or hop limit that shows that an advert comes
// from the same link (RFC 9568 5.1.1 and 5.1.2).
var (
	multicastGroup4 = netip.MustParseAddr("224.0.0.18")
	multicastGroup6 = netip.MustParseAddr("ff02::12")
)

const vrrpTTL = 255

// datagram is one received IP packet of the VRRP protocol.
type datagram struct {
	from, to netip.Addr
	ttl      int    // or hop limit
	data     []byte // without the IP header
}

// advert is the content of one VRRP advertisement.
type advert struct {
	version      int // 2 or 3
	routerID     int
	priority     int
	interval     time.Duration // whole seconds in version 2, centiseconds in version 3
	addresses    []netip.Addr
	password     string       // version 2: at most 8 bytes of plain text; "" means no authentication
	checksumForm checksumForm // set by decode
}

// checksumForm identifies the data that a received checksum covers.
type checksumForm string

const (
	checksumMessageOnly     checksumForm = "message"          // version 2; version 3 over IPv4 according to RFC 9568
	checksumPseudoHeader    checksumForm = "pseudo-header"    // version 3
	checksumMulticastHeader checksumForm = "multicast header" // version 3 unicast from keepalived before 1.3.7: as if sent to 224.0.0.18
)

// A message consists of the header, the addresses and, in version 2, the authentication data, which
// is present even without a password.
const (
	headerLength      = 8
	passwordLength    = 8
	typeAdvertisement = 1 // the only type defined

	authNone   = 0
	authSimple = 1 // RFC 2338; reserved since RFC 3768
)

// centisecond is the unit of the 12-bit interval field in version 3.
const (
	centisecond  = 10 * time.Millisecond
	intervalMask = 0x0fff
)

// encode returns the VRRP message for a. The parameters affect only the version 3 checksum.
func (a advert) encode(mode config.Checksum, from, to netip.Addr) []byte {
	b := make([]byte, headerLength, headerLength+16*len(a.addresses)+passwordLength)
	b[0] = byte(a.version<<4 | typeAdvertisement)
	b[1], b[2], b[3] = byte(a.routerID), byte(a.priority), byte(len(a.addresses))
	for _, addr := range a.addresses {
		b = append(b, addr.AsSlice()...)
	}
	if a.version == 2 {
		if a.password != "" {
			b[4] = authSimple
		}
		b[5] = byte(a.interval / time.Second)
		b = append(b, make([]byte, passwordLength)...)
		copy(b[len(b)-passwordLength:], a.password)
	} else {
		binary.BigEndian.PutUint16(b[4:], uint16(a.interval/centisecond)&intervalMask)
	}
	headerSum := uint32(0)
	if a.version == 3 && (from.Is6() || mode == config.ChecksumPseudo) {
		headerSum = pseudoHeaderSum(from, to, len(b))
	}
	binary.BigEndian.PutUint16(b[6:], ^foldChecksum(headerSum+sumWords(b)))
	return b
}

// decode parses d, whichever instance it is for. It checks the length and the checksum before it
// reads past the header.
func decode(d datagram) (advert, *rejection) {
	b := d.data
	if len(b) < headerLength {
		return advert{}, reject(badLength, "packet length is %d, but the minimum is %d bytes", len(b), headerLength)
	}
	a := advert{version: int(b[0] >> 4), routerID: int(b[1]), priority: int(b[2])}
	if a.version != 2 && a.version != 3 || a.version == 2 && d.from.Is6() {
		return advert{}, reject(badVersion, "unsupported VRRP version %d", a.version)
	}
	if kind := b[0] & 0x0f; kind != typeAdvertisement {
		return advert{}, reject(badType, "unknown packet type %d, expected %d", kind, typeAdvertisement)
	}
	size := d.from.BitLen() / 8
	end := headerLength + int(b[3])*size
	wantLen := end
	if a.version == 2 {
		wantLen += passwordLength
	}
	if len(b) != wantLen {
		return advert{}, reject(badLength, "packet length is %d, but an address count of %d requires %d bytes", len(b), b[3], wantLen)
	}
	if a.checksumForm = detectChecksumForm(d, a.version); a.checksumForm == "" {
		return advert{}, reject(badChecksum, "checksum %#04x is invalid for VRRP version %d", binary.BigEndian.Uint16(b[6:]), a.version)
	}
	for offset := headerLength; offset < end; offset += size {
		addr, _ := netip.AddrFromSlice(b[offset : offset+size])
		a.addresses = append(a.addresses, addr)
	}
	if a.version == 3 {
		a.interval = time.Duration(binary.BigEndian.Uint16(b[4:])&intervalMask) * centisecond
		return a, nil
	}
	a.interval = time.Duration(b[5]) * time.Second
	if auth := b[4]; auth > authSimple {
		return advert{}, reject(badPassword, "unsupported authentication type %d; use no authentication or a simple password", auth)
	} else if auth == authSimple {
		a.password = string(bytes.TrimRight(b[end:], "\x00"))
		if a.password == "" {
			return advert{}, reject(badPassword, "the sender's password is empty")
		}
	}
	return a, nil
}

// detectChecksumForm returns the form in which the checksum of d is correct, or "" if there is
// none.
func detectChecksumForm(d datagram, version int) checksumForm {
	sum, length := sumWords(d.data), len(d.data)
	matches := func(headerSum uint32) bool { return foldChecksum(headerSum+sum) == 0xffff }
	switch {
	case version == 3 && matches(pseudoHeaderSum(d.from, d.to, length)):
		return checksumPseudoHeader
	case d.from.Is4() && matches(0):
		return checksumMessageOnly
	case version == 3 && d.from.Is4() && matches(pseudoHeaderSum(d.from, multicastGroup4, length)):
		return checksumMulticastHeader
	}
	return ""
}

// pseudoHeaderSum returns the sum of the checksum's pseudo-header, which as in TCP consists of
// addresses, protocol and length (RFC 8200 8.1, RFC 9293 3.1).
func pseudoHeaderSum(from, to netip.Addr, length int) uint32 {
	return sumWords(from.AsSlice()) + sumWords(to.AsSlice()) + ipProtoVRRP + uint32(length)
}

// sumWords returns the sum of b's 16-bit words (RFC 1071) without folding. A message is far too
// short to overflow it.
func sumWords(b []byte) (sum uint32) {
	for ; len(b) >= 2; b = b[2:] {
		sum += uint32(binary.BigEndian.Uint16(b))
	}
	if len(b) == 1 {
		sum += uint32(b[0]) << 8
	}
	return sum
}

func foldChecksum(sum uint32) uint16 {
	for sum > 0xffff {
		sum = sum&0xffff + sum>>16
	}
	return uint16(sum)
}
