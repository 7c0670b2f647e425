package command

import (
	"bytes"

	"holdfast/resp"
)

// Yield is what the reply to a write means to its client.
type Yield uint8

const (
	// Receipt only says that the write was done.
	Receipt Yield = iota
	// Nothing says that there was no element to take.
	Nothing
	// Taken has elements that the command has removed or claimed, and stands for no other write.
	Taken
	// Mixed may have the only copy of data, and may also be the receipt for a write.
	Mixed
)

var (
	takers = setOf(`lpop rpop blpop brpop lmpop blmpop lmove blmove rpoplpush brpoplpush spop
		zpopmin zpopmax bzpopmin bzpopmax zmpop bzmpop getdel hgetdel xreadgroup xclaim xautoclaim`)
	// stringReceipts answer with a string that can be read again.
	stringReceipts = setOf(`xadd incrbyfloat hincrbyfloat zincrby zadd getex hgetex script function`)
)

// YieldOf classifies the reply to a write. cmd is empty if it was not kept. worded: it is or contains
// a script or a module's command, whose author chooses the reply. large: reply is only the beginning.
func YieldOf(cmd, reply []byte, worded, large bool) Yield {
	var buf [longestName]byte
	name := fold(buf[:0], resp.Name(cmd))
	data := large || hasString(reply)
	switch {
	case takers[string(name)] && data:
		return Taken
	case takers[string(name)]:
		return Nothing
	case stringReceipts[string(name)]:
		return Receipt
	case data, worded && string(reply) != "+OK\r\n" && !resp.IsNull(reply):
		return Mixed
	}
	return Receipt
}

// hasString reports whether a reply contains a bulk string. Before the first one, each value begins a
// line.
func hasString(reply []byte) bool {
	for line := range bytes.Lines(reply) {
		if line[0] == '$' && !bytes.HasPrefix(line, []byte("$-1")) || line[0] == '=' {
			return true
		}
	}
	return false
}
