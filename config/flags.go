package config

import (
	"reflect"
	"regexp"
	"slices"
	"strings"

	"holdfast/internal/configkey"
)

// Flags are the settings that can be given on the command line. They override the file and the
// environment. An empty field is unset.
type Flags struct {
	Sentinels      string // sentinel.addresses
	Master         string // the master of the only listener
	Listen         string // the address of the only listener
	Health         string // health.address
	SentinelListen string // address of an additional listener with role: sentinel

	Set configkey.Settings // the arguments of --set
}

// A keyFlag is a flag for a single key.
type keyFlag struct{ name, key, value string }

func (flags Flags) ofKeys() []keyFlag {
	return []keyFlag{
		{"--sentinel", "sentinel.addresses", flags.Sentinels},
		{"--health", "health.address", flags.Health},
		{"--listen", configkey.Listener + "address", flags.Listen},
		{"--master", configkey.Listener + "master", flags.Master},
	}
}

// applyFlags applies all flags except SentinelListen, which needs the master's name first. It returns
// the settings for the listener that SentinelListen would add.
func (ld *loader) applyFlags(flags Flags) (ofEndpoint configkey.Settings) {
	for _, f := range flags.ofKeys() {
		switch isOfListener := strings.HasPrefix(f.key, configkey.Listener); {
		case f.value == "":
		case isOfListener && len(ld.Listeners) > 1:
			ld.errorf(f.name, "does not say which of the file's %d listeners to change; use --set %s=VALUE with the listener's index", len(ld.Listeners), f.key)
			return ""
		case isOfListener && len(ld.Listeners) == 0:
			ld.addDefaultListener(f.name)
			fallthrough
		default:
			ld.setFromText(f.key, f.name, f.value)
		}
	}
	for key, value := range flags.Set.All() {
		if strings.HasPrefix(configkey.Fold(key), elementPath("listeners", max(len(ld.Listeners), 1))) {
			ofEndpoint = ofEndpoint.With(key, value)
		} else {
			ld.applySetting(key, value)
		}
	}
	return ofEndpoint
}

// nextSetting matches the start of a second setting in a value, as Helm's --set allows.
var nextSetting = regexp.MustCompile(`[,\s]([\w.\[\]-]+)=`)

// applySetting applies one argument of --set.
func (ld *loader) applySetting(written, value string) {
	const flag = "--set"
	fail := func(key, format string, args ...any) {
		ld.origin[key] = flag
		ld.errorf(key, format, args...)
	}
	if isListenerKey(written) {
		if len(ld.Listeners) > 1 {
			key, _, _ := findKey("", reflect.ValueOf(&Listener{}).Elem(), written)
			fail(key, "does not say which of the file's %d listeners to change; write %s%s with the listener's index", len(ld.Listeners), configkey.Listener, key)
			return
		}
		written = configkey.Listener + written
	}
	if len(ld.Listeners) == 0 && strings.HasPrefix(configkey.Fold(written), "listeners[") {
		ld.addDefaultListener(flag)
	}
	key, field, problem := findKey("", reflect.ValueOf(&ld.Config).Elem(), written)
	if problem == "" && field.Type() == reflect.TypeFor[ClientTLS]() { // like tls: true
		key, field, problem = findKey(key, field, "enabled")
	}
	switch {
	case problem != "":
		fail(key, "%s", problem)
	case isSection(field.Type()):
		names, _ := yamlFields(field)
		fail(key, "is a section; add a dot and one of its keys: %s", strings.Join(names, ", "))
	case field.Kind() == reflect.Map:
		fail(key, "can be set only in a file")
	case field.Kind() == reflect.Slice && isSection(field.Type().Elem()):
		fail(key, msgNameAnEntry, key)
	case hasSecondSetting(value): // not decoded, because an error would quote the other value
		fail(key, "is followed by another setting; give each its own --set")
	case strings.HasPrefix(ld.origin[key], "--") && !ld.hasError[key]:
		fail(key, "is also set by %s; remove one", ld.origin[key])
	default:
		ld.setFromText(key, flag, value)
		ld.dropOtherPassword(key)
	}
}

// isListenerKey reports whether written begins with a key of a listener that is not also a top-level key.
func isListenerKey(written string) bool {
	name, _, _ := strings.Cut(written, ".")
	has := func(section any) bool {
		_, _, problem := findKey("", reflect.ValueOf(section).Elem(), name)
		return problem == ""
	}
	return has(&Listener{}) && !has(&Config{})
}

func hasSecondSetting(value string) bool {
	return slices.ContainsFunc(nextSetting.FindAllStringSubmatch(value, -1), func(m []string) bool {
		return strings.Contains(m[1], ".") || isListenerKey(m[1])
	})
}

// dropOtherPassword lets a flag's password override a password_file from elsewhere, and the reverse.
func (ld *loader) dropOtherPassword(key string) {
	other, isFile := strings.CutSuffix(key, "_file")
	if !strings.HasSuffix(other, ".password") {
		return
	}
	if !isFile {
		other += "_file"
	}
	if !strings.HasPrefix(ld.origin[other], "--") {
		ld.field(other).SetZero()
		delete(ld.origin, other)
	}
}
