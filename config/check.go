package config

import (
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
)

// check reports values that are out of range, missing or contradictory. It also resolves addresses,
// so that duplicates are detected regardless of spelling.
func (d *loader) check() {
	d.checkSentinel()
	d.checkLogin("redis.", d.Redis.Login)
	d.checkClientTLS("redis.tls", &d.Redis.TLS)
	bound := d.checkListeners()
	d.checkHealth(bound)
	d.checkVIPs()
	d.checkHandover(bound)

	checkOneOf(d, "failover.release", d.Failover.Release, Confirmed, Promoted)
	checkOneOf(d, "failover.lineage", d.Failover.Lineage, LineageWarn, LineageRequire)
	checkOneOf(d, "log.level", d.Log.Level, "debug", "info", "warn", "error")
	checkOneOf(d, "log.format", d.Log.Format, "auto", "json", "console")

	checkRange(d, "log.slow_commands", d.Log.Slow, 0, Duration(time.Hour))
	if d.Hold.MaxWait != Auto {
		checkRange(d, "hold.max_wait", d.Hold.MaxWait, 0, Duration(time.Hour))
	}
	checkRange(d, "hold.max_bytes", d.Hold.MaxBytes, 64<<10, 1<<40)
	checkRange(d, "failover.fence_timeout", d.Failover.FenceTimeout, Duration(100*time.Millisecond), Duration(10*time.Minute))
	checkRange(d, "limits.max_clients", d.Limits.MaxClients, 1, 1_000_000)
	checkRange(d, "limits.client_buffer", d.Limits.ClientBuffer, 4<<10, 1<<30)
	checkRange(d, "limits.replay_bytes", d.Limits.ReplayBytes, 4<<10, 1<<30)
	checkRange(d, "limits.loops", d.Limits.Loops, 0, 256)
	checkRange(d, "drain.timeout", d.Drain.Timeout, 0, Duration(time.Hour))
	checkRange(d, "handover.linger", d.Handover.Linger, 0, Duration(7*24*time.Hour))
}

func (d *loader) checkSentinel() {
	s := &d.Sentinel
	if len(s.Addresses) == 0 {
		d.errorf("sentinel.addresses", "at least one is required, here or in HOLDFAST_SENTINELS; the other Sentinels are discovered automatically")
	}
	seen := make(map[endpoint]int)
	for i := range s.Addresses {
		key := elementPath("sentinel.addresses", i)
		e, ok := d.resolveDialAddress(key, &s.Addresses[i])
		if !ok {
			continue
		}
		if first, duplicate := seen[e]; duplicate {
			d.errorf(key, "%q is a duplicate of %s", s.Addresses[i], elementPath("sentinel.addresses", first))
			continue
		}
		seen[e] = i
	}
	d.checkLogin("sentinel.", s.Login)
	d.checkClientTLS("sentinel.tls", &s.TLS)
	checkRange(d, "sentinel.poll_interval", s.PollInterval, Duration(100*time.Millisecond), Duration(time.Minute))
	checkRange(d, "sentinel.timeout", s.Timeout, Duration(50*time.Millisecond), Duration(time.Minute))
	for _, announced := range slices.Sorted(maps.Keys(s.AddressMap)) {
		d.checkAddressMapEntry(announced, s.AddressMap[announced])
	}
}

// checkAddressMapEntry checks that an entry maps either a host to a host (for any port) or a
// host:port to a host:port.
func (d *loader) checkAddressMapEntry(announced, reachable string) {
	key := entryPath("sentinel.address_map", announced)
	if announced == "" || reachable == "" {
		d.errorf(key, "the announced address and the reachable address must not be empty")
		return
	}
	_, announcedErr := parseHost(announced)
	_, reachableErr := parseHost(reachable)
	if announcedErr == nil && reachableErr == nil {
		return
	}
	for _, address := range []string{announced, reachable} {
		e, err := parseAddress(address)
		if err != nil || e.host == "" || e.port == 0 {
			d.errorf(key, "must map a host to a host, or a host:port to a host:port")
			return
		}
	}
}

// checkLogin checks that a username comes with a password. A password without a username is for the
// default user.
func (d *loader) checkLogin(prefix string, l Login) {
	if l.Username != "" && !hasPassword(l) {
		d.errorf(prefix+"username", "is set without a password")
	}
}

// hasPassword reports whether a password is configured, even if its file could not be read.
func hasPassword(l Login) bool { return l.Password != "" || l.PasswordFile != "" }

// checkListeners validates all listeners and returns their addresses.
func (d *loader) checkListeners() (bound []endpoint) {
	if len(d.Listeners) == 0 {
		d.errorf("listeners", "at least one is required; add one here or set HOLDFAST_MASTER")
	}
	for i := range d.Listeners {
		l := &d.Listeners[i]
		key := listenerKey(i, "address")
		e := d.resolveListenAddress(key, &l.Address)
		d.checkPortConflict(key, l.Address, e, bound)
		bound = append(bound, e)
		d.checkListener(i, l)
		d.checkReplicaSelection(i, l)
	}
	return bound
}

