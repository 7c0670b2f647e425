package command

import (
	"bytes"
	"slices"

	"holdfast/resp"
)

func (v *State) setName(name []byte) {
	v.storeSetting(settingName, nil)
	if len(name) > 0 {
		v.storeSetting(settingName, Encode("CLIENT", "SETNAME", string(name)))
	}
}

// storeSetting keeps a setting. If it is unusually large, only the server has it, on this connection.
func (v *State) storeSetting(i int, cmd []byte) {
	if len(cmd) > maxSettingSize {
		v.unknown, cmd = true, nil
	}
	v.settings[i], v.setBy[i] = cmd, v.login
}

func (v *State) acceptClient(args [][]byte, cmd []byte) {
	if len(args) < 3 {
		return
	}
	keep := func(i int) { v.storeSetting(i, bytes.Clone(cmd)) }
	onOff := func(i int) {
		v.storeSetting(i, nil)
		if IsOption(args[2], "on") {
			keep(i)
		}
	}
	switch {
	case Is(args[1], "setname"):
		v.setName(args[2])
	case Is(args[1], "setinfo") && IsOption(args[2], "lib-name"):
		keep(settingLibName)
	case Is(args[1], "setinfo") && IsOption(args[2], "lib-ver"):
		keep(settingLibVer)
	case Is(args[1], "capa"):
		v.storeSetting(settingCapa, mergeCapa(v.settings[settingCapa], args))
	case Is(args[1], "no-evict"):
		onOff(settingNoEvict)
	case Is(args[1], "no-touch"):
		onOff(settingNoTouch)
	case Is(args[1], "tracking"):
		switch v.caching = nil; {
		case !IsOption(args[2], "on"):
			v.settings[settingTracking], v.deferredOptIn = nil, nil
		case !v.Tracks() && OptsIn(args) && !v.watching: // else the node was told, by the client itself on its own connection
			v.deferredOptIn = bytes.Clone(cmd)
		default:
			v.applyTracking(args)
		}
	case Is(args[1], "caching"):
		if v.deferredOptIn != nil {
			v.applyTracking(resp.Args(nil, v.deferredOptIn))
		}
		v.caching = bytes.Clone(cmd)
	}
}

// maxCapaWords bounds the capabilities that are kept, and with them the work for each CLIENT CAPA.
// Servers know one or two, and ignore all other words.
const maxCapaWords = 16

// mergeCapa returns a CLIENT command with the arguments of two commands, each once: the server
// adds them up.
func mergeCapa(before []byte, args [][]byte) []byte {
	var words []string
	for _, a := range append(resp.Args(nil, before), args...) {
		if len(words) < maxCapaWords && !slices.Contains(words, string(a)) {
			words = append(words, string(a))
		}
	}
	return Encode(words...)
}

// Unredirected returns a CLIENT command with which the client does not ask to be sent to the master. A
// Valkey replica would answer its reads with -REDIRECT. Words that Valkey does not know are ignored.
func Unredirected(cmd []byte) []byte {
	args := resp.Args(nil, cmd)
	if len(args) < 3 || !Is(args[1], "capa") {
		return cmd
	}
	words := make([]string, len(args))
	for i, a := range args {
		if words[i] = string(a); Is(a, "redirect") {
			words[i] = "none"
		}
	}
	return Encode(words...)
}

// OptsIn reports whether a command is CLIENT TRACKING on OPTIN. This has no effect until the
// client sends CLIENT CACHING yes, so the client may still share a connection; only then must
// the node be told, see TellOptIn.
func OptsIn(args [][]byte) bool {
	return len(args) == 4 && Is(args[1], "tracking") && IsOption(args[2], "on") && IsOption(args[3], "optin")
}

// trackingSubcommands lists the subcommands of CLIENT that depend on the tracking mode.
var trackingSubcommands = map[string]bool{"caching": true, "getredir": true, "info": true, "tracking": true, "trackinginfo": true}

// NeedsOptIn reports whether the node must first be told that the client has opted in to
// tracking, for cmd to have the right effect.
func (v *State) NeedsOptIn(cmd []byte) bool {
	if v == nil || v.deferredOptIn == nil {
		return false
	}
	args := resp.Args(nil, cmd)
	return len(args) > 1 && (Is(args[0], "watch") || trackingSubcommands[Lower(args[1])])
}

// TellOptIn returns the command that tells the node, and treats it as accepted.
func (v *State) TellOptIn() []byte {
	cmd := v.deferredOptIn
	v.applyTracking(resp.Args(nil, cmd))
	v.cacheEmpty = v.multi != nil
	return cmd
}

// IsOptIn reports whether cmd is the CLIENT TRACKING that the node was not told yet.
func (v *State) IsOptIn(cmd []byte) bool { return len(cmd) > 0 && bytes.Equal(cmd, v.deferredOptIn) }

// Tracks reports whether the node remembers the keys that the client has read.
func (v *State) Tracks() bool { return v != nil && v.settings[settingTracking] != nil }

// Forgets reports whether the client must be told on a new connection that everything it has
// cached is invalid, because the node there does not know which keys it has read.
func (v *State) Forgets() bool {
	if v == nil {
		return false
	}
	invalidate := v.Tracks() && v.RESP3() && !v.cacheEmpty
	v.cacheEmpty = false
	return invalidate
}

// applyTracking applies an accepted CLIENT TRACKING on. The options of the last one apply, and the
// prefixes of all.
func (v *State) applyTracking(args [][]byte) {
	before := v.settings[settingTracking]
	options, prefixes, redirects := parseTracking(args)
	v.unknown = v.unknown || redirects // the id means another client on another node
	if before != nil && len(prefixes) > 0 {
		_, oldPrefixes, _ := parseTracking(resp.Args(nil, before))
		if prefixes = append(oldPrefixes, prefixes...); len(oldPrefixes) == 0 {
			prefixes = nil // all keys, as before
		}
	}
	if v.unknown {
		prefixes = nil // they are never replayed, and would cost more with each one
	}
	for _, p := range prefixes {
		options = append(options, "PREFIX", p)
	}
	v.storeSetting(settingTracking, Encode(options...))
	v.deferredOptIn = nil
}

// parseTracking splits a CLIENT TRACKING: everything but its prefixes, its prefixes, and whether
// it redirects invalidations to another connection.
func parseTracking(args [][]byte) (options, prefixes []string, redirects bool) {
	for i := 0; i < len(args); i++ {
		switch {
		case i > 2 && i+1 < len(args) && IsOption(args[i], "prefix"):
			i++
			prefixes = append(prefixes, string(args[i]))
			continue
		case i > 2 && IsOption(args[i], "redirect"):
			redirects = true
		}
		options = append(options, string(args[i]))
	}
	return options, prefixes, redirects
}
