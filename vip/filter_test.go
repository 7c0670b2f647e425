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
func TestRejections(t *testing.T) {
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

		{noPassword, func(fc *filterCase) { fc.source = fc.packet.from }, ownAdvert, "is our own"},
		{ipv6, func(fc *filterCase) { fc.source = fc.packet.from; fc.packet.from = fc.packet.from.WithZone("eth0") }, ownAdvert, "is our own"},
		{noPassword, func(fc *filterCase) { fc.vip.RouterID = 52 }, otherRouterID, "is of router_id 51"},
		{v3, func(fc *filterCase) { fc.vip.RouterID = 52; fc.vip.Version = 2; fc.packet.ttl = 1 }, otherRouterID, "is of router_id 51"},

		{unicast, func(fc *filterCase) { fc.vip.Peers, fc.peers = nil, nil }, badDestination, "was sent to 10.77.0.2, and this instance has no peers, which means multicast"},
		{noPassword, func(fc *filterCase) { fc.vip.Peers = parseAddrs("10.77.0.1"); fc.peers = fc.vip.Peers }, badDestination, "was sent by multicast, and this instance has peers, which means unicast"},
		{unicast, func(fc *filterCase) { fc.peers = parseAddrs("10.77.0.3") }, badSource, "comes from 10.77.0.1, which is none of the peers"},
		{unicast, func(fc *filterCase) { fc.peers = nil }, badSource, "comes from 10.77.0.1, which is none of the peers"},
		{ipv6, func(fc *filterCase) { fc.packet.from = netip.MustParseAddr("2001:db8::1") }, badSource, "comes from 2001:db8::1, which is not a link-local address"},
		{noPassword, func(fc *filterCase) { fc.packet.ttl = 64 }, badTTL, "has a TTL of 64 instead of 255: it does not come from this link"},
		{unicast, func(fc *filterCase) { fc.packet.ttl = 64 }, "", ""},
		{unicast, func(fc *filterCase) { fc.packet.ttl, fc.onLinkPeers = 64, fc.peers }, badTTL, "has a TTL of 64 instead of 255: it does not come from this link"},
		{noPassword, func(fc *filterCase) { fc.packet.from = netip.MustParseAddr("0.0.0.0") }, badSource, "comes from 0.0.0.0, which is no address of a node"},
		{noPassword, func(fc *filterCase) { fc.packet.from = fc.vip.Addresses[0] }, badSource, "comes from 10.77.0.100, which is no address of a node"},

		{v3, func(fc *filterCase) { fc.vip.Version = 2 }, badVersion, "is of version 3, and this instance is of version 2"},
		{noPassword, func(fc *filterCase) { fc.vip.Version = 3 }, badVersion, "is of version 2, and this instance is of version 3"},
		{noPassword, func(fc *filterCase) { fc.packet.data[0] = 0x22 }, badType, "is of type 2, and only type 1 is known"},
		{noPassword, func(fc *filterCase) { fc.packet.data = nil }, badLength, "has 0 bytes, and the shortest advert has 8"},
		{noPassword, func(fc *filterCase) { fc.packet.data = fc.packet.data[:7] }, badLength, "has 7 bytes, and the shortest advert has 8"},
		{noPassword, func(fc *filterCase) { fc.packet.data = fc.packet.data[:12] }, badLength, "has 12 bytes, and with 1 addresses it should have 20"},
		{noPassword, func(fc *filterCase) { fc.packet.data = append(fc.packet.data, 0) }, badLength, "has 21 bytes, and with 1 addresses it should have 20"},
		{v3, func(fc *filterCase) { fc.packet.data[3] = 255 }, badLength, "has 16 bytes, and with 255 addresses it should have 1028"},
		{noPassword, func(fc *filterCase) { fc.packet.data[6] ^= 1 }, badChecksum, "has a checksum of 0x7119 that fits no form of version 2"},
		{unicast, func(fc *filterCase) {
			fc.packet.from = netip.MustParseAddr("10.77.0.9")
			fc.peers = parseAddrs("10.77.0.9")
		}, badChecksum, "has a checksum of 0xe69c that fits no form of version 3"},

		{withPassword, func(fc *filterCase) { fc.vip.Password = "" }, badPassword, "has a password, and this instance has none"},
		{noPassword, func(fc *filterCase) { fc.vip.Password = "s3cret" }, badPassword, "has no password, and this instance has one"},
		{withPassword, func(fc *filterCase) { fc.vip.Password = "s3cre" }, badPassword, "has another password than this instance"},
		{noPassword, func(fc *filterCase) { fc.setByte(4, 2) }, badPassword, "has authentication of type 2; known are none and a simple password"},
		{noPassword, func(fc *filterCase) { fc.setByte(4, 1) }, badPassword, "has an empty password"},

		{noPassword, func(fc *filterCase) { fc.vip.AdvertInterval *= 2 }, badInterval, "says that the advert_interval is 1s, and of this instance it is 2s"},
		{v3, func(fc *filterCase) { fc.vip.AdvertInterval *= 2 }, "", ""},
		{v3, func(fc *filterCase) {
			fc.packet.data = advert{3, 51, 1, 0, fc.vip.Addresses, "", ""}.encode(config.Pseudo, fc.packet.from, fc.packet.to)
		}, badInterval, "says that the advert_interval is 0"},

		{withPassword, func(fc *filterCase) { fc.vip.Addresses = parseAddrs("10.77.0.101", "10.77.0.100") }, "", ""},
		{withPassword, func(fc *filterCase) { fc.vip.Addresses = parseAddrs("10.77.0.100") }, badAddresses, "has 2 addresses, and this instance has 1"},
		{withPassword, func(fc *filterCase) { fc.vip.Addresses = parseAddrs("10.77.0.100", "10.77.0.101", "10.77.0.102") }, badAddresses, "does not have 10.77.0.102 among its 2 addresses"},
		{withPassword, func(fc *filterCase) { fc.vip.Addresses = parseAddrs("10.77.0.100", "10.77.0.102") }, badAddresses, "does not have 10.77.0.102 among its 2 addresses"},
		{v3, func(fc *filterCase) {
			fc.packet.data = advert{3, 51, 1, time.Second, nil, "", ""}.encode(config.Pseudo, fc.packet.from, fc.packet.to)
		}, badAddresses, "does not have 10.77.0.100 among its 0 addresses"},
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