// checkReplicaSelection checks that all replica listeners of a master have the same selection
// criteria, because one replica serves them all.
func (d *loader) checkReplicaSelection(i int, l *Listener) {
	first := slices.IndexFunc(d.Listeners, func(o Listener) bool { return o.Role == RoleReplica && o.Master == l.Master })
	if o := d.Listeners[max(first, 0)]; l.Role == RoleReplica && (o.MaxLag != l.MaxLag || o.SkipPriority0 != l.SkipPriority0 || !slices.Equal(o.Prefer, l.Prefer)) {
		d.errorf(listenerKey(i, "role"), "this listener and listeners[%d] use the same replica, so they need the same max_lag, prefer and skip_priority_0", first)
	}
}

func (d *loader) checkListener(i int, l *Listener) {
	masterPath := listenerKey(i, "master")
	if l.Master == "" {
		d.errorf(masterPath, "is missing; set the master name that the Sentinels monitor, here or in HOLDFAST_MASTER")
	}
	// Sentinel separates the fields of its events with spaces.
	if strings.ContainsFunc(l.Master, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }) {
		d.errorf(masterPath, "%q is not a valid master name: it contains a space or a control character", l.Master)
	}
	checkOneOf(d, listenerKey(i, "role"), l.Role, RoleMaster, RoleReplica)
	checkOneOf(d, listenerKey(i, "mode"), l.Mode, Shared, Dedicated, Tunnel)
	checkOneOf(d, listenerKey(i, "reads"), l.Reads, FromMaster, FromReplicas)
	checkOneOf(d, listenerKey(i, "consistency"), l.Consistency, BySession, Eventual)
	if l.Reads == FromReplicas && l.Mode != Shared {
		d.errorf(listenerKey(i, "reads"), "reading from replicas requires mode: shared")
	}
	if l.Role == RoleReplica && (l.Acknowledge != AckMaster || l.MaxUnreplicated != 0) {
		d.errorf(listenerKey(i, "role"), "replica cannot be combined with acknowledge or max_unreplicated, which apply only to writes")
	}
	d.checkLogin(listenerKey(i, "redis."), l.Redis)
	d.checkServerTLS(listenerKey(i, "tls"), l.TLS)
	if l.MaxWait != nil && *l.MaxWait != Auto {
		checkRange(d, listenerKey(i, "max_wait"), *l.MaxWait, 0, Duration(time.Hour))
	}
	checkRange(d, listenerKey(i, "acknowledge_timeout"), l.AcknowledgeTimeout, Duration(50*time.Millisecond), Duration(time.Minute))
	checkOneOf(d, listenerKey(i, "acknowledge_without"), l.AcknowledgeWithout, Refuse, Continue)
	if l.MaxUnreplicated != 0 {
		checkRange(d, listenerKey(i, "max_unreplicated"), l.MaxUnreplicated, Duration(50*time.Millisecond), Duration(time.Minute))
	}
	if l.Mode == Tunnel {
		d.checkTunnel(i, l)
		return
	}
	trustPath := listenerKey(i, "trust")
	switch {
	case l.Trust && (l.Password != "" || l.PasswordFile != ""):
		d.errorf(trustPath, "cannot be combined with a listener password; either trust the clients or require a password")
	case l.Trust && !hasPassword(d.LoginFor(*l)) && d.Redis.TLS.CertFile == "":
		d.errorf(trustPath, "needs a redis password or redis.tls.cert_file, which holdfast uses for the trusted clients")
	}
}

// checkTunnel rejects settings that require parsing the protocol.
func (d *loader) checkTunnel(i int, l *Listener) {
	reject := func(name string, isSet bool) {
		if isSet {
			d.errorf(listenerKey(i, name), "cannot be set in mode tunnel, which forwards bytes without parsing them")
		}
	}
	reject("redis", l.Redis != (Login{}))
	reject("password", l.Password != "" && l.PasswordFile == "")
	reject("password_file", l.PasswordFile != "")
	reject("trust", l.Trust)
	reject("tls", l.TLS.On())
	reject("acknowledge", l.Acknowledge != AckMaster)
	reject("max_unreplicated", l.MaxUnreplicated != 0)
}

func (d *loader) checkHealth(bound []endpoint) {
	if d.Health.Address == "" {
		return
	}
	e := d.resolveListenAddress("health.address", &d.Health.Address)
	d.checkPortConflict("health.address", d.Health.Address, e, bound)
}

// checkPortConflict checks that e does not overlap with a listener address in bound.
func (d *loader) checkPortConflict(key, address string, e endpoint, bound []endpoint) {
	for i := range bound {
		if e.overlaps(bound[i]) {
			d.errorf(key, "%q conflicts with %s, %q", address, listenerKey(i, "address"), d.Listeners[i].Address)
		}
	}
}

func checkOneOf[T ~string](d *loader, key string, value T, known ...T) {
	if slices.Contains(known, value) {
		return
	}
	names := make([]string, len(known))
	for i := range known {
		names[i] = string(known[i])
	}
	d.errorf(key, "%q is invalid; valid values: %s", value, strings.Join(names, ", "))
}

func checkRange[T int | Duration | Size](d *loader, key string, value, lowest, highest T) {
	if value < lowest || value > highest {
		d.errorf(key, "%v is out of range; must be between %v and %v", value, lowest, highest)
	}
}

func listenerKey(i int, name string) string { return elementPath("listeners", i) + "." + name }
