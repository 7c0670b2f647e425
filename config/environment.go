package config

import (
	"strconv"
	"strings"
)

// applyEnvironment fills the keys that the file leaves unset from environment variables. Setting a
// key in both places is an error, so there is no precedence to remember. An empty variable counts
// as unset, because that is how Compose files and Helm charts omit one.
//
// Variables are looked up by name and never enumerated: for a Service named holdfast, Kubernetes
// sets HOLDFAST_PORT and other unrelated variables.
func (ld *loader) applyEnvironment() {
	e := environment{ld}
	if value, ok := e.lookup("HOLDFAST_SENTINELS", "sentinel.addresses"); ok {
		for address := range strings.SplitSeq(value, ",") {
			ld.Sentinel.Addresses = append(ld.Sentinel.Addresses, strings.TrimSpace(address))
		}
	}
	setFromEnv(e, "HOLDFAST_SENTINEL_USERNAME", "sentinel.username", &ld.Sentinel.Username)
	setFromEnv(e, "HOLDFAST_SENTINEL_PASSWORD", "sentinel.password", &ld.Sentinel.Password)
	setFromEnv(e, "HOLDFAST_SENTINEL_PASSWORD_FILE", "sentinel.password_file", &ld.Sentinel.PasswordFile)
	setFromEnv(e, "HOLDFAST_REDIS_USERNAME", "redis.username", &ld.Redis.Username)
	setFromEnv(e, "HOLDFAST_REDIS_PASSWORD", "redis.password", &ld.Redis.Password)
	setFromEnv(e, "HOLDFAST_REDIS_PASSWORD_FILE", "redis.password_file", &ld.Redis.PasswordFile)
	setFromEnv(e, "HOLDFAST_RELEASE", "failover.release", &ld.Failover.Release)
	setFromEnv(e, "HOLDFAST_HEALTH", "health.address", &ld.Health.Address)
	setFromEnv(e, "HOLDFAST_LOG_LEVEL", "log.level", &ld.Log.Level)
	e.applyListener()
}

// warnEmptyVariables warns if a listener configured through the environment has no password because
// its password variable is empty. Compose sets a variable to the empty string when it cannot
// substitute it.
func (ld *loader) warnEmptyVariables(lookup func(name string) (string, bool)) {
	if ld.origin["listeners[0].master"] != "HOLDFAST_MASTER" || ld.Listeners[0].Password != "" {
		return
	}
	for _, name := range []string{"HOLDFAST_LISTEN_PASSWORD", "HOLDFAST_LISTEN_PASSWORD_FILE"} {
		if _, set := lookup(name); set {
			ld.warnings = append(ld.warnings, name+" is empty, so the listener has no password of its own; set one, or remove the variable")
		}
	}
}

type environment struct{ *loader }

// lookup returns the value of the variable name, which sets key. It reports an error if the file
// also sets key.
func (e environment) lookup(name, key string) (string, bool) {
	value := e.getenv(name)
	if value == "" {
		return "", false
	}
	if e.origin[key] != "" {
		e.errorf(key, "is set both in the file and by %s; remove one", name)
		return "", false
	}
	e.origin[key] = name
	return value, true
}

func setFromEnv[T ~string](e environment, name, key string, field *T) {
	if value, ok := e.lookup(name, key); ok {
		*field = T(value)
	}
}

// applyListener configures a single listener from the environment. The variables cannot be combined
// with listeners in the file, because it would be unclear which listener they refer to.
func (e environment) applyListener() {
	var set []string
	for _, name := range []string{
		"HOLDFAST_LISTEN", "HOLDFAST_MASTER", "HOLDFAST_TRUST", "HOLDFAST_ANNOUNCE",
		"HOLDFAST_LISTEN_PASSWORD", "HOLDFAST_LISTEN_PASSWORD_FILE",
	} {
		if e.getenv(name) != "" {
			set = append(set, name)
		}
	}
	if len(set) == 0 {
		return
	}
	names := strings.Join(set, ", ")
	if e.origin["listeners"] != "" {
		e.errorf("listeners", "is set both in the file and by %s; remove one", names)
		return
	}
	e.origin["listeners"] = names
	l := DefaultListener()
	l.Address = "0.0.0.0:6379" // a container's loopback address is unreachable from outside
	setFromEnv(e, "HOLDFAST_LISTEN", "listeners[0].address", &l.Address)
	setFromEnv(e, "HOLDFAST_MASTER", "listeners[0].master", &l.Master)
	setFromEnv(e, "HOLDFAST_ANNOUNCE", "listeners[0].announce", &l.Announce)
	setFromEnv(e, "HOLDFAST_LISTEN_PASSWORD", "listeners[0].password", &l.Password)
	setFromEnv(e, "HOLDFAST_LISTEN_PASSWORD_FILE", "listeners[0].password_file", &l.PasswordFile)
	if value, ok := e.lookup("HOLDFAST_TRUST", "listeners[0].trust"); ok {
		var err error
		if l.Trust, err = strconv.ParseBool(value); err != nil {
			e.errorf("listeners[0].trust", "must be true or false")
		}
	}
	e.Listeners = []Listener{l}
}
