package inflight

import (
	"hash/crc32"
	"slices"
	"strconv"
	"strings"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// From outside, a node that runs a slow command looks like a frozen one. If that command were sent
// to the next node, it would block that one too.

// Cost is how long a command that changes nothing can keep a node busy.
type Cost uint8

const (
	Quick     Cost = iota // never long
	Linear                // long only with a huge key, like HGETALL
	Unbounded             // long even with ordinary keys or a short reply, like KEYS
)

var (
	unboundedCommands = strings.Fields("keys lcs stralgo sort_ro eval_ro evalsha_ro fcall_ro lolwut pfselftest")
	setOperations     = strings.Fields("sdiff sinter sintercard sunion zdiff zinter zintercard zunion")
)

// Beyond these limits a command can be slow without a huge key.
const (
	maxSetOperationArgs = 10
	maxScanCount        = 10_000
	maxScanPattern      = 256
)

// CostOf returns the Cost of cmd. t may be nil.
func CostOf(cmd []byte, t *command.Table) Cost {
	switch r, name := t.Lookup(cmd), command.Lower(resp.Name(cmd)); {
	case slices.Contains(unboundedCommands, name), r.UsesCursor && isLargeScan(cmd),
		slices.Contains(setOperations, name) && len(resp.Args(nil, cmd))-1 > maxSetOperationArgs:
		return Unbounded
	case r.Fast, r.Pin == command.PinBlocking, r.Kind != command.Plain, r.ReportsRole, r.Reads && !r.UsesData():
		return Quick
	}
	return Linear
}

// isLargeScan reports whether the options of a scan make it like KEYS.
func isLargeScan(cmd []byte) bool {
	args := resp.Args(nil, cmd)
	for i := 2; i+1 < len(args); i++ {
		count, _ := strconv.Atoi(string(args[i+1]))
		if command.IsOption(args[i], "count") && count > maxScanCount || command.IsOption(args[i], "match") && len(args[i+1]) > maxScanPattern {
			return true
		}
	}
	return false
}

// MayLeaveSilentNode reports whether a command that a silent node has not answered may be sent to
// another node. again is set if an earlier node has not answered it either.
func (c Cost) MayLeaveSilentNode(again bool) bool { return c == Quick || c == Linear && !again }

// nodeHash identifies a node in the little room that an Entry has. It is never 0.
type nodeHash uint16

func hashNode(addr string) nodeHash { return max(1, nodeHash(crc32.ChecksumIEEE([]byte(addr)))) }

// mayHaveSilenced reports whether a command with this cost is the likely cause of the node's silence.
func (e *Entry) mayHaveSilenced(node string, cost Cost) bool {
	return !cost.MayLeaveSilentNode(e.unansweredBy != 0 && e.unansweredBy != hashNode(node))
}

// MayHaveSilenced reports whether a read that was sent to a node must not be sent again while that
// node is silent. q may be nil.
func (q *Queue) MayHaveSilenced(node string, t *command.Table) bool {
	if !q.CurrentFullySent() {
		return false
	}
	for e, cmd := range q.All() {
		if !e.IsInternal() && t.Repeatable(cmd) && e.mayHaveSilenced(node, CostOf(cmd, t)) {
			return true
		}
	}
	return false
}
