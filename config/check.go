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
func (ld *loader) check() {
	ld.implyTLS("sentinel.tls", &ld.Sentinel.TLS)
	ld.implyTLS("redis.tls", &ld.Redis.TLS)
	ld.checkSentinel()
	ld.checkLogin("redis.", ld.Redis.Login)
	ld.checkLogin("redis.admin.", ld.Redis.Admin)
	ld.checkClientTLS("redis.tls", &ld.Redis.TLS)
	bound := ld.checkListeners()
	ld.checkSentinelEndpoints(bound)
	ld.checkHealth(bound)
	ld.checkVIPs()
	ld.checkHandover(bound)

	checkOneOf(ld, "failover.release", &ld.Failover.Release, Confirmed, Promoted)
	checkOneOf(ld, "failover.lineage", &ld.Failover.Lineage, LineageWarn, LineageRequire)
	checkOneOf(ld, "failover.on_crash", &ld.Failover.OnCrash, OnCrashWait, OnCrashRequest)
	checkOneOf(ld, "log.level", &ld.Log.Level, "debug", "info", "warn", "error")
	checkOneOf(ld, "log.format", &ld.Log.Format, "auto", "json", "console")

	checkRange(ld, "log.slow_commands", ld.Log.Slow, 0, Duration(time.Hour))
	if ld.Hold.MaxWait != Auto {
		checkRange(ld, "hold.max_wait", ld.Hold.MaxWait, 0, Duration(time.Hour))
	}
	checkRange(ld, "hold.max_bytes", ld.Hold.MaxBytes, 64<<10, 1<<40)
	checkRange(ld, "failover.fence_timeout", ld.Failover.FenceTimeout, Duration(100*time.Millisecond), Duration(10*time.Minute))
	checkRange(ld, "limits.max_clients", ld.Limits.MaxClients, 1, 1_000_000)
	checkRange(ld, "limits.client_buffer", ld.Limits.ClientBuffer, 4<<10, 1<<30)
	checkRange(ld, "limits.replay_bytes", ld.Limits.ReplayBytes, 4<<10, 1<<30)
	checkRange(ld, "limits.loops", ld.Limits.Loops, 0, 256)
	checkRange(ld, "drain.timeout", ld.Drain.Timeout, 0, Duration(time.Hour))
	checkRange(ld, "handover.linger", ld.Handover.Linger, 0, Duration(7*24*time.Hour))
}

// implyTLS turns TLS on if the section has settings and does not say otherwise.
func (ld *loader) implyTLS(key string, t *ClientTLS) {
	if ld.origin[key+".enabled"] == "" && *t != (ClientTLS{}) {
		t.Enabled = true
	}
}

func (ld *loader) checkSentinel() {
	s := &ld.Sentinel
	if len(s.Addresses) == 0 {
		ld.errorf("sentinel.addresses", "at least one is required, %sin --sentinel or in HOLDFAST_SENTINELS; the other Sentinels are discovered automatically", ld.ifFile("here, "))
	}
	ld.checkLogin("sentinel.", s.Login)
	ld.checkClientTLS("sentinel.tls", &s.TLS)
	checkRange(ld, "sentinel.poll_interval", s.PollInterval, Duration(100*time.Millisecond), Duration(time.Minute))
	checkRange(ld, "sentinel.timeout", s.Timeout, Duration(50*time.Millisecond), Duration(time.Minute))
	for _, announced := range slices.Sorted(maps.Keys(s.AddressMap)) {
		ld.checkAddressMapEntry(announced, s.AddressMap[announced])
	}
}

// checkAddressMapEntry checks that an entry maps either a host to a host (for any port) or a
// host:port to a host:port.
func (ld *loader) checkAddressMapEntry(announced, reachable string) {
	key := entryPath("sentinel.address_map", announced)
	if announced == "" || reachable == "" {
		ld.errorf(key, "the announced address and the reachable address must not be empty")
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
			ld.errorf(key, "must map a host to a host, or a host:port to a host:port")
			return
		}
	}
}

// checkLogin checks that a username comes with a password. A password without a username is for the
// default user.
func (ld *loader) checkLogin(prefix string, l Login) {
	if l.Username != "" && !hasPassword(l) {
		ld.errorf(prefix+"username", "is set without a password; set %s or %s, or remove the username", ld.advise(prefix, "password"), ld.advise(prefix, "password_file"))
	}
}

// hasPassword reports whether a password is configured, even if its file could not be read.
func hasPassword(l Login) bool { return l.Password != "" || l.PasswordFile != "" }

