package proxy

import (
	"bytes"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// Only the server knows whether a function may write, and its library can be replaced at any time.
// Replicas are therefore sent FCALL_RO instead of FCALL. Even a node that has since been promoted
// refuses FCALL_RO, before executing anything, for a function without the no-writes flag. The FCALL
// then goes to the master.

// fcallCache remembers the functions that replicas have refused, so that they are not tried on
// every call.
type fcallCache struct{ refusedAt map[string]instant }

const (
	fcallRetryInterval = 10 * time.Second // how long a refusal is remembered
	maxFcallEntries    = 1000             // how many refusals are remembered
	maxFunctionNameLen = 256              // in bytes; functions with longer names go to the master
)

// mayUseReplica reports whether cmd calls a function that a replica may execute.
func (c *fcallCache) mayUseReplica(cmd []byte, now instant) bool {
	name, function := resp.FirstTwo(cmd)
	return command.Is(name, "fcall") && len(function) <= maxFunctionNameLen && now.Sub(c.refusedAt[string(function)]) >= fcallRetryInterval
}

// recordRefusal records that a replica has replied to cmd with an error.
func (c *fcallCache) recordRefusal(cmd []byte, now instant) {
	name, function := resp.FirstTwo(cmd)
	if !command.Is(name, "fcall") {
		return
	}
	if c.refusedAt == nil || len(c.refusedAt) == maxFcallEntries {
		c.refusedAt = map[string]instant{}
	}
	c.refusedAt[string(function)] = now
}

// appendAsFcallRO appends commands to out, with FCALL_RO in place of FCALL.
func appendAsFcallRO(out, cmds []byte) []byte {
	var req resp.Request
	for len(cmds) > 0 {
		n, _, _ := req.Scan(cmds)
		cmd := cmds[:n]
		if cmds = cmds[n:]; command.Is(resp.Name(cmd), "fcall") {
			parts := bytes.SplitN(cmd, []byte("\r\n"), 4) // *3, $5, FCALL, and the rest
			out = append(append(out, parts[0]...), "\r\n$8\r\nFCALL_RO\r\n"...)
			cmd = parts[3]
		}
		out = append(out, cmd...)
	}
	return out
}
