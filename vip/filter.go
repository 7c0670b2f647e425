package vip

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"holdfast/config"
)

// rejectReason is why an advert was rejected, and the key in Stats.Rejected. While the cause
// persists, this node ignores the sender's adverts, and both may be master. For the exception, see
// onOtherPassword.
type rejectReason string

const (
	badLength      rejectReason = "length"
	badVersion     rejectReason = "version"
	badType        rejectReason = "type"
	badChecksum    rejectReason = "checksum"
	badTTL         rejectReason = "ttl"
	badSource      rejectReason = "source"
	badDestination rejectReason = "destination" // multicast where unicast is configured, or the reverse
	badPassword    rejectReason = "password"
	badInterval    rejectReason = "interval"
	badAddresses   rejectReason = "addresses"

	// Normal traffic, neither logged nor counted as rejected.
	otherRouterID rejectReason = "router_id" // for another instance on the same link
	ownAdvert     rejectReason = "own"       // this node's own multicast
)

// countedRejectReasons are the keys of Stats.Rejected.
var countedRejectReasons = []rejectReason{
	badLength, badVersion, badType, badChecksum, badTTL, badSource, badDestination, badPassword, badInterval, badAddresses,
}

// rejection describes why one advert was rejected.
type rejection struct {
	reason rejectReason
	text   string // for operators: what the advert contains, and what is expected

	onlyPassword bool // nothing else is wrong with the advert
}

func reject(reason rejectReason, format string, args ...any) *rejection {
	return &rejection{reason: reason, text: fmt.Sprintf(format, args...)}
}

// isError reports whether the rejection needs an operator's attention.
func (r *rejection) isError() bool { return r.reason != otherRouterID && r.reason != ownAdvert }

// advertFilter decides which adverts an instance accepts. It is immutable and safe for concurrent
// use.
type advertFilter struct {
	vip         config.VIP
	source      netip.Addr   // this node's source address
	peers       []netip.Addr // excludes this node; empty with multicast
	onLinkPeers []netip.Addr
}

// newAdvertFilter returns the filter for an instance that sends from source to peers, or to the
// multicast group if no peers are configured. peers must not include this node.
func newAdvertFilter(v config.VIP, source netip.Addr, peers, onLinkPeers []netip.Addr) *advertFilter {
	return &advertFilter{v, source.WithZone(""), peers, onLinkPeers}
}

// accept returns the advert in d, or why d is rejected. The checks are ordered so that the reason
// returned is the one to fix first. If only the password is wrong, it returns both.
func (f *advertFilter) accept(d datagram) (advert, *rejection) {
	d.from, d.to = d.from.WithZone("").Unmap(), d.to.WithZone("").Unmap()
	if d.from == f.source {
		return advert{}, reject(ownAdvert, "sent by this node")
	}
	if len(d.data) > 1 && int(d.data[1]) != f.vip.RouterID {
		return advert{}, reject(otherRouterID, "sent for router_id %d", d.data[1])
	}
	if r := f.checkIPHeader(d); r != nil {
		return advert{}, r
	}
	if len(d.data) > 0 && int(d.data[0]>>4) != f.vip.Version {
		return advert{}, reject(badVersion, "the sender uses VRRP version %d, but this node uses version %d", d.data[0]>>4, f.vip.Version)
	}
	a, r := decode(d)
	if r != nil {
		return advert{}, r
	}
	r = f.checkConfig(a)
	if wrong := f.checkPassword(a); wrong != nil {
		wrong.onlyPassword = r == nil
		return a, wrong
	}
	return a, r
}

// checkIPHeader checks the addresses and the TTL of d. A TTL of 255 shows that the sender is on
// this link (RFC 5082). It cannot be required of peers behind a router.
func (f *advertFilter) checkIPHeader(d datagram) *rejection {
	multicast := len(f.vip.Peers) == 0
	switch {
	case d.from.IsUnspecified(), d.from.IsMulticast(), slices.Contains(f.vip.Addresses, d.from):
		return reject(badSource, "source %v is unspecified, multicast or a virtual address", d.from)
	case multicast && !d.to.IsMulticast():
		return reject(badDestination, "sent by unicast to %v, but this node expects multicast because peers is not set", d.to)
	case !multicast && d.to.IsMulticast():
		return reject(badDestination, "sent by multicast, but this node expects unicast because peers is set")
	case !multicast && !slices.Contains(f.peers, d.from):
		return reject(badSource, "source %v is not listed in peers", d.from)
	case multicast && d.from.Is6() && !d.from.IsLinkLocalUnicast():
		return reject(badSource, "source %v is not a link-local address", d.from)
	case (multicast || slices.Contains(f.onLinkPeers, d.from)) && d.ttl != vrrpTTL:
		return reject(badTTL, "TTL is %d instead of %d, so the sender is not on this link", d.ttl, vrrpTTL)
	}
	return nil
}

func (f *advertFilter) checkPassword(a advert) *rejection {
	switch password := string(f.vip.Password); {
	case a.password == password:
		return nil
	case a.password == "":
		return reject(badPassword, "the sender has no password, but this node has one")
	case password == "":
		return reject(badPassword, "the sender has a password, but this node has none")
	default:
		return reject(badPassword, "the sender's password differs from this node's")
	}
}

// checkConfig checks that the sender of a has this instance's interval and addresses.
func (f *advertFilter) checkConfig(a advert) *rejection {
	interval := time.Duration(f.vip.AdvertInterval)
	if a.version == 2 && a.interval != interval {
		return reject(badInterval, "the sender's advert_interval is %v, but this node's is %v", a.interval, interval)
	}
	if a.interval == 0 {
		return reject(badInterval, "the sender's advert_interval is 0")
	}
	// In version 3 a different address list is no reason to reject an advert (RFC 5798 7.1);
	// compareAddresses raises an alarm for it. An advert without addresses is invalid.
	if a.version == 3 && len(a.addresses) > 0 {
		return nil
	}
	for _, addr := range f.vip.Addresses {
		if !slices.Contains(a.addresses, addr) {
			return reject(badAddresses, "%v is missing from the sender's address list (length %d)", addr, len(a.addresses))
		}
	}
	if len(a.addresses) != len(f.vip.Addresses) {
		return reject(badAddresses, "the sender's address list has length %d, but this node's has length %d", len(a.addresses), len(f.vip.Addresses))
	}
	return nil
}
