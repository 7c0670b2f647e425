// Package localaddr tells whether an IP address belongs to this machine.
package localaddr

import (
	"net"
	"net/netip"
	"slices"
)

// List has the addresses of a machine's interfaces.
type List []netip.Addr

// Read returns the addresses of this machine's interfaces, or none if they cannot be read.
func Read() (list List) {
	all, _ := net.InterfaceAddrs()
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			list = append(list, prefix.Addr().Unmap())
		}
	}
	return list
}

// Assigned reports whether an interface has ip. Of 127.0.0.0/8, that is usually only 127.0.0.1.
func (l List) Assigned(ip netip.Addr) bool { return slices.Contains(l, ip.Unmap()) }

// IsLocal reports whether a connection to ip stays on this machine.
func IsLocal(ip netip.Addr) bool { return ip.IsLoopback() || Read().Assigned(ip) }