// checkListeners validates all listeners and returns their addresses.
func (ld *loader) checkListeners() (bound []endpoint) {
	if len(ld.Listeners) == 0 {
		ld.errorf("listeners", "at least one is required; %sname the master in --master or HOLDFAST_MASTER", ld.ifFile("add one here, or "))
	}
	for i := range ld.Listeners {
		l := &ld.Listeners[i]
		checkOneOf(ld, listenerKey(i, "role"), &l.Role, RoleMaster, RoleReplica, RoleSentinel)
		key, form := listenerKey(i, "address"), listenerForm
		if l.Role == RoleSentinel {
			form = endpointForm
		}
		if a, err := form.parse(trimValue(l.Address)); err == nil && a.usesTLS() && !l.TLS.On() && l.Mode != Tunnel {
			ld.errorf(key, "asks for TLS, but the listener has no certificate; set %s and %s", ld.advise(listenerKey(i, ""), "tls.cert_file"), ld.advise(listenerKey(i, ""), "tls.key_file"))
		}
		e := ld.resolveListenAddress(key, &l.Address, form)
		ld.checkPortConflict(key, l.Address, e, bound)
		bound = append(bound, e)
		ld.checkListener(i, l)
		ld.checkReplicaSelection(i, l)
	}
	return bound
}

// checkReplicaSelection checks that all replica listeners of a master have the same selection
// criteria, because one replica serves them all.
func (ld *loader) checkReplicaSelection(i int, l *Listener) {
	first := slices.IndexFunc(ld.Listeners, func(o Listener) bool { return o.Role == RoleReplica && o.Master == l.Master })
	if o := ld.Listeners[max(first, 0)]; l.Role == RoleReplica && (o.MaxLag != l.MaxLag || o.SkipPriority0 != l.SkipPriority0 || !slices.Equal(o.Prefer, l.Prefer)) {
		ld.errorf(listenerKey(i, "role"), "this listener and listeners[%d] use the same replica, so they need the same max_lag, prefer and skip_priority_0", first)
	}
}

func (ld *loader) checkListener(i int, l *Listener) {
	masterPath := listenerKey(i, "master")
	if l.Master = strings.TrimSpace(l.Master); l.Master == "" {
		ld.errorf(masterPath, "is missing; set the master name that the Sentinels monitor, %sin --master or in HOLDFAST_MASTER", ld.ifFile("here, "))
	}
	// Sentinel separates the fields of its events with spaces.
	if strings.ContainsFunc(l.Master, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }) {
		ld.errorf(masterPath, "%q is not a valid master name: it contains a space or a control character; write it as in the line \"sentinel monitor\" of sentinel.conf", l.Master)
	}
	ld.checkNetworks(i, l)
	if l.Role == RoleSentinel {
		ld.rejectDataKeys(i, l)
		ld.checkServerTLS(listenerKey(i, "tls"), l.TLS)
		return
	}
	checkOneOf(ld, listenerKey(i, "mode"), &l.Mode, Shared, Dedicated, Tunnel)
	checkOneOf(ld, listenerKey(i, "reads"), &l.Reads, FromMaster, FromReplicas)
	checkOneOf(ld, listenerKey(i, "consistency"), &l.Consistency, BySession, Strong, Eventual)
	checkOneOf(ld, listenerKey(i, "on_failure"), &l.OnFailure, FailWithError, FailWithClose)
	checkOneOf(ld, listenerKey(i, "check_master"), &l.CheckMaster, CheckOverdue, CheckIdle)
	if l.Role == RoleReplica && l.CheckMaster == CheckIdle {
		ld.errorf(listenerKey(i, "check_master"), "applies only to writes, which role: replica does not take; remove it")
	}
	if l.Role == RoleReplica && l.Consistency == Strong {
		ld.errorf(listenerKey(i, "consistency"), "strong needs the master, which role: replica never uses; use role: master with reads: replicas")
	}
	if l.Reads == FromReplicas && l.Mode != Shared {
		ld.errorf(listenerKey(i, "reads"), "reading from replicas requires mode: shared")
	}
	if l.Role == RoleReplica && (l.Acknowledge != AckMaster || l.MaxUnreplicated != 0) {
		ld.errorf(listenerKey(i, "role"), "replica cannot be combined with acknowledge or max_unreplicated, which apply only to writes; remove them")
	}
	ld.checkLogin(listenerKey(i, "redis."), l.Redis)
	ld.checkServerTLS(listenerKey(i, "tls"), l.TLS)
	if l.MaxWait != nil && *l.MaxWait != Auto {
		checkRange(ld, listenerKey(i, "max_wait"), *l.MaxWait, 0, Duration(time.Hour))
	}
	if l.FailFastAfter != 0 {
		checkRange(ld, listenerKey(i, "fail_fast_after"), l.FailFastAfter, Duration(100*time.Millisecond), Duration(time.Hour))
	}
	checkRange(ld, listenerKey(i, "acknowledge_timeout"), l.AcknowledgeTimeout, Duration(50*time.Millisecond), Duration(time.Minute))
	checkOneOf(ld, listenerKey(i, "acknowledge_without"), &l.AcknowledgeWithout, Refuse, Continue)
	if l.MaxUnreplicated != 0 {
		checkRange(ld, listenerKey(i, "max_unreplicated"), l.MaxUnreplicated, Duration(50*time.Millisecond), Duration(time.Minute))
	}
	ld.warnUnusedAcknowledgeKeys(i, l)
	if l.Mode == Tunnel {
		ld.checkTunnel(i, l)
		return
	}
	trustPath := listenerKey(i, "trust")
	switch {
	case l.Trust && (l.Password != "" || l.PasswordFile != ""):
		ld.errorf(trustPath, "cannot be combined with a listener password; either trust the clients or require a password")
	case l.Trust && !hasPassword(ld.LoginFor(*l)) && ld.Redis.TLS.CertFile == "":
		ld.errorf(trustPath, "needs %s or %s, which holdfast uses for the trusted clients", ld.advise("", "redis.password"), ld.advise("", "redis.tls.cert_file"))
	}
}

