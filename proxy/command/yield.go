package command

import (
	"bytes"

	"holdfast/resp"
)

// Yield is what the reply to a write means to its client.
type Yield uint8

const (
	// ResultAck only says that the write was done.
	ResultAck Yield = iota
	// Nothing says that there was no element to take.
	Nothing
	// Taken has elements that the command has removed or claimed, and stands for no other write.
	Taken
	// Mixed may have the only copy of data, and may also be the receipt for a write.
	Mixed
)

var (
	consumingCommands = setOf(`lpop rpop blpop brpop lmpop blmpop lmove blmove rpoplpush brpoplpush spop
		zpopmin zpopmax bzpopmin bzpopmax zmpop bzmpop getdel hgetdel xreadgroup xclaim xautoclaim`)
	// stringAckCommands answer with a string that can be read again.
	stringAckCommands = setOf(`xadd incrbyfloat hincrbyfloat zincrby zadd getex hgetex script function`)
)

// YieldOf classifies the reply to a write. cmd is empty if it was not kept. worded: it is or contains
// a script or a module's command, whose author chooses the reply. large: reply is only the beginning.
func YieldOf(cmd, reply []byte, customReply, truncated bool) Yield {
	var buf [maxNameLen]byte
	name := appendLower(buf[:0], resp.Name(cmd))
	hasData := truncated || hasBulkString(reply)
	switch {
	case consumingCommands[string(name)] && hasData:
		return Taken
	case consumingCommands[string(name)]:
		return Nothing
	case stringAckCommands[string(name)]:
		return ResultAck
	case hasData, customReply && string(reply) != "+OK\r\n" && !resp.IsNull(reply):
		return Mixed
	}
	return ResultAck
}

// hasBulkString reports whether a reply contains a bulk string. Before the first one, each value begins a
// line.
func hasBulkString(reply []byte) bool {
	for line := range bytes.Lines(reply) {
		if line[0] == '$' && !bytes.HasPrefix(line, []byte("$-1")) || line[0] == '=' {
			return true
		}
	}
	return false
}
