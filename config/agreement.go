package config

import (
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"holdfast/internal/configkey"
)

// A variable may repeat what the file says, because a file is often written from the variables of
// the shell that then uses it. This file decides whether the two mean the same.

// agrees reports whether text means the value that key already has. For the Sentinels, it is enough
// that all of its addresses are among them.
func (ld *loader) agrees(key, text string) bool {
	current, other := ld.scratchCopy(), ld.scratchCopy()
	current.origin[key] = ld.origin[key] // keeps other keys from implying a value
	if other.setFromText(key, configkey.Variable(key), text); len(other.errs) > 0 {
		return false
	}
	if reflect.DeepEqual(current.field(key).Interface(), other.field(key).Interface()) {
		return true
	}
	for _, c := range []*loader{current, other} { // converts words and addresses to their standard form
		c.applyURLMaster(c.resolveSentinelAddresses("sentinel.addresses", c.Sentinel.Addresses))
		c.check()
	}
	a, b := current.field(key), other.field(key)
	switch {
	case key == "sentinel.addresses":
		return !slices.ContainsFunc(other.Sentinel.Addresses, func(address string) bool {
			return !slices.ContainsFunc(current.Sentinel.Addresses, func(known string) bool { return sameAddress(known, address) })
		})
	case strings.HasSuffix(key, ".address"), strings.HasSuffix(key, ".announce"):
		return sameAddress(a.String(), b.String())
	}
	return reflect.DeepEqual(a.Interface(), b.Interface())
}

// scratchCopy returns a loader whose checks do not change ld. It has no vip, which no variable sets.
func (ld *loader) scratchCopy() *loader {
	c := ld.Config
	c.Sentinel.Addresses, c.Handover.Peers = slices.Clone(c.Sentinel.Addresses), slices.Clone(c.Handover.Peers)
	c.Listeners, c.VIP, c.warnings = slices.Clone(c.Listeners), nil, nil
	return newLoader(c, ld.getenv)
}

// sameAddress reports whether two texts of the form host:port mean the same address.
func sameAddress(a, b string) bool {
	parse := func(address string) (endpoint, bool) {
		e, err := parseAddress(address)
		if ip, _ := netip.ParseAddr(e.host); ip.IsUnspecified() {
			e.host = ""
		}
		return e, err == nil
	}
	x, xOK := parse(a)
	y, yOK := parse(b)
	return a == b || xOK && yOK && x == y
}

// compareListeners checks the variables of a listener against the listeners of the file. They change
// none of them, because it would be unclear which one they refer to.
func (ld *loader) compareListeners(variables []variable) {
	if len(ld.Listeners) == 0 {
		ld.errorf("listeners", msgSetTwice, variables[0].name)
	}
	for _, v := range variables {
		name := strings.TrimPrefix(v.key, configkey.Listener)
		for i, l := range ld.Listeners {
			alone := *ld
			alone.Listeners = []Listener{l}
			key := listenerKey(i, name)
			if isEndpoint(l) || alone.agrees(v.key, ld.getenv(v.name)) {
				continue
			}
			if ld.origin[key] != "" {
				ld.errorf(key, msgSetTwice, v.name)
			} else {
				ld.errorf(key, "cannot be set by %s, because the file defines the listeners; write %s: ${%[1]s} there, or remove the variable", v.name, name)
			}
			break
		}
	}
}

// isEndpoint reports whether l has role: sentinel, before its words are in their standard form.
func isEndpoint(l Listener) bool {
	_, ok := matchWord(string(l.Role), RoleSentinel)
	return ok
}

// hasSentinelEndpoint reports whether a listener with role: sentinel already has this address.
func (ld *loader) hasSentinelEndpoint(address string) bool {
	wanted, e, err := endpointForm.resolve(address)
	return err == nil && e.port != 0 && wanted.checkPlain() == nil && slices.ContainsFunc(ld.Listeners, func(l Listener) bool {
		if !isEndpoint(l) || wanted.usesTLS() && !l.TLS.On() {
			return false
		}
		a, _, err := endpointForm.resolve(l.Address)
		return err == nil && sameAddress(a.hostPort, wanted.hostPort)
	})
}

// applyRepeatedSentinels applies the logins, TLS and master in the URLs of a variable that repeats
// Sentinels of the file.
func (ld *loader) applyRepeatedSentinels() {
	const key = "sentinel.addresses"
	name := configkey.Variable(key)
	if text := ld.getenv(name); text != "" && isLine(ld.origin[key]) && !ld.hasError[key] {
		ld.origin[name] = name
		ld.applyURLMaster(ld.resolveSentinelAddresses(name, splitList(text)))
	}
}
