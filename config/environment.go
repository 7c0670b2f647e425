package config

import (
	"reflect"
	"regexp"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"
)

// A variable is an environment variable and the key that it sets.
type variable struct {
	name, key string
	field     any // pointer to the key's field
}

// globalVariables lists the variables for keys outside listeners.
func (c *Config) globalVariables() []variable {
	return slices.Concat([]variable{
		{"HOLDFAST_SENTINELS", "sentinel.addresses", &c.Sentinel.Addresses},
		{"HOLDFAST_SENTINEL_USERNAME", "sentinel.username", &c.Sentinel.Username},
		{"HOLDFAST_SENTINEL_PASSWORD", "sentinel.password", &c.Sentinel.Password},
		{"HOLDFAST_SENTINEL_PASSWORD_FILE", "sentinel.password_file", &c.Sentinel.PasswordFile},
		{"HOLDFAST_SENTINEL_TLS", "sentinel.tls.enabled", &c.Sentinel.TLS.Enabled},
		{"HOLDFAST_REDIS_USERNAME", "redis.username", &c.Redis.Username},
		{"HOLDFAST_REDIS_PASSWORD", "redis.password", &c.Redis.Password},
		{"HOLDFAST_REDIS_PASSWORD_FILE", "redis.password_file", &c.Redis.PasswordFile},
		{"HOLDFAST_REDIS_TLS", "redis.tls.enabled", &c.Redis.TLS.Enabled},
		{"HOLDFAST_RELEASE", "failover.release", &c.Failover.Release},
		{"HOLDFAST_HEALTH", "health.address", &c.Health.Address},
		{"HOLDFAST_LOG_LEVEL", "log.level", &c.Log.Level},
	},
		sectionVariables("HOLDFAST_SENTINEL_TLS", "sentinel.tls", &c.Sentinel.TLS),
		sectionVariables("HOLDFAST_REDIS_TLS", "redis.tls", &c.Redis.TLS))
}

// listenerVariables lists the variables for l, the only listener.
func listenerVariables(l *Listener) []variable {
	return append([]variable{
		{"HOLDFAST_LISTEN", "listeners[0].address", &l.Address},
		{"HOLDFAST_MASTER", "listeners[0].master", &l.Master},
		{"HOLDFAST_TRUST", "listeners[0].trust", &l.Trust},
		{"HOLDFAST_ANNOUNCE", "listeners[0].announce", &l.Announce},
		{"HOLDFAST_LISTEN_PASSWORD", "listeners[0].password", &l.Password},
		{"HOLDFAST_LISTEN_PASSWORD_FILE", "listeners[0].password_file", &l.PasswordFile},
	}, sectionVariables("HOLDFAST_LISTEN_TLS", "listeners[0].tls", &l.TLS)...)
}

// sectionVariables returns a variable for each key of a section.
func sectionVariables(prefix, key string, section any) (variables []variable) {
	names, fields := yamlFields(reflect.ValueOf(section).Elem())
	for _, name := range names {
		variables = append(variables, variable{prefix + "_" + strings.ToUpper(name), key + "." + name, fields[name].Addr().Interface()})
	}
	return variables
}

// applyEnvironment fills the keys that the file leaves unset from environment variables. Setting a
// key in both places is an error, so there is no precedence to remember. An empty variable counts
// as unset, because that is how Compose files and Helm charts omit one.
func (ld *loader) applyEnvironment() {
	ld.applyVariables(ld.globalVariables())

	// The variables of a listener cannot be combined with listeners in the file, because it would be
	// unclear which listener they refer to.
	var set []string
	for _, v := range listenerVariables(&Listener{}) {
		if ld.getenv(v.name) != "" {
			set = append(set, v.name)
		}
	}
	switch names := strings.Join(set, ", "); {
	case names == "":
	case ld.origin["listeners"] != "":
		ld.errorf("listeners", "is set both in the file and by %s; remove one", names)
	default:
		ld.addDefaultListener(names)
		ld.applyVariables(listenerVariables(&ld.Listeners[0]))
	}
}

func (ld *loader) applyVariables(variables []variable) {
	for _, v := range variables {
		switch value, origin := ld.getenv(v.name), ld.origin[v.key]; {
		case value == "":
		case strings.HasPrefix(origin, "HOLDFAST_"):
			ld.errorf(v.key, "is also set by %s; remove one", v.name)
		case origin != "":
			ld.errorf(v.key, "is set both in the file and by %s; remove one", v.name)
		default:
			ld.setFromText(v.key, v.name, value, v.field)
		}
	}
}

// setFromText sets a key from a variable or flag, which accept the same forms as the file.
func (ld *loader) setFromText(key, origin, text string, field any) {
	ld.noExpand = true
	ld.decode(key, origin, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}, reflect.ValueOf(field).Elem())
	ld.noExpand = false
}

// addDefaultListener adds the listener of a configuration that has none in its file.
func (ld *loader) addDefaultListener(origin string) {
	l := DefaultListener()
	l.Address = "0.0.0.0:6379" // a container's loopback address is unreachable from outside
	ld.Listeners, ld.origin["listeners"], ld.hasDefaultListener = []Listener{l}, origin, true
}

// warnEmptyVariables warns if the default listener has no password because its password variable is
// empty. Compose sets a variable to the empty string when it cannot substitute it.
func (ld *loader) warnEmptyVariables(lookup func(name string) (string, bool)) {
	if !ld.hasDefaultListener || ld.Listeners[0].Password != "" {
		return
	}
	for _, name := range []string{"HOLDFAST_LISTEN_PASSWORD", "HOLDFAST_LISTEN_PASSWORD_FILE"} {
		if _, set := lookup(name); set {
			ld.warnings = append(ld.warnings, name+" is empty, so the listener has no password of its own; set one, or remove the variable")
		}
	}
}

// notASetting matches NAME=value for the variables that holdfast sets itself, those of its tests, and
// those that Kubernetes sets for a Service whose name begins with holdfast.
var notASetting = regexp.MustCompile(`^HOLDFAST_(SUCCESSOR=|VIP_|TEST_|(\w+_)?(SERVICE_(HOST|PORT)|PORT_\d|PORT=\w+://))`)

// warnUnknownVariables warns about variables that look like settings, but were not looked up. They
// are not errors, because other programs share the environment.
func (ld *loader) warnUnknownVariables(environ []string, used map[string]bool) {
	for _, entry := range slices.Sorted(slices.Values(environ)) {
		if name, value, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "HOLDFAST_") && value != "" && !used[name] && !notASetting.MatchString(entry) {
			ld.warnings = append(ld.warnings, name+" is ignored, because holdfast has no such variable; use one that config.example.yaml lists, or a key in the file")
		}
	}
}
