package command

import (
	"bytes"
	"slices"
	"strings"

	"holdfast/resp"
)

// keyRange is where a command has its keys, as in the COMMAND reply. A negative last counts from
// the end. The zero value means that the keys are unknown.
type keyRange struct{ first, last, step int }

// allArgs stands for the keys of a command with movable keys, which are among its arguments.
var allArgs = keyRange{1, -1, 1}

// modulesWithOwnKeys are the prefixes of the module commands that use no keys but those that they
// declare. Others do: a search reads every indexed key, and a time series updates its compactions.
var modulesWithOwnKeys = []string{"json.", "bf.", "cf.", "cms.", "topk.", "tdigest."}

// vectorSetCommands are built into Redis 8 as a module.
var vectorSetCommands = []string{"vadd", "vcard", "vdim", "vemb", "vgetattr", "vinfo", "vismember", "vlinks", "vrandmember", "vrange", "vrem", "vsetattr", "vsim"}

// keyRange returns the range that includes every key that the named command may use.
func (flags flagSet) keyRange(name string, declared keyRange) keyRange {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	switch {
	case flags&flagModule != 0 && !slices.ContainsFunc(modulesWithOwnKeys, hasPrefix) && !slices.Contains(vectorSetCommands, name):
		return keyRange{}
	case flags&categoryScripting != 0 || builtinRoutes[name].Worded || name == "sort" || name == "sort_ro": // BY and GET name keys by a pattern
		return keyRange{}
	case flags&flagMovableKeys != 0 || name == "json.mget": // the module declares only its first key
		return allArgs
	case declared.first <= 0 || declared.step <= 0:
		return keyRange{}
	}
	return declared
}

// Keys returns the keys that a command may read or write, and possibly other arguments. It reuses
// args, the result of resp.Args. ok is false if the command may use any key, like a script or
// FLUSHALL, or has none. t may be nil.
func (t *Table) Keys(args [][]byte) (keys [][]byte, ok bool) {
	if t == nil || len(args) < 2 {
		return nil, false
	}
	var buf [2 * maxNameLen]byte
	name := appendLower(buf[:0], args[0])
	r, ok := t.keys[string(name)]
	if !ok {
		r, ok = t.keys[string(appendLower(append(name, '|'), args[1]))]
	}
	if !ok {
		return nil, false
	}
	if r.last < 0 {
		r.last += len(args)
	}
	keys = args[:0]
	for i := r.first; i <= min(r.last, len(args)-1); i += r.step {
		keys = append(keys, args[i])
	}
	return keys, true
}

// ReadsNoData reports whether the reply to the named read-only command does not depend on any key.
func ReadsNoData(name []byte) bool { return Is(name, "ping") || Is(name, "echo") || Is(name, "time") }

// IsBlindWrite reports whether the reply to a write reveals nothing about the data before it. It
// only knows the most common such commands.
func IsBlindWrite(args [][]byte) bool {
	if len(args) == 0 {
		return false
	}
	if name := args[0]; !Is(name, "set") {
		return Is(name, "setex") || Is(name, "psetex") || Is(name, "mset") || Is(name, "hmset")
	}
	return len(args) == 3 || len(args) == 5 && (Is(args[3], "ex") || Is(args[3], "px") || Is(args[3], "exat") || Is(args[3], "pxat"))
}

// IsPortableModuleRead reports whether a module's command with the readonly flag only reads
// data. The search module also gives that flag to commands that change or report the state of one
// node, such as its cursors. A replica may answer only if Route.Roams is set too.
func IsPortableModuleRead(args [][]byte) bool {
	if len(args) == 0 {
		return false
	}
	var buf [maxNameLen]byte
	switch name := appendLower(buf[:0], args[0]); {
	case string(name) == "ft.search" || string(name) == "ft.aggregate":
		return !slices.ContainsFunc(args[1:], func(arg []byte) bool { return Is(arg, "withcursor") })
	case string(name) == "cf.compact":
		return false
	default:
		return !bytes.HasPrefix(name, []byte("ft.")) && !bytes.HasPrefix(name, []byte("_")) && !bytes.HasPrefix(name, []byte("search."))
	}
}

// parseKeyField parses the first key, the last key or the step in a row of the COMMAND reply.
func parseKeyField(field []byte) int {
	n, _ := resp.Int(field)
	return int(max(min(n, 1<<20), -1<<20))
}
