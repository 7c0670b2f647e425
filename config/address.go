package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	gotemplate "text/template"

	"github.com/hashicorp/go-sockaddr"
	"github.com/hashicorp/go-sockaddr/template"
)

// An endpoint is a host:port normalized for comparison.
type endpoint struct {
	host string // lower-case name or canonical IP; empty means all local addresses
	port int
}

// overlaps reports whether listening on both e and o would conflict. A wildcard binds the port on
// all addresses, and Go includes those of the other IP version. Port 0 never conflicts, because the
// system picks a free port.
func (e endpoint) overlaps(o endpoint) bool {
	return e.port == o.port && e.port != 0 && (e.host == o.host || e.host == "" || o.host == "")
}

// isLoopback reports whether only this machine can reach e.
func (e endpoint) isLoopback() bool {
	ip, _ := netip.ParseAddr(e.host)
	return ip.IsLoopback() || e.host == "localhost"
}

// resolveListenAddress converts a listen address to host:port in place. For an invalid address it
// returns the zero endpoint, which overlaps with nothing.
func (ld *loader) resolveListenAddress(key string, address *string, form addressForm) endpoint {
	e, _ := ld.resolveAddress(key, address, form)
	if ip, err := netip.ParseAddr(e.host); err == nil && ip.IsUnspecified() {
		e.host = ""
	}
	return e
}

// resolveDialAddress converts a dial address to host:port in place.
func (ld *loader) resolveDialAddress(key string, address *string, form addressForm) (endpoint, bool) {
	e, ok := ld.resolveAddress(key, address, form)
	return e, ok && ld.checkDialable(key, *address, e)
}

func (ld *loader) checkDialable(key, address string, e endpoint) bool {
	switch {
	case e.host == "":
		ld.errorf(key, "%q has no host; write host:port", address)
	case e.port == 0:
		ld.errorf(key, "%q has an invalid port; use 1 to 65535", address)
	default:
		return true
	}
	return false
}

func (ld *loader) resolveAddress(key string, address *string, form addressForm) (endpoint, bool) {
	a, e, err := form.resolve(*address)
	if err = cmp.Or(err, a.checkPlain()); err != nil {
		ld.errorf(key, "%v", err)
		return endpoint{}, false
	}
	*address = a.hostPort
	return e, true
}

// resolve expands, completes and validates an address. It may be a go-sockaddr template such as
// {{ GetInterfaceIP "eth0" }}:6379. Template functions return an empty string if the interface or
// address does not exist. That is an error, because a listener on ":6379" would be exposed on all
// interfaces.
func (f addressForm) resolve(text string) (a writtenAddress, e endpoint, err error) {
	text = trimValue(text)
	expanded, err := expandTemplate(text)
	if err != nil {
		return a, e, err
	}
	if a, err = f.parse(expanded); err != nil {
		return a, e, err
	}
	if expanded != text && !a.hasHost {
		return a, e, fmt.Errorf("%q matches no address on this machine", text)
	}
	e, err = parseAddress(a.hostPort)
	return a, e, err
}

// expandTemplate evaluates a go-sockaddr template. Other text is returned unchanged.
func expandTemplate(text string) (string, error) {
	if !strings.Contains(text, "{{") {
		return text, nil
	}
	// An empty pattern is typically the result of an unset variable. It is detected while the template
	// runs, because an empty string is harmless elsewhere, for example as the separator of join.
	empty := false
	recordEmpty := func(find func(string) (string, error)) func(string) (string, error) {
		return func(name string) (string, error) {
			empty = empty || name == ""
			return find(name)
		}
	}
	// template.Parse does not allow functions to be replaced.
	t, err := gotemplate.New("sockaddr.Parse").Option("missingkey=error").
		Funcs(template.SourceFuncs).Funcs(template.SortFuncs).Funcs(template.FilterFuncs).Funcs(template.HelperFuncs).
		Funcs(routeFuncs()).
		Funcs(gotemplate.FuncMap{
			"GetInterfaceIP":  recordEmpty(sockaddr.GetInterfaceIP),
			"GetInterfaceIPs": recordEmpty(sockaddr.GetInterfaceIPs),
			"include": func(selector, pattern string, from sockaddr.IfAddrs) (sockaddr.IfAddrs, error) {
				empty = empty || pattern == ""
				return sockaddr.IncludeIfs(selector, pattern, from)
			},
		}).Parse(text)
	if err != nil {
		return "", fmt.Errorf("unable to parse template %+q: %w", text, err)
	}
	all, err := sockaddr.GetAllInterfaces()
	if err != nil {
		return "", fmt.Errorf("unable to query interface addresses: %w", err)
	}
	var expanded strings.Builder
	switch err := t.Execute(&expanded, all); {
	case empty:
		return "", fmt.Errorf("%q contains an empty name, which would match any interface", text)
	case err != nil:
		return "", fmt.Errorf("unable to execute sockaddr input %+q: %w", text, err)
	}
	return strings.TrimSpace(expanded.String()), nil
}

// decodeIP sets ip from an IP address, a template that yields one, or a CIDR whose prefix length is
// ignored. Empty text leaves ip unchanged.
func (ld *loader) decodeIP(key, text string, ip *netip.Addr) {
	expanded, err := expandTemplate(text)
	if err != nil {
		ld.errorf(key, "%v", err)
		return
	}
	if expanded == "" {
		if text != "" {
			ld.errorf(key, "%q matches no address on this machine", text)
		}
		return
	}
	parsed, err := netip.ParseAddr(expanded)
	if prefix, e := netip.ParsePrefix(expanded); e == nil {
		parsed, err = prefix.Addr(), nil
	}
	if err != nil || parsed.Zone() != "" {
		ld.errorf(key, "%q is not an IP address; write one like 10.0.0.100, without a port", expanded)
		return
	}
	*ip = parsed.Unmap()
}

// parseAddress parses host:port. The host may be empty and the port may be 0.
func parseAddress(address string) (endpoint, error) {
	if address == "" {
		return endpoint{}, errors.New("is missing; write host:port")
	}
	// An invalid address may be a URL, an option or a list that contains a password, so the errors
	// do not quote it. The caller adds the key and the line.
	if strings.Contains(address, "$") {
		return endpoint{}, errors.New("contains a $; " + msgVariableForm)
	}
	if strings.Contains(address, "=") {
		return endpoint{}, errors.New("must be host:port; set options with their own keys")
	}
	if strings.ContainsAny(address, ",; ") {
		return endpoint{}, errors.New("must be a single host:port, without spaces or commas")
	}
	host, digits, err := net.SplitHostPort(address)
	if err != nil {
		return endpoint{}, errors.New("must be host:port; put an IPv6 address in brackets, like [::1]:6379")
	}
	port, err := strconv.ParseUint(digits, 10, 16)
	if err != nil {
		return endpoint{}, errors.New("has an invalid port; use a number up to 65535")
	}
	if host != "" {
		if host, err = parseHost(host); err != nil {
			return endpoint{}, err
		}
	}
	return endpoint{host, int(port)}, nil
}

// parseHost normalizes a host name or IP address for comparison.
func parseHost(host string) (string, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().String(), nil
	}
	name := strings.ToLower(strings.TrimSuffix(host, "."))
	last := name[strings.LastIndexByte(name, '.')+1:]
	if strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-_.") != "" || last == "" || len(name) > 253 || strings.Trim(last, "0123456789") == "" {
		return "", errors.New("has an invalid host; use an IP address or a host name")
	}
	return name, nil
}
