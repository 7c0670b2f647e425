package config

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"holdfast/internal/configkey"
)

// warn records a setting that is valid but probably unintended.
func (ld *loader) warn(key, text string) {
	suffix := ld.placeSuffix(key, text)
	if line := ld.keyLines[key]; line != 0 && ld.origin[key] == "" { // a key without a value
		suffix = " (" + lineLabel(line) + ")"
	}
	ld.warnings = append(ld.warnings, key+": "+text+suffix)
}

// errorf records an error for key, along with where the key was set. Only the first error is kept,
// because further errors for the key or its children are usually consequences of it.
func (ld *loader) errorf(key, format string, args ...any) {
	for k := range keyAndParents(key) {
		if ld.hasError[k] {
			return
		}
	}
	ld.hasError[key] = true
	text := fmt.Sprintf(format, args...)
	if redactor := ld.redactors[key]; redactor != nil {
		text = redactor.Replace(text)
	}
	ld.errs = append(ld.errs, errors.New(key+": "+text+ld.placeSuffix(key, text)))
}

// placeSuffix returns the end of the message text about key: where the key was set or, if it is unset
// and there is no file, how to set it.
func (ld *loader) placeSuffix(key, text string) string {
	if ld.hasFile || ld.origin[key] != "" {
		return ld.originSuffix(key)
	}
	name := configkey.Variable(key)
	if name == "" || !slices.ContainsFunc(knownKeys, func(k knownKey) bool { return k.path == key }) {
		return ld.originSuffix(key)
	}
	if strings.Contains(text, name) {
		return ""
	}
	flag := "--set"
	for _, f := range (Flags{}).ofKeys() {
		if f.key == key {
			flag = f.name
		}
	}
	return " (set it with " + name + " or " + flag + ")"
}

// advise returns how advice names the key prefix+name: by name, or by its variable if there is no file.
func (ld *loader) advise(prefix, name string) string {
	if variable := configkey.Variable(prefix + name); !ld.hasFile && variable != "" {
		return variable
	}
	return name
}

// ifFile returns text if there is a file.
func (ld *loader) ifFile(text string) string {
	if !ld.hasFile {
		return ""
	}
	return text
}

// setOrigin records what set key. A listener's section takes the origin of its first key, because
// some errors are about the whole section.
func (ld *loader) setOrigin(key, origin string) {
	ld.origin[key] = origin
	if section := key[:max(strings.LastIndexByte(key, '.'), 0)]; strings.Contains(section, "].") && ld.origin[section] == "" {
		ld.origin[section] = origin
	}
}

// originOf returns the line, variable or flag that set key or its nearest parent that was set.
func (ld *loader) originOf(key string) string {
	for k := range keyAndParents(key) {
		if origin := ld.origin[k]; origin != "" {
			return origin
		}
	}
	return ""
}

// originSuffix returns the origin of key in parentheses, or "" if it has none.
func (ld *loader) originSuffix(key string) string {
	if origin := ld.originOf(key); origin != "" {
		return " (" + origin + ")"
	}
	return ""
}

// keyAndParents yields key and then each of its parents.
func keyAndParents(key string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for yield(key) {
			const maxParentLen = 256 // later separators are part of a name from the file
			i := strings.LastIndexAny(key[:min(len(key), maxParentLen)], ".[")
			if i < 0 {
				return
			}
			key = key[:i]
		}
	}
}
