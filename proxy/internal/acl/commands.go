package acl

import (
	"slices"
	"strings"

	"holdfast/node"
)

// Up to 7.0, Redis prints rules that it derives from the allowed commands, and later those that it was
// given. Categories differ between versions too. So such rules are compared by what they allow.

// commandTable has a node's commands by name, with subcommands in place of their container.
type commandTable map[string]commandInfo

type commandInfo struct {
	categories []string
	mayRead    bool // a replica may run it for a client, if only in a script
}

// parseCommands parses the reply to COMMAND. It returns nil if that fails.
func parseCommands(reply node.Reply) commandTable {
	table := commandTable{}
	if rows, _ := reply.List(); len(rows) == 0 || !table.add(rows, true) {
		return nil
	}
	return table
}

func (t commandTable) add(rows []node.Reply, topLevel bool) bool {
	for _, row := range rows {
		fields, _ := row.List()
		if len(fields) < 7 {
			return false
		}
		if topLevel && len(fields) > 9 {
			if subcommands, _ := fields[9].List(); len(subcommands) > 0 {
				if !t.add(subcommands, false) {
					return false
				}
				continue
			}
		}
		name, nameErr := fields[0].Text()
		flags, flagsErr := fields[2].Strings()
		categories, err := fields[6].Strings()
		if nameErr != nil || flagsErr != nil || err != nil {
			return false
		}
		mayRead := !slices.Contains(flags, "write") && (!slices.Contains(flags, "noscript") || slices.Contains(flags, "readonly") || slices.Contains(categories, "@scripting"))
		t[strings.ToLower(name)] = commandInfo{categories, mayRead}
	}
	return true
}

// covers reports whether rules allow each read of t that replicaRules allow on the replica. Commands
// that the master lacks are never sent to a replica.
func (t commandTable) covers(rules []string, replica commandTable, replicaRules []string) bool {
	for name, info := range replica {
		own, exists := t[name]
		if !exists {
			container, _, _ := strings.Cut(name, "|") // there are no subcommands before 7.0
			own, exists = t[container]
		}
		if !exists || !info.mayRead {
			continue
		}
		all, firstArgs := own.allowedBy(rules, name)
		theirAll, theirFirstArgs := info.allowedBy(replicaRules, name)
		if !all && (theirAll || slices.ContainsFunc(theirFirstArgs, func(arg string) bool { return !slices.Contains(firstArgs, arg) })) {
			return false
		}
	}
	return t != nil && replica != nil
}

// allowedBy reports whether rules allow the named command, or else with which first arguments, as in
// +select|0.
func (c commandInfo) allowedBy(rules []string, name string) (all bool, firstArgs []string) {
	container, _, _ := strings.Cut(name, "|")
	for _, rule := range rules {
		target := strings.ToLower(rule[1:])
		if target == "@all" || target == name || target == container || slices.Contains(c.categories, target) {
			all, firstArgs = rule[0] == '+', nil
		} else if command, arg, _ := strings.Cut(target, "|"); command == name && rule[0] == '+' {
			firstArgs = append(firstArgs, arg)
		}
	}
	return all, firstArgs
}

// AllowsScriptCalls reports whether the user gains no right if FCALL is sent as FCALL_RO, and
// EVALSHA_RO as EVAL_RO.
func (us *Users) AllowsScriptCalls(name string) bool {
	info := commandInfo{categories: []string{"@slow", "@scripting"}}
	for _, s := range us.byName[name].selectors {
		for _, pair := range [][2]string{{"fcall", "fcall_ro"}, {"evalsha_ro", "eval_ro"}} {
			original, _ := info.allowedBy(s.commands, pair[0])
			if all, firstArgs := info.allowedBy(s.commands, pair[1]); !original && (all || firstArgs != nil) {
				return false
			}
		}
	}
	return true
}
