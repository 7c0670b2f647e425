package vip

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"net/netip"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast/config"
)

// capturedPackets returns the packets in testdata/keepalived.hex by name.
func capturedPackets(t testing.TB) map[string]datagram {
	text, err := os.ReadFile("testdata/keepalived.hex")
	if err != nil {
		t.Fatal(err)
	}
	packets := make(map[string]datagram)
	for line := range strings.Lines(string(text)) {
		if line[0] == '#' {
			continue
		}
		name, digits, _ := strings.Cut(strings.TrimSpace(line), " ")
		b, err := hex.DecodeString(digits)
		if err != nil {
			t.Fatal(err)
		}
		packets[name] = parseIPPacket(t, b)
	}
	return packets
}

// parseIPPacket splits a raw IP packet into header fields and payload.
func parseIPPacket(t testing.TB, b []byte) datagram {
	d := datagram{}
	var protocol byte
	if b[0]>>4 == 4 {
		protocol, d.ttl = b[9], int(b[8])
		d.from, d.to = netip.AddrFrom4([4]byte(b[12:16])), netip.AddrFrom4([4]byte(b[16:20]))
		d.data = b[int(b[0]&15)*4:]
	} else {
		protocol, d.ttl = b[6], int(b[7])
		d.from, d.to = netip.AddrFrom16([16]byte(b[8:24])), netip.AddrFrom16([16]byte(b[24:40]))
		d.data = b[40:]
	}
	if protocol != ipProtoVRRP {
		t.Fatalf("IP protocol = %d, want VRRP", protocol)
	}
	return d
}

func parseAddrs(words ...string) (all []netip.Addr) {
	for _, vr := range words {
		all = append(all, netip.MustParseAddr(vr))
	}
	return all
}

// Packets from keepalived are decoded, and encoding the result gives the same bytes.
func TestKeepalivedPacketsRoundTrip(t *testing.T) {
	oneAddr, twoAddrs := parseAddrs("10.77.0.100"), parseAddrs("10.77.0.100", "10.77.0.101")
	want := map[string]advert{
		"v2-none":         {2, 51, 100, time.Second, oneAddr, "", checksumMessageOnly},
		"v2-pass":         {2, 51, 100, time.Second, twoAddrs, "s3cret", checksumMessageOnly},
		"v2-pass-unicast": {2, 51, 254, 2 * time.Second, oneAddr, "12345678", checksumMessageOnly},
		"v3":              {3, 51, 1, 100 * time.Millisecond, twoAddrs, "", checksumPseudoHeader},
		"v3-unicast":      {3, 51, 200, time.Second, oneAddr, "", checksumPseudoHeader},
		"v3-old-unicast":  {3, 51, 200, time.Second, oneAddr, "", checksumMulticastHeader},
		"v3-ipv6":         {3, 51, 100, time.Second, parseAddrs("fe80::100", "2001:db8::100"), "", checksumPseudoHeader},
		"v3-ipv6-global":  {3, 51, 100, time.Second, parseAddrs("2001:db8::100"), "", checksumPseudoHeader},
		"v3-ipv6-unicast": {3, 51, 100, time.Second, parseAddrs("fe80::100"), "", checksumPseudoHeader},
	}
	packets := capturedPackets(t)
	if len(packets) != 2*len(want) {
		t.Errorf("got %d packets, want two per case", len(packets))
	}
	for name, d := range packets {
		baseName, isResign := strings.CutSuffix(name, "-resign")
		a := want[baseName]
		if isResign {
			a.priority = priorityResign
		}
		got, rejected := decode(d)
		if rejected != nil {
			t.Errorf("%s: rejected: %s", name, rejected.text)
			continue
		}
		if !reflect.DeepEqual(got, a) {
			t.Errorf("%s: decode =\n%+v\nwant\n%+v", name, got, a)
		}
		to := d.to
		if a.checksumForm == checksumMulticastHeader {
			to = multicastGroup4
		}
		if b := got.encode(config.ChecksumPseudo, d.from, to); !bytes.Equal(b, d.data) {
			t.Errorf("%s: encode =\n%x\nwant\n%x", name, b, d.data)
		}
	}
}

// A change of any single bit is detected.
func TestDecodeDetectsBitFlips(t *testing.T) {
	for name, d := range capturedPackets(t) {
		for i := range len(d.data) * 8 {
			d.data[i/8] ^= 1 << (i % 8)
			if a, rejected := decode(d); rejected == nil {
				t.Errorf("%s: accepted with bit %d flipped: %+v", name, i, a)
			}
			d.data[i/8] ^= 1 << (i % 8)
		}
	}
}

