package vip

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"holdfast/config"
)

// rejectReason is why an advert was rejected, and the key in Stats.Rejected. While the cause
// persists, this node ignores the sender's adverts, and both may be master.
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
}

func reject(reason rejectReason, format string, args ...any) *rejection {
	return &rejection{reason, fmt.Sprintf(format, args...)}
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
// returned is the one to fix first.
func (f *advertFilter) accept(d datagram) (advert, *rejection) {
	d.from, d.to = d.from.WithZone("").Unmap(), d.to.WithZone("").Unmap()
	if d.from == f.source {
		return advert{}, reject(ownAdvert, "is our own")
	}
	if len(d.data) > 1 && int(d.data[1]) != f.vip.RouterID {
		return advert{}, reject(otherRouterID, "is of router_id %d", d.data[1])
	}
	if r := f.checkIPHeader(d); r != nil {
		return advert{}, r
	}
	if len(d.data) > 0 && int(d.data[0]>>4) != f.vip.Version {
		return advert{}, reject(badVersion, "is of version %d, and this instance is of version %d", d.data[0]>>4, f.vip.Version)
	}
	a, r := decode(d)
	if r == nil {
		r = f.checkConfig(a)
	}
	if r != nil {
		return advert{}, r
	}
	return a, nil
}

// checkIPHeader checks the addresses and the TTL of d. A TTL of 255 shows that the sender is on
// this link (RFC 5082). It cannot be required of peers behind a router.
func (f *advertFilter) checkIPHeader(d datagram) *rejection {
	multicast := len(f.vip.Peers) == 0
	switch {
	case d.from.IsUnspecified(), d.from.IsMulticast(), slices.Contains(f.vip.Addresses, d.from):
		return reject(badSource, "comes from %v, which is no address of a node", d.from)
	case multicast && !d.to.IsMulticast():
		return reject(badDestination, "was sent to %v, and this instance has no peers, which means multicast", d.to)
	case !multicast && d.to.IsMulticast():
		return reject(badDestination, "was sent by multicast, and this instance has peers, which means unicast")
	case !multicast && !slices.Contains(f.peers, d.from):
		return reject(badSource, "comes from %v, which is none of the peers", d.from)
	case multicast && d.from.Is6() && !d.from.IsLinkLocalUnicast():
		return reject(badSource, "comes from %v, which is not a link-local address", d.from)
	case (multicast || slices.Contains(f.onLinkPeers, d.from)) && d.ttl != vrrpTTL:
		return reject(badTTL, "has a TTL of %d instead of %d: it does not come from this link", d.ttl, vrrpTTL)
	}
	return nil
}

// checkConfig checks that the sender of a is configured like this instance.
func (f *advertFilter) checkConfig(a advert) *rejection {
	interval := time.Duration(f.vip.AdvertInterval)
	switch password := string(f.vip.Password); {
	case a.password == password:
	case a.password == "":
		return reject(badPassword, "has no password, and this instance has one")
	case password == "":
		return reject(badPassword, "has a password, and this instance has none")
	default:
		return reject(badPassword, "has another password than this instance")
	}
	if a.version == 2 && a.interval != interval {
		return reject(badInterval, "says that the advert_interval is %v, and of this instance it is %v", a.interval, interval)
	}
	if a.interval == 0 {
		return reject(badInterval, "says that the advert_interval is 0")
	}
	// In version 3 a different address list is only reported (RFC 5798 7.1), by the machine. An
	// advert without addresses is invalid.
	if a.version == 3 && len(a.addresses) > 0 {
		return nil
	}
	for _, addr := range f.vip.Addresses {
		if !slices.Contains(a.addresses, addr) {
			return reject(badAddresses, "does not have %v among its %d addresses", addr, len(a.addresses))
		}
	}
	if len(a.addresses) != len(f.vip.Addresses) {
		return reject(badAddresses, "has %d addresses, and this instance has %d", len(a.addresses), len(f.vip.Addresses))
	}
	return nil
}
