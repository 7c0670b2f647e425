package command

import (
	"bytes"

	"holdfast/resp"
)

// WriteResult classifies the reply to a write by what it carries for the client.
type WriteResult uint8

const (
	// ResultAck only confirms that the write was executed.
	ResultAck WriteResult = iota
	// ResultEmpty means that there was no element to remove or claim.
	ResultEmpty
	// ResultTaken contains elements that the command removed or claimed, and confirms no other
	// write.
	ResultTaken
	// ResultMixed may contain the only copy of some data, and may also confirm a write.
	ResultMixed
)

var (
	consumingCommands = setOf(`lpop rpop blpop brpop lmpop blmpop lmove blmove rpoplpush brpoplpush spop
		zpopmin zpopmax bzpopmin bzpopmax zmpop bzmpop getdel hgetdel xreadgroup xclaim xautoclaim`)
	// stringAckCommands reply with a string that can be read again later.
	stringAckCommands = setOf(`xadd incrbyfloat hincrbyfloat zincrby zadd getex hgetex script function`)
)

// ClassifyWriteReply classifies the reply to a write. cmd is empty if it was not retained.
// customReply means that cmd is or contains a script or module command, which can reply with
// anything. truncated means that reply is only the start of a large reply.
func ClassifyWriteReply(cmd, reply []byte, customReply, truncated bool) WriteResult {
	var buf [maxNameLen]byte
	name := appendLower(buf[:0], resp.Name(cmd))
	hasData := truncated || hasBulkString(reply)
	switch {
	case consumingCommands[string(name)] && hasData:
		return ResultTaken
	case consumingCommands[string(name)]:
		return ResultEmpty
	case stringAckCommands[string(name)]:
		return ResultAck
	case hasData, customReply && string(reply) != "+OK\r\n" && !resp.IsNull(reply):
		return ResultMixed
	}
	return ResultAck
}

// hasBulkString reports whether a reply contains a bulk string. Scanning by line is safe, because
// up to the first bulk string every value starts a new line.
func hasBulkString(reply []byte) bool {
	for line := range bytes.Lines(reply) {
		if line[0] == '$' && !bytes.HasPrefix(line, []byte("$-1")) || line[0] == '=' {
			return true
		}
	}
	return false
}
