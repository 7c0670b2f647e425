package inflight

import (
	"hash/crc32"
	"slices"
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

var unboundedCommands = strings.Fields(`keys lcs stralgo sort_ro eval_ro evalsha_ro fcall_ro lolwut pfselftest
	sdiff sinter sintercard sunion zdiff zinter zintercard zunion`)

// CostOf returns the Cost of cmd. t may be nil.
func CostOf(cmd []byte, t *command.Table) Cost {
	switch r := t.Lookup(cmd); {
	case slices.Contains(unboundedCommands, command.Lower(resp.Name(cmd))), r.UsesCursor && hasLargeCount(cmd):
		return Unbounded
	case r.Fast, r.Pin == command.PinBlocking, r.Kind != command.Plain, r.ReportsRole, r.Reads && !r.UsesData():
		return Quick
	}
	return Linear
}

// hasLargeCount reports whether a scan has a COUNT of 100,000 or more, which makes it like KEYS.
func hasLargeCount(cmd []byte) bool {
	args := resp.Args(nil, cmd)
	for i := len(args) - 2; i >= 2; i-- {
		if command.IsOption(args[i], "count") {
			return len(args[i+1]) >= len("100000")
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
