package config

import (
	"fmt"
	"net/netip"
	"strings"
	"time"
)

// Lag limits how far behind a replica may be, in bytes, in time, or both. 0: no limit.
type Lag struct {
	Bytes Size
	Time  Duration
}

// minLagTime is the shortest time that can be measured: replicas acknowledge once a second.
const minLagTime = 2 * time.Second

// Allows reports whether a replica may lack so many bytes for so long.
func (l Lag) Allows(bytes int64, behind time.Duration) bool {
	return (l.Bytes == 0 || bytes <= int64(l.Bytes)) && (l.Time == 0 || behind <= time.Duration(l.Time))
}

// String returns the form used in the configuration.
func (l Lag) String() string {
	switch {
	case l.Time == 0:
		return l.Bytes.String()
	case l.Bytes == 0:
		return l.Time.String()
	}
	return l.Bytes.String() + ", " + l.Time.String()
}

// MarshalText is String, for YAML and JSON.
func (l Lag) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText reads a size, a duration, or one of each with a comma between.
func (l *Lag) UnmarshalText(text []byte) error {
	*l = Lag{}
	for part := range strings.SplitSeq(string(text), ",") {
		part := []byte(strings.TrimSpace(part))
		var size Size
		var span Duration
		switch {
		case l.Bytes == 0 && size.UnmarshalText(part) == nil:
			l.Bytes = size
		case l.Time == 0 && span.UnmarshalText(part) == nil && span != Auto:
			if l.Time = span; time.Duration(span) < minLagTime {
				return fmt.Errorf("%s is too short: replicas acknowledge once a second, so the minimum is %s", span, Duration(minLagTime))
			}
		default:
			return fmt.Errorf("%q is neither a size like 10MB, nor a duration like 5s, nor one of each with a comma between", text)
		}
	}
	return nil
}

// Place is a node, a host or a network, by IP address.
type Place struct {
	net  netip.Prefix
	port uint16 // 0: any
}

// String returns the form used in the configuration.
func (p Place) String() string {
	switch {
	case p.port != 0:
		return netip.AddrPortFrom(p.net.Addr(), p.port).String()
	case p.net.IsSingleIP():
		return p.net.Addr().String()
	}
	return p.net.String()
}

// MarshalText is String, for YAML and JSON.
func (p Place) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText reads 10.0.0.2, 10.0.0.2:6379 or 10.0.0.0/24.
func (p *Place) UnmarshalText(text []byte) error {
	if addrPort, err := netip.ParseAddrPort(string(text)); err == nil && addrPort.Port() != 0 {
		*p = Place{netip.PrefixFrom(addrPort.Addr().Unmap(), addrPort.Addr().Unmap().BitLen()), addrPort.Port()}
		return nil
	}
	if addr, err := netip.ParseAddr(string(text)); err == nil && addr.Zone() == "" {
		*p = Place{net: netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen())}
		return nil
	}
	net, err := netip.ParsePrefix(string(text))
	if err != nil {
		return fmt.Errorf("%q is neither an IP address, with a port or without, nor a network like 10.0.0.0/24", text)
	}
	*p = Place{net: net.Masked()}
	return nil
}

// Holds reports whether the node with this address, host:port, belongs to the place.
func (p Place) Holds(address string) bool {
	addrPort, err := netip.ParseAddrPort(address)
	return err == nil && p.net.Contains(addrPort.Addr().Unmap()) && (p.port == 0 || p.port == addrPort.Port())
}
