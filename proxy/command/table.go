package command

import (
	"cmp"
	"strings"

	"holdfast/resp"
)

// Table combines the server's reply to COMMAND with what is known about commands anyway. It is
// immutable.
type Table struct {
	routes map[string]Route // by lower-case name and by "container|subcommand"
	swift  index
}

// says is a set of the flags and ACL categories that matter here.
type says uint16

const (
	saysRead       says = 1 << iota
	saysWrite           // or it may be replicated
	saysBlocking        //
	saysWaits           // the category; servers before Redis 7 have no flag
	saysAdmin           //
	saysBusy            // allowed while a script runs
	saysModule          //
	saysConnection      //
	saysScripting       //
	saysFast            // it never takes long
)

var sayings = map[string]says{
	"readonly": saysRead, "write": saysWrite, "may_replicate": saysWrite, "blocking": saysBlocking, "admin": saysAdmin,
	"allow_busy": saysBusy, "module": saysModule, "fast": saysFast,
	"@connection": saysConnection, "@blocking": saysWaits, "@scripting": saysScripting,
}

// ParseTable reads the reply to COMMAND. Each command is an array of name, arity, flags,
// first key, last key, step and, since 6.0, ACL categories, since 7.0 tips, key
// specifications and subcommands.
func ParseTable(reply []byte) *Table {
	t := &Table{routes: map[string]Route{}}
	for row := range resp.Elements(reply) {
		t.add(row, false)
	}
	for name, r := range t.routes {
		if r.Kind == Plain && r.Pin == PinNone && !r.Turns && !r.Scans && !r.TellsRole && !r.more {
			t.swift.add(name, r)
		}
	}
	return t
}

// MayHave reports whether the server has the command with this name, or may have it.
func (t *Table) MayHave(name string) bool {
	if t == nil {
		return true
	}
	_, has := t.routes[name]
	return has
}

// add adds a command and its subcommands, which have none themselves: a row that is nested deeper
// is no server's, and would take hours.
func (t *Table) add(row []byte, within bool) {
	var name string
	var is says
	fields, container := 0, false
	for field := range resp.Elements(row) {
		switch fields++; fields {
		case 1:
			text, _ := resp.String(field)
			name = Lower(text)
		case 3, 7:
			for word := range resp.Elements(field) {
				text, _ := resp.String(word)
				is |= sayings[string(text)]
			}
		case 10:
			for sub := range resp.Elements(field) {
				if container = true; !within {
					t.add(sub, true)
				}
			}
		}
	}
	if fields <= 7 && is&saysWaits != 0 {
		is |= saysBlocking
	}
	if name != "" {
		t.routes[name] = is.route(name, container)
	}
}

// route combines what is known about a command with what the server says.
func (is says) route(name string, container bool) Route {
	r := meanings[name]
	r.Reads = r.Reads || is&saysRead != 0 && is&(saysWrite|saysAdmin) == 0
	r.Writes = r.Writes || is&saysWrite != 0
	r.Pauses = r.Pauses || r.Writes
	r.Blocks = is&saysBlocking != 0
	r.Fast = is&saysFast != 0
	// A cursor is only valid on the node that returned it, and TOUCH is for the node that evicts.
	r.Roams = r.Reads && !r.Writes && !strings.HasSuffix(name, "scan") && name != "touch"
	r.Worded = r.Worded || is&saysModule != 0
	if r.Pin == PinNone && r.Kind != Script && !r.more {
		r.heed(is, name)
		if is&(saysRead|saysWrite) == 0 && r.Kind == Plain && !container && !isStateless(name) {
			r.Pin, r.Lasts, r.Kills = cmp.Or(r.Pin, PinUnknown), true, false
		}
		_, _, sub := strings.Cut(name, "|")
		r.Turns = is&saysScripting != 0 && !container && !sub
	}
	r.more = r.more || container
	return r
}

// heed derives from a command's flags whether it may share a connection.
func (r *Route) heed(is says, name string) {
	switch container, _, _ := strings.Cut(name, "|"); {
	case is&saysModule != 0:
		r.Pin = PinModule
	case is&saysBlocking != 0:
		r.Pin = PinBlocking
	case is&saysAdmin != 0:
		r.Pin = PinAdmin
	case is&saysBusy != 0:
		r.Kills = true
	case is&saysConnection != 0 && container != "ping" && container != "echo" && container != "command":
		// A newer server may remember more about a connection.
		r.Pin, r.Lasts = PinUnknown, true
	}
}
