package config

import (
	"net/netip"
	"slices"
)

// NamedBy returns the indexes in c.Listeners of the listeners that the Sentinel endpoint at index i
// names as master, replicas and other Sentinels. master is -1 if there is none, which is not the
// case in a valid configuration.
func (c *Config) NamedBy(i int) (master int, replicas, sentinels []int) {
	master = -1
	for j, l := range c.Listeners {
		switch {
		case j == i || l.Master != c.Listeners[i].Master:
		case l.Role == RoleMaster && master < 0:
			master = j
		case l.Role == RoleReplica:
			replicas = append(replicas, j)
		case l.Role == RoleSentinel:
			sentinels = append(sentinels, j)
		}
	}
	return master, replicas, sentinels
}

// checkAnnounced expands and validates the announce keys, and returns their addresses by listener.
// A listener without a valid one has the zero endpoint.
func (ld *loader) checkAnnounced(bound []endpoint) []endpoint {
	announced := make([]endpoint, len(ld.Listeners))
	for i := range ld.Listeners {
		l, key := &ld.Listeners[i], listenerKey(i, "announce")
		if l.Announce == "" {
			continue
		}
		e, ok := ld.resolveDialAddress(key, &l.Announce, addressForm{port: bound[i].port, schemes: redisSchemes})
		if !ok {
			continue
		}
		if ip, err := netip.ParseAddr(e.host); err == nil && ip.IsUnspecified() {
			ld.errorf(key, "%q is a wildcard address; write the address that clients connect to", l.Announce)
			continue
		}
		if j := slices.Index(announced, e); j >= 0 && (ld.Listeners[j].Role != l.Role || ld.Listeners[j].Master != l.Master) {
			ld.errorf(key, "%q is also announced by listeners[%d], which has another role or master", l.Announce, j)
		}
		announced[i] = e
	}
	return announced
}

// checkSentinelEndpoints checks the listeners with role: sentinel against the other listeners and
// the real Sentinels. bound contains the addresses of all listeners.
func (ld *loader) checkSentinelEndpoints(bound []endpoint) {
	announced := ld.checkAnnounced(bound)
	for i, l := range ld.Listeners {
		if l.Role != RoleSentinel || l.Master == "" {
			continue
		}
		master, replicas, _ := ld.NamedBy(i)
		if master < 0 {
			ld.errorf(listenerKey(i, "role"), "sentinel needs a listener to name as the master; add one with role: master and master: %s", l.Master)
			continue
		}
		for j, address := range ld.Sentinel.Addresses {
			if e, err := parseAddress(address); err == nil && (e == announced[i] || e.overlaps(bound[i]) && (e == bound[i] || e.isLoopback())) {
				ld.errorf(elementPath("sentinel.addresses", j), "%q is holdfast's own Sentinel endpoint, listeners[%d]; list only real Sentinels, and give the endpoint an address that none of them uses", address, i)
			}
		}
		for _, j := range append([]int{master}, replicas...) {
			if !bound[i].isLoopback() && bound[j].isLoopback() && ld.Listeners[j].Announce == "" {
				ld.warn(listenerKey(j, "address"), "is a loopback address, but the Sentinel endpoint "+l.Address+" gives it to clients on other machines; change it, or set "+ld.advise(listenerKey(j, ""), "announce"))
			}
		}
	}
}

// rejectDataKeys rejects the settings of a listener with role: sentinel that apply only to
// forwarded commands.
func (ld *loader) rejectDataKeys(i int, l *Listener) {
	reject := func(name string, isSet bool) {
		if isSet {
			ld.errorf(listenerKey(i, name), "cannot be set with role: sentinel, which forwards no commands; set it on the listener with role: master")
		}
	}
	defaults := DefaultListener()
	reject("mode", l.Mode != defaults.Mode)
	reject("redis", l.Redis != defaults.Redis)
	reject("trust", l.Trust)
	reject("max_wait", l.MaxWait != nil)
	reject("on_failure", l.OnFailure != defaults.OnFailure)
	reject("fail_fast_after", l.FailFastAfter != 0)
	reject("check_master", l.CheckMaster != defaults.CheckMaster)
	reject("reads", l.Reads != defaults.Reads)
	reject("consistency", l.Consistency != defaults.Consistency)
	reject("max_lag", l.MaxLag != defaults.MaxLag)
	reject("prefer", len(l.Prefer) > 0)
	reject("skip_priority_0", l.SkipPriority0)
	reject("acknowledge", l.Acknowledge != defaults.Acknowledge)
	reject("acknowledge_timeout", l.AcknowledgeTimeout != defaults.AcknowledgeTimeout)
	reject("acknowledge_without", l.AcknowledgeWithout != defaults.AcknowledgeWithout)
	reject("max_unreplicated", l.MaxUnreplicated != 0)
}

// addSentinelEndpoint adds the listener that --sentinel-listen or HOLDFAST_SENTINEL_LISTEN asks
// for. The flag takes precedence.
func (ld *loader) addSentinelEndpoint(flag string) {
	source := "HOLDFAST_SENTINEL_LISTEN"
	address := ld.getenv(source)
	if flag != "" {
		address, source = flag, "--sentinel-listen"
	}
	if address == "" || len(ld.Listeners) == 0 || ld.hasSentinelEndpoint(address) { // checkListeners reports a missing listener
		return
	}
	l := DefaultListener()
	l.Address, l.Role, l.Master = address, RoleSentinel, ld.Listeners[0].Master
	switch {
	case l.Master == "": // reported for the first listener
	case slices.ContainsFunc(ld.Listeners, func(o Listener) bool { return o.Master != l.Master }):
		ld.errorf(source, "does not say which of the configured masters to name; add a listener with role: sentinel to the file instead")
	default:
		ld.origin[elementPath("listeners", len(ld.Listeners))] = source
		ld.Listeners = append(ld.Listeners, l)
	}
}
