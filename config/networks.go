package config

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Network is a range of IP addresses, written in CIDR notation or as a single address.
type Network struct{ prefix netip.Prefix }

// String returns the network in CIDR notation.
func (n Network) String() string { return n.prefix.String() }

// MarshalText implements encoding.TextMarshaler using String.
func (n Network) MarshalText() ([]byte, error) { return []byte(n.String()), nil }

// UnmarshalText parses the forms 10.0.0.0/24 and 10.0.0.2.
func (n *Network) UnmarshalText(text []byte) error {
	s := strings.TrimSpace(string(text))
	prefix, err := netip.ParsePrefix(s)
	if addr, addrErr := netip.ParseAddr(s); addrErr == nil && addr.Zone() == "" {
		prefix, err = netip.PrefixFrom(addr, addr.BitLen()), nil
	}
	if err != nil {
		return fmt.Errorf("%q is invalid; write one network like 10.0.0.0/24, or one IP address without a port", text)
	}
	if prefix = prefix.Masked(); prefix.Addr().Is4In6() { // client addresses are compared in their IPv4 form
		prefix = netip.PrefixFrom(prefix.Addr().Unmap(), prefix.Bits()-96)
	}
	n.prefix = prefix
	return nil
}

// Networks is a list of address ranges.
type Networks []Network

// Contains reports whether one of the networks contains addr.
func (list Networks) Contains(addr netip.Addr) bool {
	addr = addr.Unmap().WithZone("")
	return slices.ContainsFunc(list, func(n Network) bool { return n.prefix.Contains(addr) })
}

// ContainsAll reports whether the list has 0.0.0.0/0 or ::/0.
func (list Networks) ContainsAll() bool {
	return slices.ContainsFunc(list, func(n Network) bool { return n.prefix.Bits() == 0 })
}

// Admits reports whether the listener's networks allow a client with this address.
func (l Listener) Admits(client netip.Addr) bool {
	return len(l.Networks) == 0 || l.Networks.Contains(client)
}

// checkNetworks validates the networks and proxy_protocol keys of a listener.
func (ld *loader) checkNetworks(i int, l *Listener) {
	networksKey, proxyKey := listenerKey(i, "networks"), listenerKey(i, "proxy_protocol")
	checkEntries := func(key string, list Networks) {
		for j, n := range list {
			if !n.prefix.IsValid() {
				ld.errorf(elementPath(key, j), "is empty; write a network like 10.0.0.0/24")
			}
		}
	}
	checkEntries(networksKey, l.Networks)
	checkEntries(proxyKey, l.ProxyProtocol)
	if ld.keyLines[networksKey] != 0 && ld.origin[networksKey] == "" {
		ld.warn(networksKey, "has no value, so this listener admits every client; list the networks, or remove the key")
	}
	if len(l.Networks) > 0 && l.ProxyProtocol.ContainsAll() {
		ld.warn(proxyKey, "accepts a PROXY header from any address, so any client can claim to be in networks; list only the load balancers")
	}
}
