package proxy

import (
	"bytes"
	"slices"
)

// errorCodes are the first words of the errors with which Redis answers. All others are counted as
// one, because a script can return any word.
var errorCodes = [...]string{
	"ASK", "BUSY", "BUSYGROUP", "BUSYKEY", "CROSSSLOT", "ERR", "EXECABORT", "LOADING", "MASTERDOWN", "MISCONF", "MOVED", "NOAUTH",
	"NOGROUP", "NOPERM", "NOREPLICAS", "NOSCRIPT", "OOM", "READONLY", "UNBLOCKED", "WRONGPASS", "WRONGTYPE", "other",
}

// addErrorReply counts an error that a client got from a node.
func (c *backendCounters) addErrorReply(reply []byte) {
	code, _, _ := bytes.Cut(reply[1:], []byte(" "))
	i := slices.Index(errorCodes[:], string(code))
	if i < 0 {
		i = len(errorCodes) - 1
	}
	c.errorReplies[i].Add(1)
}
