package proxy

import (
	"bytes"
	"slices"
)

// errorCodes are the error prefixes that Redis uses. All others are counted together, because a
// script can return any prefix.
var errorCodes = [...]string{
	"ASK", "BUSY", "BUSYGROUP", "BUSYKEY", "CROSSSLOT", "ERR", "EXECABORT", "LOADING", "MASTERDOWN", "MISCONF", "MOVED", "NOAUTH",
	"NOGROUP", "NOPERM", "NOREPLICAS", "NOSCRIPT", "OOM", "READONLY", "UNBLOCKED", "WRONGPASS", "WRONGTYPE", "other",
}

// addErrorReply counts an error reply from a node that was delivered to a client.
func (c *backendCounters) addErrorReply(reply []byte) {
	code, _, _ := bytes.Cut(reply[1:], []byte(" "))
	i := slices.Index(errorCodes[:], string(code))
	if i < 0 {
		i = len(errorCodes) - 1
	}
	c.errorReplies[i].Add(1)
}