// RFC 9568 5.2.8: over IPv4, the checksum covers only the message. This form is always accepted,
// and sent if configured.
func TestPlainChecksumCoversOnlyMessage(t *testing.T) {
	d := capturedPackets(t)["v3"]
	a, _ := decode(d)
	d.data = a.encode(config.ChecksumPlain, d.from, d.to)
	if sum := binary.BigEndian.Uint16(d.data[6:]); foldChecksum(sumWords(d.data)) != 0xffff {
		t.Errorf("checksum %#x is not the message-only checksum", sum)
	}
	if got, rejected := decode(d); rejected != nil || got.checksumForm != checksumMessageOnly {
		t.Errorf("decode = %+v, %+v; want the message-only checksum form", got, rejected)
	}
	d.from = netip.MustParseAddr("10.77.0.9") // the checksum does not cover the source
	if _, rejected := decode(d); rejected != nil {
		t.Errorf("rejected after changing the source: %s", rejected.text)
	}
	packet6 := capturedPackets(t)["v3-ipv6"]
	a, _ = decode(packet6)
	if b := a.encode(config.ChecksumPlain, packet6.from, packet6.to); !bytes.Equal(b, packet6.data) {
		t.Error("config.ChecksumPlain changed the IPv6 encoding, want no effect")
	}
}

// Reserved bits are sent as zeros and ignored when received (RFC 9568 5.2.6).
func TestDecodeIgnoresReservedBits(t *testing.T) {
	d := capturedPackets(t)["v3"]
	d.data[4] |= 0xf0
	binary.BigEndian.PutUint16(d.data[6:], 0)
	binary.BigEndian.PutUint16(d.data[6:], ^foldChecksum(pseudoHeaderSum(d.from, d.to, len(d.data))+sumWords(d.data)))
	if a, rejected := decode(d); rejected != nil || a.interval != 100*time.Millisecond {
		t.Errorf("decode = %+v, %+v; want an interval of 100ms", a, rejected)
	}
}

// The longest interval and the maximum number of addresses fit in a message.
func TestAdvertRoundTripsAtFieldLimits(t *testing.T) {
	from, to := netip.MustParseAddr("fe80::1"), multicastGroup6
	var many []netip.Addr
	for addr := netip.MustParseAddr("2001:db8::1"); len(many) < 255; addr = addr.Next() {
		many = append(many, addr)
	}
	for _, a := range []advert{
		{3, 255, 255, 4095 * centisecond, many, "", checksumPseudoHeader},
		{3, 1, 1, centisecond, many[:1], "", checksumPseudoHeader},
	} {
		if got, rejected := decode(datagram{from, to, vrrpTTL, a.encode(config.ChecksumPseudo, from, to)}); rejected != nil || !reflect.DeepEqual(got, a) {
			t.Errorf("round trip of %+v = %+v, %+v", a, got, rejected)
		}
	}
	from, to = netip.MustParseAddr("10.0.0.1"), multicastGroup4
	a := advert{2, 255, 255, 255 * time.Second, parseAddrs("10.0.0.100"), "12345678", checksumMessageOnly}
	if got, rejected := decode(datagram{from, to, vrrpTTL, a.encode(config.ChecksumPseudo, from, to)}); rejected != nil || !reflect.DeepEqual(got, a) {
		t.Errorf("round trip of %+v = %+v, %+v", a, got, rejected)
	}
}

// No input makes decode panic, and encoding an accepted advert gives the same message.
func FuzzDecode(f *testing.F) {
	for _, d := range capturedPackets(f) {
		f.Add(d.data, d.from.Is6(), d.to.IsMulticast())
	}
	f.Add([]byte{}, false, true)
	f.Fuzz(func(t *testing.T, data []byte, ipv6, multicast bool) {
		d := datagram{parseAddrs("10.77.0.1")[0], parseAddrs("10.77.0.2")[0], vrrpTTL, data}
		group := multicastGroup4
		if ipv6 {
			d.from, d.to, group = parseAddrs("fe80::1")[0], parseAddrs("fe80::2")[0], multicastGroup6
		}
		if multicast {
			d.to = group
		}
		a, rejected := decode(d)
		if rejected != nil {
			if rejected.text == "" || rejected.reason == "" {
				t.Fatal("rejected without a reason")
			}
			return
		}
		mode, to := config.ChecksumPseudo, d.to
		switch a.checksumForm {
		case checksumMessageOnly:
			mode = config.ChecksumPlain
		case checksumMulticastHeader:
			to = multicastGroup4
		}
		// The bytes must match, except for the unused ones, which are cleared.
		clean := bytes.Clone(data)
		if a.version == 3 {
			clean[4] &= 0x0f
		} else if a.password == "" {
			clear(clean[len(clean)-passwordLength:])
		}
		sent := a.encode(mode, d.from, to)
		clear(clean[6:8])
		clear(sent[6:8])
		if !bytes.Equal(sent, clean) {
			t.Fatalf("round trip of %x = %x", data, sent)
		}
		f := newAdvertFilter(config.VIP{RouterID: a.routerID, Version: a.version, AdvertInterval: config.Duration(a.interval), Addresses: a.addresses, Password: config.Secret(a.password)}, netip.Addr{}, nil, nil)
		if _, rejected := f.accept(d); rejected != nil && multicast && a.interval > 0 {
			t.Fatalf("rejected by an instance with a matching configuration: %s", rejected.text)
		}
	})
}
