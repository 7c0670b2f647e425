package connect

import (
	"regexp"
	"strings"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// IsPortableCode reports whether a replica may run Lua code as read-only: each call in it must name
// a command that a replica may answer, or a write, which it refuses. A computed name or an alias of
// redis.call could be any command.
func IsPortableCode(table *command.Table, code string) bool {
	if strings.Contains(code, "redis[") || strings.Contains(code, "server[") {
		return false
	}
	for {
		before, after, found := strings.Cut(code, "call")
		if !found {
			return true
		}
		code = after
		before = strings.TrimRight(strings.TrimSuffix(before, "p"), luaSpace)
		isQuoted := strings.HasSuffix(before, "'") && strings.HasPrefix(after, "'") || strings.HasSuffix(before, `"`) && strings.HasPrefix(after, `"`)
		if isQuoted || strings.HasSuffix(before, ".") && !isPortableCall(table, literalFirstArg(after)) {
			return false
		}
	}
}

var loopOrSlowCall = regexp.MustCompile(`\b(for|while|repeat)\b|['"](?i:keys|lcs)['"]`)

// IsLoopFree reports whether portable Lua code has no loop, and calls no command that is slow with
// ordinary keys.
func IsLoopFree(code string) bool { return !loopOrSlowCall.MatchString(code) }

const luaSpace = " \t\r\n\v\f"

// literalFirstArg returns the first argument in the list that starts code, or "" if it is not a
// string literal.
func literalFirstArg(code string) string {
	code, isCall := strings.CutPrefix(strings.TrimLeft(code, luaSpace), "(")
	if code = strings.TrimLeft(code, luaSpace); !isCall || code == "" || code[0] != '\'' && code[0] != '"' {
		return ""
	}
	literal, rest, _ := strings.Cut(code[1:], code[:1])
	if rest = strings.TrimLeft(rest, luaSpace); rest == "" || rest[0] != ',' && rest[0] != ')' {
		return ""
	}
	return literal
}

// isPortableCall allows TIME, because a replica's clock already decides which keys a script sees.
func isPortableCall(table *command.Table, name string) bool {
	var buf [64]byte
	r := table.Lookup(resp.AppendRequest(buf[:0], name))
	return r.Roams || r.Writes && !strings.EqualFold(name, "cf.compact") || strings.EqualFold(name, "time") // Redis takes CF.COMPACT for a read
}