// warnUnusedAcknowledgeKeys warns about keys that suggest that writes wait for replicas, if none do.
// Defaults beside acknowledge: master are no such sign, because the example and check --print have them.
func (ld *loader) warnUnusedAcknowledgeKeys(i int, l *Listener) {
	if l.Acknowledge != AckMaster || l.MaxUnreplicated != 0 {
		return
	}
	for _, name := range []string{"acknowledge_timeout", "acknowledge_without"} {
		key := listenerKey(i, name)
		if ld.origin[key] != "" && (ld.origin[listenerKey(i, "acknowledge")] == "" || !ld.field(key).Equal(defaultOf(key))) {
			ld.warn(key, "has no effect, because no write waits for a replica; set "+ld.advise(listenerKey(i, ""), "acknowledge")+" to all or a number, or remove this setting")
		}
	}
}

// checkTunnel rejects settings that require parsing the protocol.
func (ld *loader) checkTunnel(i int, l *Listener) {
	reject := func(name string, isSet bool) {
		if isSet {
			ld.errorf(listenerKey(i, name), "cannot be set in mode tunnel, which forwards bytes without parsing them; remove it, or use another mode")
		}
	}
	reject("redis", l.Redis != (Login{}))
	reject("password", l.Password != "" && l.PasswordFile == "")
	reject("password_file", l.PasswordFile != "")
	reject("check_master", l.CheckMaster == CheckIdle)
	reject("trust", l.Trust)
	reject("tls", l.TLS.On())
	reject("acknowledge", l.Acknowledge != AckMaster)
	reject("max_unreplicated", l.MaxUnreplicated != 0)
}

func (ld *loader) checkHealth(bound []endpoint) {
	if ld.Health.Address == "" || isOff(ld.Health.Address) {
		ld.Health.Address = ""
		return
	}
	e := ld.resolveListenAddress("health.address", &ld.Health.Address, healthForm)
	ld.checkPortConflict("health.address", ld.Health.Address, e, bound)
}

// checkPortConflict checks that e does not overlap with a listener address in bound.
func (ld *loader) checkPortConflict(key, address string, e endpoint, bound []endpoint) {
	for i := range bound {
		if e.overlaps(bound[i]) {
			ld.errorf(key, "%q conflicts with %s, %q; use another port", address, listenerKey(i, "address"), ld.Listeners[i].Address)
		}
	}
}

func checkRange[T int | Duration | Size](d *loader, key string, value, lowest, highest T) {
	switch {
	case lowest <= value && value <= highest:
		if duration, ok := any(value).(Duration); ok && d.bareNumbers[key] {
			d.warnBareDuration(key, duration)
		}
	case d.bareNumbers[key]:
		d.errorf(key, "%v is out of range; must be between %v and %v (a number without a unit means seconds)", value, lowest, highest)
	default:
		d.errorf(key, "%v is out of range; must be between %v and %v", value, lowest, highest)
	}
}

func listenerKey(i int, name string) string { return elementPath("listeners", i) + "." + name }
