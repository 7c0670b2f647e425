package vip

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"holdfast/config"
)

// reason is why an advertisement was rejected; Stats counts by it. For as long as the cause
// lasts, this node does not accept the sender's advertisements, and both may be master.
type reason string

const (
	badLength      reason = "length"
	badVersion     reason = "version"
	badType        reason = "type"
	badChecksum    reason = "checksum"
	badTTL         reason = "ttl"
	badSource      reason = "source"
	badDestination reason = "destination" // multicast where unicast is configured, or the reverse
	badPassword    reason = "password"
	badInterval    reason = "interval"
	badAddresses   reason = "addresses"

	// Normal traffic, neither logged nor counted as rejected.
	notRouter reason = "router_id" // of another instance on the same link
	notOther  reason = "own"       // this node's own multicast
)

// rejections are the reasons that are counted.
var rejections = []reason{
	badLength, badVersion, badType, badChecksum, badTTL, badSource, badDestination, badPassword, badInterval, badAddresses,
}

// rejection is why one advertisement was rejected.
type rejection struct {
	reason reason
	text   string // for operators: what the advertisement contains, and what is expected
}

func reject(why reason, format string, args ...any) *rejection {
	return &rejection{why, fmt.Sprintf(format, args...)}
}

// fault reports whether an operator has to correct something.
func (r *rejection) fault() bool { return r.reason != notRouter && r.reason != notOther }

// filter decides which advertisements an instance accepts. It is never changed, so any goroutine
// may use it.
type filter struct {
	vip    config.VIP
	source netip.Addr   // this node's address, from which it sends
	peers  []netip.Addr // without this node; none with multicast
	near   []netip.Addr // the peers on the same link
}

// newFilter returns the filter for an instance that sends from source to peers, which do not
// include this node, or to the multicast group if no peers are configured. near are the peers on
// the same link.
func newFilter(v config.VIP, source netip.Addr, peers, near []netip.Addr) *filter {
	return &filter{v, source.WithZone(""), peers, near}
}

// accept returns the content of d, or why d is rejected. The checks are ordered so that the
// reason given is the one to correct first.
func (f *filter) accept(d datagram) (advert, *rejection) {
	d.from, d.to = d.from.WithZone("").Unmap(), d.to.WithZone("").Unmap()
	if d.from == f.source {
		return advert{}, reject(notOther, "is our own")
	}
	if len(d.data) > 1 && int(d.data[1]) != f.vip.RouterID {
		return advert{}, reject(notRouter, "is of router_id %d", d.data[1])
	}
	if r := f.route(d); r != nil {
		return advert{}, r
	}
	if len(d.data) > 0 && int(d.data[0]>>4) != f.vip.Version {
		return advert{}, reject(badVersion, "is of version %d, and this instance is of version %d", d.data[0]>>4, f.vip.Version)
	}
	a, r := decode(d)
	if r == nil {
		r = f.compare(a)
	}
	if r != nil {
		return advert{}, r
	}
	return a, nil
}

// route checks the addresses and the TTL of d. A TTL that no router has decremented proves that
// the sender is on this link (RFC 5082). It cannot be required of peers behind a router.
func (f *filter) route(d datagram) *rejection {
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
	case (multicast || slices.Contains(f.near, d.from)) && d.ttl != hops:
		return reject(badTTL, "has a TTL of %d instead of %d: it does not come from this link", d.ttl, hops)
	}
	return nil
}

// compare checks whether the sender of a is configured like this instance.
func (f *filter) compare(a advert) *rejection {
	own := time.Duration(f.vip.AdvertInterval)
	switch password := string(f.vip.Password); {
	case a.password == password:
	case a.password == "":
		return reject(badPassword, "has no password, and this instance has one")
	case password == "":
		return reject(badPassword, "has a password, and this instance has none")
	default:
		return reject(badPassword, "has another password than this instance")
	}
	if a.version == 2 && a.interval != own {
		return reject(badInterval, "says that the advert_interval is %v, and of this instance it is %v", a.interval, own)
	}
	if a.interval == 0 {
		return reject(badInterval, "says that the advert_interval is 0")
	}
	// In version 3 another list is only reported (RFC 5798 7.1), which the machine does. An advert
	// without addresses is invalid.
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
