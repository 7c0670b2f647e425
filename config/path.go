package config

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"holdfast/internal/configkey"
)

// This file finds fields by the paths of their keys. The yaml tags are the only list of keys.

// indexedName matches a part of a path such as listeners[1], or listeners[] for the only entry.
var indexedName = regexp.MustCompile(`^([\w-]+)\[(\d{0,6})\]$`)

// findKey returns the path and the field of a key under the section v, whose own path is key. written
// is a name, or several joined by dots. If there is no such key, the path ends with the part at
// fault, and the problem is not empty.
func findKey(key string, v reflect.Value, written string) (path string, field reflect.Value, problem string) {
	part, rest, hasRest := strings.Cut(written, ".")
	name, index := part, -1
	if m := indexedName.FindStringSubmatch(part); m != nil {
		name = m[1]
		index, _ = strconv.Atoi(m[2])
	}
	names, fields := yamlFields(v)
	name = standardName(names, name)
	field, known := fields[name]
	if !known {
		return fieldPath(key, part), field, "unknown key; " + whereKeyBelongs(key, written, names)
	}
	path = fieldPath(key, name)
	hasEntries := field.Kind() == reflect.Slice && isSection(field.Type().Elem())
	switch {
	case index >= 0 && !hasEntries, hasRest && !hasEntries && !isSection(field.Type()):
		return path, field, "can be set only as a whole; remove the rest of the key"
	case index < 0 && hasEntries && hasRest:
		return path, field, fmt.Sprintf(msgNameAnEntry, path)
	case index >= 0 && strings.HasSuffix(part, "[]") && field.Len() > 1:
		return path + "[]", field, fmt.Sprintf("does not say which of the %d entries to change; write its index, as in %s[0]", field.Len(), path)
	case index >= 0 && index >= field.Len():
		return elementPath(path, index), field, fmt.Sprintf("does not exist; the first entry is [0], and %s has %d", path, field.Len())
	case index >= 0 && !hasRest:
		return elementPath(path, index), field, "needs one of its keys after a dot"
	case index >= 0:
		return findKey(elementPath(path, index), field.Index(index), rest)
	case hasRest:
		return findKey(path, field, rest)
	}
	return path, field, ""
}

const msgNameAnEntry = "is a list; name a key of one of its entries, as in %s[0].KEY"

// standardName returns the one of names that is another spelling of name, or else name.
func standardName(names []string, name string) string {
	folded := configkey.Fold(name)
	if i := slices.IndexFunc(names, func(known string) bool { return configkey.Fold(known) == folded }); i >= 0 {
		return names[i]
	}
	return name
}

// whereKeyBelongs advises on a key that is unknown in the section key, whose keys are names.
func whereKeyBelongs(key, written string, names []string) string {
	var places []string
	folded := "." + configkey.Fold(written)
	for _, known := range knownKeys {
		// Inside a section, only a whole path is a sure sign of a key in the wrong place.
		if path := "." + known.folded; path == folded || key == "" && strings.HasSuffix(path, folded) {
			places = append(places, known.path)
		}
	}
	switch {
	case len(places) == 0:
		return "valid keys here: " + strings.Join(names, ", ")
	case key != "":
		return places[0] + " belongs at the top level, without indentation"
	}
	if i := slices.IndexFunc(places, func(path string) bool { return configkey.Fold(path) == "listeners[0]"+folded }); i >= 0 && len(places) == 1 {
		return "it belongs to a listener, so move it into an entry of listeners, or write " + places[i]
	}
	return "write its whole path: " + strings.Join(places, " or ")
}

// A knownKey is a key that is not a section.
type knownKey struct {
	path, folded string
	initial      reflect.Value // the default
}

// knownKeys lists all keys in the order of their fields. The first entry of a list stands for all.
var knownKeys = func() []knownKey {
	c := Default()
	c.Listeners, c.VIP = []Listener{DefaultListener()}, []VIP{DefaultVIP()}
	return keysUnder("", reflect.ValueOf(&c).Elem())
}()

func keysUnder(key string, v reflect.Value) (keys []knownKey) {
	switch {
	case v.Kind() == reflect.Slice && isSection(v.Type().Elem()):
		return keysUnder(elementPath(key, 0), v.Index(0))
	case !isSection(v.Type()):
		return []knownKey{{key, configkey.Fold(key), v}}
	}
	names, fields := yamlFields(v)
	for _, name := range names {
		keys = append(keys, keysUnder(fieldPath(key, name), fields[name])...)
	}
	return keys
}

var anyIndex = regexp.MustCompile(`\[\d+\]`)

// defaultOf returns the default of a key that exists and is not a section.
func defaultOf(key string) reflect.Value {
	key = anyIndex.ReplaceAllString(key, "[0]")
	return knownKeys[slices.IndexFunc(knownKeys, func(k knownKey) bool { return k.path == key })].initial
}

// field returns the field of a key that exists.
func (c *Config) field(key string) reflect.Value {
	_, field, _ := findKey("", reflect.ValueOf(c).Elem(), key)
	return field
}
