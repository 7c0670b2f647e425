package command

import (
	"cmp"
	"strings"

	"holdfast/resp"
)

// Table combines the server's COMMAND reply with built-in knowledge about commands. It is
// immutable.
type Table struct {
	routes   map[string]Route    // by lower-case name and by "container|subcommand"
	keys     map[string]keyRange // the same, for commands whose keys are known
	fastPath fastPathIndex
	blocking map[string]blockingSyntax // see WithDocs

	wholeSeconds bool // the server refuses timeouts with a fraction
}

// flagSet is a set of the command flags and ACL categories that affect routing.
type flagSet uint16

const (
	flagReadonly flagSet = 1 << iota
	flagWrite            // write or may_replicate
	flagBlocking
	categoryBlocking // for servers before Redis 7, which lack the blocking flag
	flagAdmin
	flagAllowBusy // allowed while a script runs
	flagModule
	categoryConnection
	categoryScripting
	flagFast
	flagMovableKeys
)

var flagsByName = map[string]flagSet{
	"readonly": flagReadonly, "write": flagWrite, "may_replicate": flagWrite, "blocking": flagBlocking, "admin": flagAdmin,
	"allow_busy": flagAllowBusy, "module": flagModule, "fast": flagFast, "movablekeys": flagMovableKeys,
	"@connection": categoryConnection, "@blocking": categoryBlocking, "@scripting": categoryScripting,
}

// ParseTable parses a COMMAND reply. Each command is an array of name, arity, flags, first key,
// last key and step. Redis 6.0 adds ACL categories, and 7.0 adds tips, key specifications and
// subcommands.
func ParseTable(reply []byte) *Table {
	t := &Table{routes: map[string]Route{}, keys: map[string]keyRange{}}
	for row := range resp.Elements(reply) {
		t.add(row, false)
	}
	for name, r := range t.routes {
		if r.Kind == Plain && r.Pin == PinNone && !r.Turns && !r.UsesCursor && !r.ReportsRole && !r.needsArgs {
			t.fastPath.add(name, r)
		}
	}
	return t
}

// MayHave reports whether the server lists the named command. It returns true for a nil table.
func (t *Table) MayHave(name string) bool {
	if t == nil {
		return true
	}
	_, has := t.routes[name]
	return has
}

// add adds a command and its subcommands. Deeper nesting is ignored: no real server sends it, and
// parsing it could take hours.
func (t *Table) add(row []byte, nested bool) {
	var name string
	var flags flagSet
	var declared keyRange
	fields, hasSubcommands := 0, false
	for field := range resp.Elements(row) {
		switch fields++; fields {
		case 1:
			text, _ := resp.String(field)
			name = Lower(text)
		case 3, 7:
			for word := range resp.Elements(field) {
				text, _ := resp.String(word)
				flags |= flagsByName[string(text)]
			}
		case 4:
			declared.first = parseKeyField(field)
		case 5:
			declared.last = parseKeyField(field)
		case 6:
			declared.step = parseKeyField(field)
		case 10:
			for sub := range resp.Elements(field) {
				if hasSubcommands = true; !nested {
					t.add(sub, true)
				}
			}
		}
	}
	if builtinBlocking[name].timeout != 0 && flags&(flagBlocking|categoryBlocking) == 0 {
		t.wholeSeconds = true // fractions came with Redis 6.0, like the category
	}
	flags = flags.complete(name, fields)
	if name != "" {
		t.routes[name] = flags.route(name, hasSubcommands)
	}
	if keys := flags.keyRange(name, declared); keys != (keyRange{}) {
		t.keys[name] = keys
	}
}

// route combines the built-in Route of a command with the flags from the server.
func (flags flagSet) route(name string, hasSubcommands bool) Route {
	r := builtinRoutes[name]
	r.ID = listedIDs.add(name)
	r.Reads = r.Reads || flags&flagReadonly != 0 && flags&(flagWrite|flagAdmin) == 0
	r.Writes = r.Writes || flags&flagWrite != 0
	r.Pauses = r.Pauses || r.Writes
	r.Blocks = flags&flagBlocking != 0
	r.Fast = flags&flagFast != 0
	r.Roams = r.Reads && !r.Writes && portableReads[name]
	r.Worded = r.Worded || flags&flagModule != 0
	if r.Pin == PinNone && r.Kind != Script && !r.needsArgs {
		r.applyFlags(flags, name)
		if flags&(flagReadonly|flagWrite) == 0 && r.Kind == Plain && !hasSubcommands && !isStateless(name) {
			r.Pin, r.Lasts, r.Kills = cmp.Or(r.Pin, PinUnknown), true, false
		}
		_, _, isSubcommand := strings.Cut(name, "|")
		r.Turns = flags&categoryScripting != 0 && !hasSubcommands && !isSubcommand
	}
	r.needsArgs = r.needsArgs || hasSubcommands
	return r
}

// applyFlags determines from a command's flags whether it can share a connection.
func (r *Route) applyFlags(flags flagSet, name string) {
	switch container, _, _ := strings.Cut(name, "|"); {
	case flags&flagModule != 0:
		r.Pin = PinModule
	case flags&flagBlocking != 0:
		r.Pin = PinBlocking
	case flags&flagAdmin != 0:
		r.Pin = PinAdmin
	case flags&flagAllowBusy != 0:
		r.Kills = true
	case flags&categoryConnection != 0 && container != "ping" && container != "echo" && container != "command":
		// A newer server may keep connection state that holdfast does not know about.
		r.Pin, r.Lasts = PinUnknown, true
	}
}
