// Package acl finds out whether a replica gives a user more rights than its master. Redis does not
// replicate users. A [Watcher] lists them on each node, and [Users] compares the lists.
package acl

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast/node"
)

// Users is an immutable list of one node's users.
type Users struct {
	AskedAt  time.Time // it includes all changes before this time
	View     uint64    // for a master, the Seq of the serving View that named it
	CertUser string    // the user of holdfast's certificate; "" if unknown

	byName   map[string]user
	version  node.Version
	commands commandTable // nil if unknown or not needed
}

type user struct {
	on, noPass bool
	hashes     []string
	selectors  []selector // the first has the root permissions
}

// selector omits channels, because no command that a replica gets uses them.
type selector struct {
	keys     []string
	commands []string // in order; the last match decides
	other    []string // rules that this package does not know
}

// parseUsers parses the lines of ACL LIST.
func parseUsers(lines []string) map[string]user {
	users := make(map[string]user, len(lines))
	for _, line := range lines {
		words := strings.SplitN(line, " ", 3)
		if len(words) < 3 || words[0] != "user" {
			continue
		}
		parts := strings.Split(words[2], " (") // patterns contain no spaces
		var u user
		u.addRules(strings.Split(parts[0], " "))
		for _, part := range parts[1:] {
			u.addRules(strings.Split(strings.TrimSuffix(part, ")"), " "))
		}
		users[words[1]] = u
	}
	return users
}

// addRules adds a selector, and applies the rules that concern the whole user.
func (u *user) addRules(rules []string) {
	var s selector
	for _, rule := range rules {
		switch {
		case rule == "" || rule == "off" || rule == "alldbs" || rule == "resetchannels" || rule[0] == '&':
		case rule == "sanitize-payload" || rule == "skip-sanitize-payload":
		case rule == "on":
			u.on = true
		case rule == "nopass":
			u.noPass = true
		case rule[0] == '#':
			u.hashes = append(u.hashes, rule)
		case rule[0] == '~' || rule[0] == '%':
			s.keys = append(s.keys, rule)
		case rule[0] == '+' || rule[0] == '-':
			s.commands = append(s.commands, rule)
		default:
			s.other = append(s.other, rule)
		}
	}
	// Neighbours with the same sign commute, and some versions print them in a random order.
	for start, i := 0, 1; i <= len(s.commands); i++ {
		if i == len(s.commands) || s.commands[i][0] != s.commands[start][0] {
			slices.Sort(s.commands[start:i])
			start = i
		}
	}
	u.selectors = append(u.selectors, s)
}

func hashRule(password string) string { return fmt.Sprintf("#%x", sha256.Sum256([]byte(password))) }

// Accepts reports whether the node accepts a login.
func (us *Users) Accepts(name, password string) bool {
	u := us.byName[name]
	return u.on && (u.noPass || slices.Contains(u.hashes, hashRule(password)))
}

// IsOpen reports whether the node accepts connections without a login.
func (us *Users) IsOpen() bool { return us.byName["default"].on && us.byName["default"].noPass }

// IsEnabled reports whether the user exists and is on.
func (us *Users) IsEnabled(name string) bool { return us.byName[name].on }

// AllowsAll reports whether the user may run every command on every key.
func (us *Users) AllowsAll(name string) bool {
	return slices.ContainsFunc(us.byName[name].selectors, func(s selector) bool {
		return slices.Contains(s.keys, "~*") && s.hasAllCommands() && len(s.other) == 0
	})
}

func (s selector) hasAllCommands() bool { return len(s.commands) == 1 && s.commands[0] == "+@all" }

// restrictsAnyone reports whether the users of replicas matter.
func (us *Users) restrictsAnyone() bool {
	for name, u := range us.byName {
		if u.on && !us.AllowsAll(name) {
			return true
		}
	}
	return false
}

// Covers reports whether the master us is known to allow the user every read that replica allows.
func (us *Users) Covers(replica *Users, name string) bool {
	theirs := replica.byName[name].selectors
	for _, r := range theirs {
		if !slices.ContainsFunc(us.byName[name].selectors, func(m selector) bool {
			return m.coversKeys(r) && slices.Equal(m.other, r.other) && us.coversCommands(m, replica, r)
		}) {
			return false
		}
	}
	return len(theirs) > 0
}

func (s selector) coversKeys(other selector) bool {
	return slices.Contains(s.keys, "~*") || !slices.ContainsFunc(other.keys, func(k string) bool { return !slices.Contains(s.keys, k) })
}

func (us *Users) coversCommands(m selector, replica *Users, r selector) bool {
	switch {
	case m.hasAllCommands():
		return true
	case us.version == replica.version && slices.Equal(m.commands, r.commands):
		return true
	}
	return us.commands.covers(m.commands, replica.commands, r.commands)
}
