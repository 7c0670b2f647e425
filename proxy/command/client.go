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

// storeSetting records the command for a setting. An oversized command is not stored, which makes
// the state unknown.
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
		case !v.Tracks() && OptsIn(args) && !v.watching: // otherwise the client has already sent it to the node on its own connection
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

// maxCapaWords limits the stored capabilities, and thus the cost of each CLIENT CAPA. Servers
// support one or two capabilities and ignore all others.
const maxCapaWords = 16

// mergeCapa returns a CLIENT CAPA with the distinct arguments of both commands, because
// capabilities accumulate on the server.
func mergeCapa(before []byte, args [][]byte) []byte {
	var words []string
	for _, a := range append(resp.Args(nil, before), args...) {
		if len(words) < maxCapaWords && !slices.Contains(words, string(a)) {
			words = append(words, string(a))
		}
	}
	return Encode(words...)
}

// WithoutRedirect replaces the redirect capability in a CLIENT CAPA with a word that Valkey
// ignores. With that capability, a Valkey replica would answer reads with -REDIRECT. Other commands
// are returned unchanged.
func WithoutRedirect(cmd []byte) []byte {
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

// OptsIn reports whether a command is CLIENT TRACKING on OPTIN. That has no effect until the client
// sends CLIENT CACHING yes, so the command is deferred and the client can keep sharing a
// connection. See TakeOptIn.
func OptsIn(args [][]byte) bool {
	return len(args) == 4 && Is(args[1], "tracking") && IsOption(args[2], "on") && IsOption(args[3], "optin")
}

// trackingSubcommands lists the CLIENT subcommands that depend on the tracking mode.
var trackingSubcommands = map[string]bool{"caching": true, "getredir": true, "info": true, "tracking": true, "trackinginfo": true}

// NeedsOptIn reports whether the deferred CLIENT TRACKING on OPTIN must be sent to the node before
// cmd.
func (v *State) NeedsOptIn(cmd []byte) bool {
	if v == nil || v.deferredOptIn == nil {
		return false
	}
	args := resp.Args(nil, cmd)
	return len(args) > 1 && (Is(args[0], "watch") || trackingSubcommands[Lower(args[1])])
}

// TakeOptIn returns the deferred CLIENT TRACKING on OPTIN for the caller to send, and records it as
// accepted.
func (v *State) TakeOptIn() []byte {
	cmd := v.deferredOptIn
	v.applyTracking(resp.Args(nil, cmd))
	v.cacheEmpty = v.multi != nil
	return cmd
}

// IsOptIn reports whether cmd is the deferred CLIENT TRACKING command.
func (v *State) IsOptIn(cmd []byte) bool { return len(cmd) > 0 && bytes.Equal(cmd, v.deferredOptIn) }

// Tracks reports whether client tracking is enabled on the node.
func (v *State) Tracks() bool { return v != nil && v.settings[settingTracking] != nil }

// TakeInvalidation reports whether the client's whole cache must be invalidated on a new
// connection, because the node does not know which keys the client has read. It clears the
// exemption for a client that has only just opted in.
func (v *State) TakeInvalidation() bool {
	if v == nil {
		return false
	}
	invalidate := v.Tracks() && v.RESP3() && !v.cacheEmpty
	v.cacheEmpty = false
	return invalidate
}

// applyTracking applies an accepted CLIENT TRACKING on. Its options replace the earlier ones, but
// prefixes accumulate.
func (v *State) applyTracking(args [][]byte) {
	before := v.settings[settingTracking]
	options, prefixes, redirects := parseTracking(args)
	v.unknown = v.unknown || redirects // the client ID is meaningless on another node
	if before != nil && len(prefixes) > 0 {
		_, oldPrefixes, _ := parseTracking(resp.Args(nil, before))
		if prefixes = append(oldPrefixes, prefixes...); len(oldPrefixes) == 0 {
			prefixes = nil // keep tracking all keys
		}
	}
	if v.unknown {
		prefixes = nil // they will never be replayed, and each one would make later commands slower
	}
	for _, p := range prefixes {
		options = append(options, "PREFIX", p)
	}
	v.storeSetting(settingTracking, Encode(options...))
	v.deferredOptIn = nil
}

// parseTracking splits a CLIENT TRACKING into its prefixes and all other words, and reports whether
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
