package command

import (
	"bytes"
	"fmt"
	"strconv"

	"holdfast/resp"
)

// Refusal is why a node did not execute a command.
type Refusal uint8

// The kinds of Refusal.
const (
	RefusalNone       Refusal = iota
	RefusalNotMaster          // the node is not a master, or not yet
	RefusalReadOnly           // the node is a replica and refuses writes
	RefusalNoReplicas         // the node has fewer replicas than min-replicas-to-write requires
)

// refusalByMessage lists the errors that Redis 6 to 8 and Valkey return when they are not a master
// (rejectCommand in server.c, disconnectAllBlockedClients in blocked.c, and execCommand in Redis
// 6.0).
var refusalByMessage = map[string]Refusal{
	"READONLY You can't write against a read only replica.":                                          RefusalReadOnly,
	"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.":               RefusalNotMaster,
	"UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)":   RefusalNotMaster,
	"ERR Transaction contains write commands but instance is now a read-only replica. EXEC aborted.": RefusalReadOnly,
}

// ClassifyRefusal returns the refusal that the error reply in frame stands for, or RefusalNone.
func ClassifyRefusal(frame []byte) Refusal {
	text, complete := bytes.CutSuffix(frame, []byte("\r\n"))
	if !complete || len(text) == 0 || text[0] != '-' {
		return RefusalNone
	}
	// A refused EXEC has an additional prefix before the reason.
	text = bytes.TrimPrefix(text[1:], []byte("EXECABORT Transaction discarded because of: "))
	if bytes.Contains(text, []byte("slave")) { // the wording before Redis 5
		text = bytes.ReplaceAll(text, []byte("slave"), []byte("replica"))
	}
	if refusal := refusalByMessage[string(text)]; refusal != RefusalNone {
		return refusal
	}
	addr, redirected := bytes.CutPrefix(text, []byte("REDIRECT "))
	switch {
	case string(text) == "NOREPLICAS Not enough good replicas to write.":
		return RefusalNoReplicas
	case bytes.HasPrefix(text, []byte("LOADING ")) && bytes.HasSuffix(text, []byte(" is loading the dataset in memory")):
		return RefusalNotMaster
	case bytes.HasPrefix(text, []byte("ERR WAIT cannot be used with replica instances.")), bytes.HasPrefix(text, []byte("ERR WAITAOF cannot be used with replica instances.")):
		return RefusalReadOnly // the rest of the text depends on the version
	case redirected && bytes.IndexByte(addr, ':') > 0 && bytes.IndexByte(addr, ' ') < 0:
		return RefusalReadOnly // also sent for reads, if the client has enabled redirects and not sent READONLY
	}
	return RefusalNone
}

// IsMessageFrame reports whether reply is a pushed message or a line of MONITOR output, as opposed to a
// subscription confirmation or a status reply. Messages can arrive while subscriptions are being
// replayed.
func IsMessageFrame(reply []byte) bool {
	if reply[0] == '+' {
		return '0' <= reply[1] && reply[1] <= '9'
	}
	if reply[0] != '*' && reply[0] != '>' {
		return false
	}
	kind, _ := resp.FirstTwo(reply)
	return !bytes.HasSuffix(kind, []byte("subscribe"))
}

// ReplaceMapInt replaces the integer stored under key in a map reply with n, and returns the old
// value. rewritten is nil if the key is missing or its value is negative.
func ReplaceMapInt(frame []byte, key string, n uint64) (oldValue uint64, rewritten []byte) {
	before, rest, found := bytes.Cut(frame, []byte("\r\n"+key+"\r\n:"))
	digits, after, _ := bytes.Cut(rest, []byte("\r\n"))
	oldValue, err := strconv.ParseUint(string(digits), 10, 64)
	if !found || err != nil {
		return 0, nil
	}
	return oldValue, fmt.Appendf(nil, "%s\r\n%s\r\n:%d\r\n%s", before, key, n, after)
}

// rejectionCodes begin the errors with which a node rejects a command before it looks at any key.
var rejectionCodes = setOf(`-NOAUTH -NOPERM -NOSCRIPT -EXECABORT -BUSY -LOADING -READONLY -NOREPLICAS -MISCONF -OOM`)

// IsRejection reports whether a reply is an error that says nothing about the data set.
func IsRejection(reply []byte) bool {
	if len(reply) == 0 || reply[0] != '-' {
		return false
	}
	code, _, _ := bytes.Cut(reply, []byte(" "))
	return rejectionCodes[string(code)]
}
