package config

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	gotemplate "text/template"

	"github.com/hashicorp/go-sockaddr"
	"github.com/hashicorp/go-sockaddr/template"
)

// An endpoint is a host:port in comparable form.
type endpoint struct {
	host string // lower-case name or canonical address; empty: every address of this machine
	port int
}

// overlaps reports whether one machine cannot listen on both. A wildcard takes
// the port of all addresses, those of the other IP version too, as Go listens.
// Port 0 is another one each time.
func (e endpoint) overlaps(o endpoint) bool {
	return e.port == o.port && e.port != 0 && (e.host == o.host || e.host == "" || o.host == "")
}

// resolveListenAddress resolves an address to listen on, in place. One that is a
// fault gives the zero endpoint, which overlaps with none.
func (d *loader) resolveListenAddress(key string, address *string) endpoint {
	e, _ := d.resolveAddress(key, address)
	if ip, err := netip.ParseAddr(e.host); err == nil && ip.IsUnspecified() {
		e.host = ""
	}
	return e
}

// resolveDialAddress resolves an address to connect to, in place.
func (d *loader) resolveDialAddress(key string, address *string) (endpoint, bool) {
	e, ok := d.resolveAddress(key, address)
	switch {
	case !ok:
	case e.host == "":
		d.errorf(key, "%q has no host; write host:port", *address)
	case e.port == 0:
		d.errorf(key, "%q has no port to connect to; ports are 1 to 65535", *address)
	default:
		return e, true
	}
	return e, false
}

func (d *loader) resolveAddress(key string, address *string) (endpoint, bool) {
	resolved, err := expandAddress(*address)
	if err != nil {
		d.errorf(key, "%v", err)
		return endpoint{}, false
	}
	e, err := parseAddress(resolved)
	if err != nil {
		d.errorf(key, "%v", err)
		return endpoint{}, false
	}
	*address = resolved
	return e, true
}

// expandAddress fills in a go-sockaddr template: {{ GetInterfaceIP "eth0" }}:6379.
// The templates' functions answer with nothing when there is no such interface
// or address, and a listener on ":6379" would then be open to the world.
func expandAddress(address string) (string, error) {
	resolved, err := expandTemplate(address)
	if err == nil && resolved != address && (strings.HasPrefix(resolved, ":") || strings.HasPrefix(resolved, "[]")) {
		return "", fmt.Errorf("%q finds no address on this machine", address)
	}
	return resolved, err
}

// expandTemplate is what a template comes to; text that is none stays as it is.
func expandTemplate(text string) (string, error) {
	if !strings.Contains(text, "{{") {
		return text, nil
	}
	if selectsByEmptyName(text) {
		return "", fmt.Errorf("%q contains an empty name, which would match any interface", text)
	}
	expanded, err := template.Parse(text)
	return strings.TrimSpace(expanded), err
}

// selectsByEmptyName reports whether a template selects interfaces by an empty pattern, as an
// unset variable leaves it. It runs the template, because an empty string is harmless anywhere
// else, such as the separator of join. Other errors are left to template.Parse.
func selectsByEmptyName(text string) (empty bool) {
	recordEmpty := func(find func(string) (string, error)) func(string) (string, error) {
		return func(name string) (string, error) {
			empty = empty || name == ""
			return find(name)
		}
	}
	t, err := gotemplate.New("").
		Funcs(template.SourceFuncs).Funcs(template.SortFuncs).Funcs(template.FilterFuncs).Funcs(template.HelperFuncs).
		Funcs(gotemplate.FuncMap{
			"GetInterfaceIP":  recordEmpty(sockaddr.GetInterfaceIP),
			"GetInterfaceIPs": recordEmpty(sockaddr.GetInterfaceIPs),
			"include": func(selector, pattern string, from sockaddr.IfAddrs) (sockaddr.IfAddrs, error) {
				empty = empty || pattern == ""
				return sockaddr.IncludeIfs(selector, pattern, from)
			},
		}).Parse(text)
	if err != nil {
		return false
	}
	if all, err := sockaddr.GetAllInterfaces(); err == nil {
		_ = t.Execute(io.Discard, all)
	}
	return empty
}

// decodeIP sets ip from an address of any interface's, a template of one, or
// a CIDR, of which the length does not count. An empty text leaves it.
func (d *loader) decodeIP(key, text string, ip *netip.Addr) {
	expanded, err := expandTemplate(text)
	if err != nil {
		d.errorf(key, "%v", err)
		return
	}
	if expanded == "" {
		if text != "" {
			d.errorf(key, "%q finds no address on this machine", text)
		}
		return
	}
	parsed, err := netip.ParseAddr(expanded)
	if prefix, e := netip.ParsePrefix(expanded); e == nil {
		parsed, err = prefix.Addr(), nil
	}
	if err != nil || parsed.Zone() != "" {
		d.errorf(key, "%q is not an IP address", expanded)
		return
	}
	*ip = parsed.Unmap()
}

// parseAddress takes host:port apart. The host may be empty and the port 0.
func parseAddress(address string) (endpoint, error) {
	if address == "" {
		return endpoint{}, errors.New("is missing; write host:port")
	}
	// What is no address may be a URL, an option or a list with a password in it, so it is
	// not repeated: the key and the line are told.
	if strings.ContainsAny(address, "/@") {
		return endpoint{}, errors.New("is not host:port; leave out scheme, user and path")
	}
	if strings.Contains(address, "=") {
		return endpoint{}, errors.New("is not host:port; options have keys of their own")
	}
	host, digits, err := net.SplitHostPort(address)
	if err != nil {
		return endpoint{}, errors.New("is not host:port; an IPv6 address is written in brackets, like [::1]:6379")
	}
	port, err := strconv.ParseUint(digits, 10, 16)
	if err != nil {
		return endpoint{}, errors.New("has no valid port; ports are numbers up to 65535")
	}
	if host != "" {
		if host, err = parseHost(host); err != nil {
			return endpoint{}, err
		}
	}
	return endpoint{host, int(port)}, nil
}

// parseHost gives a name or an IP address in comparable form.
func parseHost(host string) (string, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().String(), nil
	}
	name := strings.ToLower(strings.TrimSuffix(host, "."))
	last := name[strings.LastIndexByte(name, '.')+1:]
	if strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-_.") != "" || last == "" || len(name) > 253 || strings.Trim(last, "0123456789") == "" {
		return "", errors.New("has neither an IP address nor a host name before its port")
	}
	return name, nil
}
