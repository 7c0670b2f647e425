package proxy

import (
	"bytes"
	"fmt"
	"strconv"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/resp"
)

// Only the server knows whether a function may write, and its library can be replaced at any time.
// Replicas are therefore sent FCALL_RO instead of FCALL. Even a node that has since been promoted
// refuses FCALL_RO, before executing anything, for a function without the no-writes flag. The FCALL
// then goes to the master.
//
// Scripts are not replicated. The first EVALSHA_RO of a script on each connection to a replica is
// therefore sent as EVAL_RO. SCRIPT FLUSH is not replicated either, so replicas get each script with a
// comment that changes its digest. Otherwise a flushed script would be back after their promotion.

// scriptRefusals remembers the functions and scripts that replicas have refused, so that they are
// not tried on every call.
type scriptRefusals struct{ refusedAt map[string]instant }

const (
	scriptRetryInterval = 10 * time.Second // how long a refusal is remembered
	maxScriptEntries    = 1000             // how many refusals, and loaded scripts, are remembered
	maxFunctionNameLen  = 256              // in bytes; functions with longer names go to the master
)

// isScriptCall reports whether cmd is FCALL, EVALSHA_RO or EVAL_RO.
func isScriptCall(cmd []byte) bool {
	name := resp.Name(cmd)
	return command.Is(name, "fcall") || command.Is(name, "evalsha_ro") || command.Is(name, "eval_ro")
}

// callsUnknownScript reports whether cmd is an EVALSHA_RO of a script that is not in the cache, or may
// have been flushed. The master decides whether it exists.
func callsUnknownScript(cmd []byte, cache *connect.ScriptCache) bool {
	name, sha := resp.FirstTwo(cmd)
	if !command.Is(name, "evalsha_ro") {
		return false
	}
	return !cache.RecentlyCalled(sha)
}

// mayUseReplica reports whether a replica may execute the function or script that cmd calls.
func (c *scriptRefusals) mayUseReplica(cmd []byte, now instant) bool {
	name, called := resp.FirstTwo(cmd)
	if command.Is(name, "eval_ro") {
		return len(called) > 0
	}
	return len(called) > 0 && len(called) <= maxFunctionNameLen && now.Sub(c.refusedAt[string(called)]) >= scriptRetryInterval
}

// record records that a replica has replied to the first of cmds with an error.
func (c *scriptRefusals) record(cmds []byte, now instant) {
	if !isScriptCall(cmds) || command.Is(resp.Name(cmds), "eval_ro") {
		return
	}
	if c.refusedAt == nil || len(c.refusedAt) == maxScriptEntries {
		c.refusedAt = map[string]instant{}
	}
	_, called := resp.FirstTwo(cmds)
	c.refusedAt[string(called)] = now
}

// appendScriptCalls queues commands, with the calls of scripts replaced as described above.
func (r *replicaConn) appendScriptCalls(cmds []byte, cache *connect.ScriptCache) {
	var req resp.Request
	for len(cmds) > 0 {
		n, _, _ := req.Scan(cmds)
		cmd := cmds[:n]
		cmds = cmds[n:]
		switch name, called := resp.FirstTwo(cmd); {
		case command.Is(name, "fcall"):
			r.out = appendWithPrefix(r.out, cmd, "FCALL_RO")
			continue
		case command.Is(name, "eval_ro"):
			r.out = appendWithPrefix(r.out, cmd, "EVAL_RO", string(called)+connect.ReplicaSuffix)
			continue
		case command.Is(name, "evalsha_ro"):
			sha := cache.ReplicaSHA(called)
			if r.scripts[sha] {
				r.out = appendWithPrefix(r.out, cmd, "EVALSHA_RO", sha)
				continue
			}
			if body, ok := cache.Body(called); ok && sha != "" {
				if r.scripts == nil || len(r.scripts) == maxScriptEntries {
					r.scripts = map[string]bool{}
				}
				r.scripts[sha] = true
				r.out = appendWithPrefix(r.out, cmd, "EVAL_RO", body+connect.ReplicaSuffix)
				continue
			}
		}
		r.out = append(r.out, cmd...)
	}
}

// appendWithPrefix appends cmd, a valid multibulk request, with its first arguments replaced.
func appendWithPrefix(out, cmd []byte, prefix ...string) []byte {
	lineLen := func(b []byte) int { return bytes.IndexByte(b, '\r') + 2 }
	out, cmd = append(out, cmd[:lineLen(cmd)]...), cmd[lineLen(cmd):]
	for _, arg := range prefix {
		size, _ := strconv.Atoi(string(cmd[1 : lineLen(cmd)-2]))
		out, cmd = fmt.Appendf(out, "$%d\r\n%s\r\n", len(arg), arg), cmd[lineLen(cmd)+size+2:]
	}
	return append(out, cmd...)
}
