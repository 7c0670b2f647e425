package config

import (
	"bytes"
	"fmt"
	"net/netip"
	"strings"
	"time"
)

// Lag limits how far a replica may be behind its master, in bytes, in time, or both. A zero field
// means no limit.
type Lag struct {
	Bytes Size
	Time  Duration
}

// minLagTime is the shortest lag that can be measured, because replicas acknowledge once a second.
const minLagTime = 2 * time.Second

// Allows reports whether a replica that is behind by the given bytes and time is within the limit.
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

// MarshalText implements encoding.TextMarshaler using String.
func (l Lag) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText parses a size, a duration, or one of each separated by a comma. A number without a
// unit means bytes, and 1m means a minute.
func (l *Lag) UnmarshalText(text []byte) error {
	*l = Lag{}
	for part := range strings.SplitSeq(string(text), ",") {
		part := []byte(strings.TrimSpace(part))
		var size Size
		var span Duration
		switch {
		case l.Bytes == 0 && !bytes.HasSuffix(part, []byte("m")) && size.UnmarshalText(part) == nil:
			l.Bytes = size
		case l.Time == 0 && span.UnmarshalText(part) == nil && span > 0:
			if l.Time = span; time.Duration(span) < minLagTime {
				return fmt.Errorf("%s is too short: replicas acknowledge once a second, so the minimum is %s", span, Duration(minLagTime))
			}
		default:
			return fmt.Errorf("%q is invalid; write a size like 10MB, a duration like 5s, or both separated by a comma", text)
		}
	}
	return nil
}

// warnBareLag warns about a small limit without a unit, because the lag settings of Redis are times.
func (ld *loader) warnBareLag(key, text string, l Lag) {
	if size, _, _ := strings.Cut(text, ","); isNumber(strings.TrimSpace(size)) && 0 < l.Bytes && l.Bytes < 100_000 {
		ld.warn(key, fmt.Sprintf("%[1]d has no unit and means %[1]d bytes, so replicas are rarely used; write %[1]ds for seconds, or %[1]dB", l.Bytes))
	}
}

// AddressPattern matches nodes by IP address and port, by IP address alone, or by network.
type AddressPattern struct {
	net  netip.Prefix
	port uint16 // 0 matches any port
}

// String returns the form used in the configuration.
func (p AddressPattern) String() string {
	switch {
	case p.port != 0:
		return netip.AddrPortFrom(p.net.Addr(), p.port).String()
	case p.net.IsSingleIP():
		return p.net.Addr().String()
	}
	return p.net.String()
}

// MarshalText implements encoding.TextMarshaler using String.
func (p AddressPattern) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText parses the forms 10.0.0.2, 10.0.0.2:6379 and 10.0.0.0/24.
func (p *AddressPattern) UnmarshalText(text []byte) error {
	if addrPort, err := netip.ParseAddrPort(string(text)); err == nil && addrPort.Port() != 0 {
		*p = AddressPattern{netip.PrefixFrom(addrPort.Addr().Unmap(), addrPort.Addr().Unmap().BitLen()), addrPort.Port()}
		return nil
	}
	if addr, err := netip.ParseAddr(string(text)); err == nil && addr.Zone() == "" {
		*p = AddressPattern{net: netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen())}
		return nil
	}
	net, err := netip.ParsePrefix(string(text))
	if err != nil {
		return fmt.Errorf("%q is invalid; write an IP address with an optional port, or a network like 10.0.0.0/24", text)
	}
	*p = AddressPattern{net: net.Masked()}
	return nil
}

// Matches reports whether address, given as ip:port, matches the pattern.
func (p AddressPattern) Matches(address string) bool {
	addrPort, err := netip.ParseAddrPort(address)
	return err == nil && p.net.Contains(addrPort.Addr().Unmap()) && (p.port == 0 || p.port == addrPort.Port())
}
