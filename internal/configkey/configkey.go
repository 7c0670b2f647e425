// Package configkey has the rules for naming a configuration key outside the file: as an environment
// variable, and in --set. Keys are paths such as failover.on_crash or listeners[0].acknowledge.
package configkey

import (
	"cmp"
	"strings"
)

// Listener is the prefix of the keys of the listener that flags and variables define.
const Listener = "listeners[0]."

// shortNames replace the regular variables of their keys.
var shortNames = map[string]string{
	"sentinel.addresses":  "HOLDFAST_SENTINELS",
	"failover.release":    "HOLDFAST_RELEASE",
	"health.address":      "HOLDFAST_HEALTH",
	Listener + "address":  "HOLDFAST_LISTEN",
	Listener + "master":   "HOLDFAST_MASTER",
	Listener + "trust":    "HOLDFAST_TRUST",
	Listener + "announce": "HOLDFAST_ANNOUNCE",
}

// Variable returns the environment variable of a key. It returns "" for sentinel.address_map, and for
// the keys of vip and of listeners other than the first, which have none.
func Variable(key string) string { return cmp.Or(shortNames[key], RegularVariable(key)) }

// RegularVariable is like Variable, but also follows the rule for keys that have a short name instead.
func RegularVariable(key string) string {
	if name, ok := strings.CutPrefix(key, Listener); ok {
		key = "listen." + name
	}
	if strings.Contains(key, "[") || key == "sentinel.address_map" {
		return ""
	}
	return "HOLDFAST_" + strings.ToUpper(strings.ReplaceAll(key, ".", "_"))
}

// Variables returns all variables that set a key: that of Variable, after the one for "tls: true".
func Variables(key string) []string {
	if section, ok := strings.CutSuffix(key, ".enabled"); ok {
		return []string{Variable(section), Variable(key)}
	}
	if name := Variable(key); name != "" {
		return []string{name}
	}
	return nil
}

// Fold removes the differences between max_wait, max-wait and maxWait.
func Fold(name string) string { return strings.ToLower(wordSeparators.Replace(name)) }

var wordSeparators = strings.NewReplacer("_", "", "-", "")
