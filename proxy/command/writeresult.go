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
	// ResultEmpty means that there was no element to remove or claim, or that the command is not
	// replicated.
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

// WriteClass is what must be known about a command to classify its reply.
type WriteClass uint8

const (
	// WriteCustom can reply with anything: a script, a module command or an unknown command.
	WriteCustom WriteClass = iota
	// WritePlain is any write that has no other class.
	WritePlain
	writeConsuming
	writeStringAck
	writeNone // not replicated
)

// ClassifyWrite returns the class of a command, of which the beginning is enough.
func (t *Table) ClassifyWrite(cmd []byte) WriteClass {
	var buf [maxNameLen]byte
	switch name, r := appendLower(buf[:0], resp.Name(cmd)), t.Lookup(cmd); {
	case consumingCommands[string(name)]:
		return writeConsuming
	case stringAckCommands[string(name)]:
		return writeStringAck
	case r.Worded:
		return WriteCustom
	case r.Local():
		return writeNone
	}
	return WritePlain
}

// Result classifies the reply to a command of this class. truncated means that reply is only the
// start of a large reply.
func (c WriteClass) Result(reply []byte, truncated bool) WriteResult {
	hasData := truncated || hasBulkString(reply)
	switch {
	case c == writeConsuming && hasData:
		return ResultTaken
	case c == writeConsuming, c == writeNone:
		return ResultEmpty
	case c == writeStringAck:
		return ResultAck
	case hasData, c == WriteCustom && string(reply) != "+OK\r\n" && !resp.IsNull(reply):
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
