package command

import (
	"bytes"
	"slices"

	"holdfast/resp"
)

func (s *State) setName(name []byte) {
	s.storeSetting(settingName, nil)
	if len(name) > 0 {
		s.storeSetting(settingName, Encode("CLIENT", "SETNAME", string(name)))
	}
}

// storeSetting records the command for a setting. An oversized command is not stored, which makes
// the state unknown.
func (s *State) storeSetting(i int, cmd []byte) {
	if len(cmd) > maxSettingSize {
		s.unknown, cmd = true, nil
	}
	s.settings[i], s.setBy[i] = cmd, s.login
}

func (s *State) acceptClient(args [][]byte, cmd []byte) {
	if len(args) < 3 {
		return
	}
	store := func(i int) { s.storeSetting(i, bytes.Clone(cmd)) }
	onOff := func(i int) {
		s.storeSetting(i, nil)
		if IsOption(args[2], "on") {
			store(i)
		}
	}
	switch {
	case Is(args[1], "setname"):
		s.setName(args[2])
	case Is(args[1], "setinfo") && IsOption(args[2], "lib-name"):
		store(settingLibName)
	case Is(args[1], "setinfo") && IsOption(args[2], "lib-ver"):
		store(settingLibVer)
	case Is(args[1], "capa"):
		s.storeSetting(settingCapa, mergeCapa(s.settings[settingCapa], args))
	case Is(args[1], "no-evict"):
		onOff(settingNoEvict)
	case Is(args[1], "no-touch"):
		onOff(settingNoTouch)
	case Is(args[1], "tracking"):
		switch s.caching = nil; {
		case !IsOption(args[2], "on"):
			s.settings[settingTracking], s.deferredOptIn = nil, nil
		case !s.Tracks() && OptsIn(args) && !s.watching: // otherwise the command was sent to the node, on an exclusive upstream
			s.deferredOptIn = bytes.Clone(cmd)
		default:
			s.applyTracking(args)
		}
	case Is(args[1], "caching"):
		if s.deferredOptIn != nil {
			s.applyTracking(resp.Args(nil, s.deferredOptIn))
		}
		s.caching = bytes.Clone(cmd)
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
func (s *State) NeedsOptIn(cmd []byte) bool {
	if s == nil || s.deferredOptIn == nil {
		return false
	}
	args := resp.Args(nil, cmd)
	return len(args) > 1 && (Is(args[0], "watch") || trackingSubcommands[Lower(args[1])])
}

// TakeOptIn returns the deferred CLIENT TRACKING on OPTIN for the caller to send, and records it as
// accepted.
func (s *State) TakeOptIn() []byte {
	cmd := s.deferredOptIn
	s.applyTracking(resp.Args(nil, cmd))
	s.cacheEmpty = s.multi != nil
	return cmd
}

// IsOptIn reports whether cmd is the deferred CLIENT TRACKING command.
func (s *State) IsOptIn(cmd []byte) bool { return len(cmd) > 0 && bytes.Equal(cmd, s.deferredOptIn) }

// Tracks reports whether client tracking is enabled on the node.
func (s *State) Tracks() bool { return s != nil && s.settings[settingTracking] != nil }

// TakeInvalidation reports whether a RESP3 client with tracking must be told to invalidate its
// whole cache on a new connection, because the node does not know which keys the client has read.
// The first call after a TakeOptIn inside a transaction returns false, because the client has
// cached nothing yet.
func (s *State) TakeInvalidation() bool {
	if s == nil {
		return false
	}
	invalidate := s.Tracks() && s.RESP3() && !s.cacheEmpty
	s.cacheEmpty = false
	return invalidate
}

// applyTracking applies an accepted CLIENT TRACKING on. Its options replace the earlier ones, but
// prefixes accumulate.
func (s *State) applyTracking(args [][]byte) {
	before := s.settings[settingTracking]
	options, prefixes, redirects := parseTracking(args)
	s.unknown = s.unknown || redirects // the client ID is meaningless on another node
	if before != nil && len(prefixes) > 0 {
		_, oldPrefixes, _ := parseTracking(resp.Args(nil, before))
		if prefixes = append(oldPrefixes, prefixes...); len(oldPrefixes) == 0 {
			prefixes = nil // keep tracking all keys
		}
	}
	if s.unknown {
		prefixes = nil // they will never be replayed, and each one would make later commands slower
	}
	for _, p := range prefixes {
		options = append(options, "PREFIX", p)
	}
	s.storeSetting(settingTracking, Encode(options...))
	s.deferredOptIn = nil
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
