package inflight

import (
	"errors"
	"fmt"

	"holdfast/proxy/command"
)

// Exported is a Queue in the handover format, whose keys and numbers must never change.
type Exported struct {
	Log       []byte      `json:"Log,omitempty"`
	SentBytes int         `json:"Sent,omitempty"` // number of bytes of Log already sent
	Entries   [][4]uint32 `json:"Due,omitempty"`  // size, arg, kind and flags of each Entry
	Tx        uint8       `json:"Tx,omitempty"`

	// MayHaveRun has the indexes of the entries with that field set. It is nil, and not empty, from
	// releases up to 6eed6d8.
	MayHaveRun []int `json:"MayHaveRun,omitzero"`
}

// Export returns the contents of q, which may be nil and has no commands marked for retry.
func (q *Queue) Export() (x Exported) {
	if q == nil {
		return x
	}
	x.MayHaveRun = []int{}
	for e := range q.All() {
		if e.MayHaveRun {
			x.MayHaveRun = append(x.MayHaveRun, len(x.Entries))
		}
		arg := e.arg
		if e.Kind == command.LocalReply && e.Reply() == ReplyTooSlow {
			arg = uint16(ReplyUncertain)
		}
		if e.Kind == command.LocalReply && e.Reply() == ReplyFailFast {
			arg = uint16(ReplyHoldExpired)
		}
		x.Entries = append(x.Entries, [4]uint32{e.size, uint32(arg), uint32(e.Kind), uint32(e.Flags)})
	}
	if q.confirmationsLeft > 0 {
		x.Entries[0][1] = uint32(q.confirmationsLeft)
	}
	x.Log, x.SentBytes, x.Tx = q.Bytes(), q.sentOff-q.headOff, uint8(q.tx)
	return x
}

// Import returns the Queue, or nil if it has no commands.
func (x Exported) Import() (*Queue, error) {
	if len(x.Entries) == 0 {
		return nil, nil
	}
	q := &Queue{log: x.Log, sentOff: x.SentBytes, tx: txMarker(x.Tx)}
	for _, e := range x.Entries {
		q.entries = append(q.entries, Entry{size: e[0], arg: uint16(e[1]), Kind: command.Kind(e[2]), Flags: Flags(e[3])})
	}
	for _, i := range x.MayHaveRun {
		if i < 0 || i >= len(q.entries) {
			return nil, fmt.Errorf("invalid client snapshot: there is no pending command %d", i)
		}
		q.entries[i].MayHaveRun = true
	}
	if first := &q.entries[0]; first.Kind.Subscription() {
		q.confirmationsLeft, first.arg = int(x.Entries[0][1]), 0
	}
	if size := q.offsetOf(len(q.entries)); size != len(x.Log) || x.SentBytes < 0 || x.SentBytes > size {
		return nil, fmt.Errorf("invalid client snapshot: pending commands have %d bytes, expected %d, with %d marked as sent", len(x.Log), size, x.SentBytes)
	}
	return q, nil
}

// offsetOf returns the offset in the log at which entry i begins.
func (q *Queue) offsetOf(i int) int {
	off := q.headOff
	for _, e := range q.entries[q.head:i] {
		off += int(e.size)
	}
	return off
}

// Check returns an error unless the cursors are ordered and refer to the same commands. If shared is
// set, it also returns the number of replies that a shared connection owes. It is meant for tests.
func (q *Queue) Check(shared bool) (repliesDue int, err error) {
	switch {
	case q == nil:
	case q.head < 0 || q.head > q.current || q.current > len(q.entries) || q.headOff < 0 || q.headOff > q.sentOff || q.sentOff > len(q.log):
		return 0, errors.New("pending queue: the cursors are out of order")
	case len(q.entries) == 0: // a tunnel
	case q.offsetOf(len(q.entries)) != len(q.log):
		return 0, errors.New("pending queue: the sizes of the entries do not add up to the log")
	case q.offsetOf(q.current) != q.currentOff:
		return 0, errors.New("pending queue: currentOff is not the offset of the current entry")
	case !shared:
	case q.firstUnsent < q.head || q.firstUnsent > len(q.entries) || q.offsetOf(q.firstUnsent) != q.firstUnsentOff || q.firstUnsentOff < q.sentOff:
		return 0, errors.New("pending queue: firstUnsent is not the first entry with no bytes written")
	default:
		for i := q.current; i < q.firstUnsent; i++ {
			if q.entries[i].Kind != command.LocalReply {
				repliesDue++
			}
		}
	}
	return repliesDue, nil
}

// AssumeReissued sets MayHaveRun on the blocking writes of an imported Queue whose sender has not
// said whether an earlier master had them.
func (q *Queue) AssumeReissued(t *command.Table) {
	for e, cmd := range q.All() {
		e.MayHaveRun = e.Kind == command.Plain && t.Reissue(cmd, 0) != nil && !e.ChangesNothing(cmd, t)
	}
}
