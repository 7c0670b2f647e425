package command

import (
	"slices"
	"strings"
)

// redis6Fields is the greatest length of a row in the COMMAND reply before Redis 7.
const redis6Fields = 7

// removedCommands are built into servers before Redis 7, but are not in builtinNames.
var removedCommands = setOf("host: post stralgo")

// complete adds the flags that a server does not report, and corrects wrong ones. fields is the
// length of the command's row.
func (flags flagSet) complete(name string, fields int) flagSet {
	isCurrent := fields > redis6Fields || flags&flagBlocking != 0 // both came with Redis 7
	if _, blocks := builtinBlocking[name]; blocks {
		flags |= flagBlocking
	}
	if name == "cf.compact" { // it has the readonly flag, but changes the filter
		flags |= flagWrite
	}
	if isCurrent {
		return flags
	}
	if flags&categoryBlocking != 0 {
		flags |= flagBlocking
	}
	switch container, _, _ := strings.Cut(name, "|"); {
	case name == "evalsha":
		flags |= categoryScripting
	case name == "brpop": // Redis 3.2 declares only its first key
		flags |= flagMovableKeys
	case !slices.Contains(builtinNames, container) && !removedCommands[name]: // there is no module flag yet
		flags |= flagModule
	}
	return flags
}
