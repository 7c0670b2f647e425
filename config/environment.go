package config

import (
	"regexp"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"holdfast/internal/configkey"
)

// A variable is an environment variable and the key that it sets.
type variable struct{ name, key string }

// allVariables lists the variables of all keys.
func allVariables() (variables []variable) {
	for _, key := range knownKeys {
		for _, name := range configkey.Variables(key.path) {
			variables = append(variables, variable{name, key.path})
		}
	}
	return variables
}

// applyEnvironment fills the keys that the file leaves unset from environment variables. Different
// values in both places are an error, so there is no precedence to remember. An empty variable counts
// as unset, because that is how Compose files and Helm charts omit one.
func (ld *loader) applyEnvironment() {
	var ofListener []variable
	var names []string
	for _, v := range allVariables() {
		switch {
		case ld.getenv(v.name) == "", ld.referenced[v.name] && !alwaysApplies.MatchString(v.name):
		case strings.HasPrefix(v.key, configkey.Listener):
			ofListener, names = append(ofListener, v), append(names, v.name)
		default:
			ld.applyVariable(v)
		}
	}
	if len(ofListener) == 0 {
		return
	}
	if ld.origin["listeners"] != "" {
		ld.compareListeners(ofListener)
		return
	}
	ld.addDefaultListener(strings.Join(names, ", "))
	for _, v := range ofListener {
		ld.applyVariable(v)
	}
}

// alwaysApplies matches the variables of release 6eed6d8. A file of that time may use any other
// name as ${NAME} for its own purpose, so such a variable does not also set its key.
var alwaysApplies = regexp.MustCompile(`^HOLDFAST_(SENTINELS|RELEASE|HEALTH|LOG_LEVEL|MASTER|TRUST|ANNOUNCE|` +
	`(SENTINEL|REDIS)_(USERNAME|PASSWORD(_FILE)?|TLS\w*)|LISTEN(_PASSWORD(_FILE)?|_TLS_\w+)?)$`)

func (ld *loader) applyVariable(v variable) {
	switch origin := ld.origin[v.key]; {
	case origin == "":
		ld.setFromText(v.key, v.name, ld.getenv(v.name))
	case ld.agrees(v.key, ld.getenv(v.name)):
	case strings.HasPrefix(origin, "HOLDFAST_"):
		ld.errorf(v.key, "is also set by %s; remove one", v.name)
	default:
		ld.errorf(v.key, msgSetTwice, v.name)
	}
}

const msgSetTwice = "is set both in the file and by %s, to different values; remove one"

// setFromText sets a key from a variable or flag, which accept the same forms as the file.
func (ld *loader) setFromText(key, origin, text string) {
	field := ld.field(key)
	field.Set(defaultOf(key)) // the default decides which numbers need a unit
	ld.noExpand = true
	ld.decode(key, origin, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}, field)
	ld.noExpand = false
}

// addDefaultListener adds the listener of a configuration that has none in its file.
func (ld *loader) addDefaultListener(origin string) {
	l := DefaultListener()
	l.Address = "0.0.0.0:6379" // a container's loopback address is unreachable from outside
	ld.Listeners, ld.origin["listeners"], ld.hasDefaultListener = []Listener{l}, origin, true
}

// warnEmptyVariables warns if a protection is off because its variable is empty. Compose sets a
// variable to the empty string when it cannot substitute it.
func (ld *loader) warnEmptyVariables(lookup func(name string) (string, bool)) {
	if !ld.hasDefaultListener {
		return
	}
	warn := func(isOff bool, effect string, names ...string) {
		for _, name := range names {
			name = configkey.Variable(configkey.Listener + name)
			if value, set := lookup(name); set && value == "" && isOff {
				ld.warnings = append(ld.warnings, name+" is empty, so "+effect+", or remove the variable")
			}
		}
	}
	l := ld.Listeners[0]
	warn(l.Password == "", "the listener has no password of its own; set one", "password", "password_file")
	warn(!l.TLS.On(), "the listener does not use TLS; set it", "tls.cert_file", "tls.key_file")
	warn(l.TLS.ClientCAFile == "", "clients need no certificate; set it", "tls.client_ca_file")
	warn(len(l.Networks) == 0, "the listener admits every client; list the networks", "networks")
}

// notASetting matches NAME=value for the variables that holdfast sets itself, those of its tests, and
// those that Kubernetes sets for a Service whose name begins with holdfast.
var notASetting = regexp.MustCompile(`^HOLDFAST_(SUCCESSOR=|VIP_|TEST_|(\w+_)?(SERVICE_(HOST|PORT)|PORT_\d|PORT=\w+://))`)

// warnUnknownVariables warns about variables that look like settings, but were not looked up. They
// are not errors, because other programs share the environment.
func (ld *loader) warnUnknownVariables(environ []string, used map[string]bool) {
	for _, entry := range slices.Sorted(slices.Values(environ)) {
		if name, value, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "HOLDFAST_") && value != "" && !used[name] && !notASetting.MatchString(entry) {
			ld.warnings = append(ld.warnings, name+" is ignored, because holdfast has no such variable; "+adviseVariable(name))
		}
	}
}

// adviseVariable says what to use instead of an unknown variable.
func adviseVariable(unknown string) string {
	rest := strings.TrimPrefix(unknown, "HOLDFAST")
	var similar []string
	for _, v := range allVariables() {
		regular := configkey.RegularVariable(v.key)
		if unknown == regular {
			return "use " + v.name
		}
		if v.name == configkey.Variable(v.key) && strings.HasSuffix(regular, rest) {
			similar = append(similar, v.name)
		}
	}
	if len(similar) > 0 {
		return "use " + strings.Join(similar, " or ")
	}
	return "config.example.yaml says how variables are named"
}
