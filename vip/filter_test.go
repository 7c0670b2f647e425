package vip

import (
	"encoding/binary"
	"net/netip"
	"testing"
	"time"

	"holdfast/config"
)

// filterCase is the configuration of an instance and a packet that it receives.
type filterCase struct {
	vip         config.VIP
	source      netip.Addr
	peers       []netip.Addr
	onLinkPeers []netip.Addr
	packet      datagram
}

// setByte changes a byte of a version 2 message and corrects the checksum.
func (fc *filterCase) setByte(offset int, value byte) {
	fc.packet.data[offset] = value
	binary.BigEndian.PutUint16(fc.packet.data[6:], 0)
	binary.BigEndian.PutUint16(fc.packet.data[6:], ^foldChecksum(sumWords(fc.packet.data)))
}

// Every mismatch leads to two masters, so the reason must be correct and show what to fix.
func TestAdvertFilterReportsRejectionReason(t *testing.T) {
	const withPassword, noPassword, v3, unicast, ipv6 = "v2-pass", "v2-none", "v3", "v3-unicast", "v3-ipv6"
	for _, c := range []struct {
		packet string
		change func(fc *filterCase)
		reason rejectReason
		text   string
	}{
		{withPassword, func(fc *filterCase) {}, "", ""},
		{noPassword, func(fc *filterCase) {}, "", ""},
		{v3, func(fc *filterCase) {}, "", ""},
		{unicast, func(fc *filterCase) {}, "", ""},
		{ipv6, func(fc *filterCase) {}, "", ""},
		{ipv6, func(fc *filterCase) { fc.packet.from = fc.packet.from.WithZone("eth0") }, "", ""},
		{"v3-old-unicast", func(fc *filterCase) {}, "", ""},
		{"v3-ipv6-unicast", func(fc *filterCase) {}, "", ""},

		{noPassword, func(fc *filterCase) { fc.source = fc.packet.from }, ownAdvert, "sent by this node"},
		{ipv6, func(fc *filterCase) { fc.source = fc.packet.from; fc.packet.from = fc.packet.from.WithZone("eth0") }, ownAdvert, "sent by this node"},
		{noPassword, func(fc *filterCase) { fc.vip.RouterID = 52 }, otherRouterID, "sent for router_id 51"},
		{v3, func(fc *filterCase) { fc.vip.RouterID = 52; fc.vip.Version = 2; fc.packet.ttl = 1 }, otherRouterID, "sent for router_id 51"},

		{unicast, func(fc *filterCase) { fc.vip.Peers, fc.peers = nil, nil }, badDestination, "sent by unicast to 10.77.0.2, but this node expects multicast because peers is not set"},
		{noPassword, func(fc *filterCase) { fc.vip.Peers = parseAddrs("10.77.0.1"); fc.peers = fc.vip.Peers }, badDestination, "sent by multicast, but this node expects unicast because peers is set"},
		{unicast, func(fc *filterCase) { fc.peers = parseAddrs("10.77.0.3") }, badSource, "source 10.77.0.1 is not listed in peers"},
		{unicast, func(fc *filterCase) { fc.peers = nil }, badSource, "source 10.77.0.1 is not listed in peers"},
		{ipv6, func(fc *filterCase) { fc.packet.from = netip.MustParseAddr("2001:db8::1") }, badSource, "source 2001:db8::1 is not a link-local address"},
		{noPassword, func(fc *filterCase) { fc.packet.ttl = 64 }, badTTL, "TTL is 64 instead of 255, so the sender is not on this link"},
		{unicast, func(fc *filterCase) { fc.packet.ttl = 64 }, "", ""},
		{unicast, func(fc *filterCase) { fc.packet.ttl, fc.onLinkPeers = 64, fc.peers }, badTTL, "TTL is 64 instead of 255, so the sender is not on this link"},
		{noPassword, func(fc *filterCase) { fc.packet.from = netip.MustParseAddr("0.0.0.0") }, badSource, "source 0.0.0.0 is unspecified, multicast or a virtual address"},
		{noPassword, func(fc *filterCase) { fc.packet.from = fc.vip.Addresses[0] }, badSource, "source 10.77.0.100 is unspecified, multicast or a virtual address"},

		{v3, func(fc *filterCase) { fc.vip.Version = 2 }, badVersion, "the sender uses VRRP version 3, but this node uses version 2"},
		{noPassword, func(fc *filterCase) { fc.vip.Version = 3 }, badVersion, "the sender uses VRRP version 2, but this node uses version 3"},
		{noPassword, func(fc *filterCase) { fc.packet.data[0] = 0x22 }, badType, "unknown packet type 2, expected 1"},
		{noPassword, func(fc *filterCase) { fc.packet.data = nil }, badLength, "packet length is 0, but the minimum is 8 bytes"},
		{noPassword, func(fc *filterCase) { fc.packet.data = fc.packet.data[:7] }, badLength, "packet length is 7, but the minimum is 8 bytes"},
		{noPassword, func(fc *filterCase) { fc.packet.data = fc.packet.data[:12] }, badLength, "packet length is 12, but an address count of 1 requires 20 bytes"},
		{noPassword, func(fc *filterCase) { fc.packet.data = append(fc.packet.data, 0) }, badLength, "packet length is 21, but an address count of 1 requires 20 bytes"},
		{v3, func(fc *filterCase) { fc.packet.data[3] = 255 }, badLength, "packet length is 16, but an address count of 255 requires 1028 bytes"},
		{noPassword, func(fc *filterCase) { fc.packet.data[6] ^= 1 }, badChecksum, "checksum 0x7119 is invalid for VRRP version 2"},
		{unicast, func(fc *filterCase) {
			fc.packet.from = netip.MustParseAddr("10.77.0.9")
			fc.peers = parseAddrs("10.77.0.9")
		}, badChecksum, "checksum 0xe69c is invalid for VRRP version 3"},

		{withPassword, func(fc *filterCase) { fc.vip.Password = "" }, badPassword, "the sender has a password, but this node has none"},
		{noPassword, func(fc *filterCase) { fc.vip.Password = "s3cret" }, badPassword, "the sender has no password, but this node has one"},
		{withPassword, func(fc *filterCase) { fc.vip.Password = "s3cre" }, badPassword, "the sender's password differs from this node's"},
		{noPassword, func(fc *filterCase) { fc.setByte(4, 2) }, badPassword, "unsupported authentication type 2; use no authentication or a simple password"},
		{noPassword, func(fc *filterCase) { fc.setByte(4, 1) }, badPassword, "the sender's password is empty"},

		{noPassword, func(fc *filterCase) { fc.vip.AdvertInterval *= 2 }, badInterval, "the sender's advert_interval is 1s, but this node's is 2s"},
		{v3, func(fc *filterCase) { fc.vip.AdvertInterval *= 2 }, "", ""},
		{v3, func(fc *filterCase) {
			fc.packet.data = advert{3, 51, 1, 0, fc.vip.Addresses, "", ""}.encode(config.ChecksumPseudo, fc.packet.from, fc.packet.to)
		}, badInterval, "the sender's advert_interval is 0"},

		{withPassword, func(fc *filterCase) { fc.vip.Addresses = parseAddrs("10.77.0.101", "10.77.0.100") }, "", ""},
		{withPassword, func(fc *filterCase) { fc.vip.Addresses = parseAddrs("10.77.0.100") }, badAddresses, "the sender's address list has length 2, but this node's has length 1"},
		{withPassword, func(fc *filterCase) { fc.vip.Addresses = parseAddrs("10.77.0.100", "10.77.0.101", "10.77.0.102") }, badAddresses, "10.77.0.102 is missing from the sender's address list (length 2)"},
		{withPassword, func(fc *filterCase) { fc.vip.Addresses = parseAddrs("10.77.0.100", "10.77.0.102") }, badAddresses, "10.77.0.102 is missing from the sender's address list (length 2)"},
		{v3, func(fc *filterCase) {
			fc.packet.data = advert{3, 51, 1, time.Second, nil, "", ""}.encode(config.ChecksumPseudo, fc.packet.from, fc.packet.to)
		}, badAddresses, "10.77.0.100 is missing from the sender's address list (length 0)"},
	} {
		d := capturedPackets(t)[c.packet]
		a, rejected := decode(d)
		if rejected != nil {
			t.Fatal(rejected.text)
		}
		fc := filterCase{packet: d, source: netip.MustParseAddr("10.77.0.2")}
		fc.vip = config.VIP{RouterID: 51, Version: a.version, AdvertInterval: config.Duration(a.interval), Addresses: a.addresses, Password: config.Secret(a.password)}
		if !d.to.IsMulticast() {
			fc.vip.Peers = append(fc.vip.Peers, d.to, d.from)
			fc.peers = append(fc.peers, d.from)
		}
		c.change(&fc)
		got, rejected := newAdvertFilter(fc.vip, fc.source, fc.peers, fc.onLinkPeers).accept(fc.packet)
		switch {
		case c.reason == "" && rejected != nil:
			t.Errorf("%s: rejected: %s", c.packet, rejected.text)
		case c.reason == "" && got.priority != a.priority:
			t.Errorf("%s: accept = %+v, want the packet's priority", c.packet, got)
		case c.reason != "" && rejected == nil:
			t.Errorf("%s: accepted, want %s: %s", c.packet, c.reason, c.text)
		case c.reason != "" && (rejected.reason != c.reason || rejected.text != c.text):
			t.Errorf("%s: rejected with %s: %s\nwant %s: %s", c.packet, rejected.reason, rejected.text, c.reason, c.text)
		case c.reason != "" && rejected.isError() != (c.reason != ownAdvert && c.reason != otherRouterID):
			t.Errorf("%s: isError() for %s = %v", c.packet, c.reason, rejected.isError())
		}
	}
}
