package inflight

import (
	"slices"
	"strconv"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// Entry is one accepted command.
type Entry struct {
	size  uint32 // bytes in the log; 0 if they were dropped
	arg   uint16 // depends on Kind; see the methods below
	Kind  command.Kind
	Flags Flags

	Inspect    bool               // the reply may contain a cursor or a role; not handed over
	Observe    bool               // a successful reply shows something new about the node; not handed over
	WriteClass command.WriteClass // set if the bytes are not retained, and by SetStoresNothing; not handed over
	MayHaveRun bool               // it writes, and is sent again although a node may have executed it; see AssumeReissued
	ID         command.ID         // for statistics; not handed over

	unansweredBy nodeHash // the first node that got the command and did not answer it, or 0; not handed over
}

// Flags describe an Entry.
type Flags uint8

// The numbers are part of the handover format.
const (
	Large          Flags = 0x01 // streamed, and never retained
	Retry          Flags = 0x02 // refused without being executed
	Incomplete     Flags = 0x04 // not fully received; only set on the last entry
	CustomErrors   Flags = 0x08 // a large command that can return custom errors
	WaitBarrier    Flags = 0x10 // on an internal command: the next WAIT relies on it; on a WAIT: the writes cannot be confirmed
	BlocksPipeline Flags = 0x20 // nothing may be sent until it is answered
	OrderCheck     Flags = 0x40 // an internal command that checks the order of replies
	OffsetQuery    Flags = 0x80 // an internal command of an earlier release that queries the replication offset; its reply is ignored
)

// Has reports whether the flag is set.
func (e *Entry) Has(flag Flags) bool { return e.Flags&flag != 0 }

// storesNothing is a WriteClass of its own, because an Entry has no room for another field.
const storesNothing command.WriteClass = 0xff

// SetStoresNothing records that the command cannot change the data set. Without it, it may.
func (e *Entry) SetStoresNothing()   { e.WriteClass = storesNothing }
func (e *Entry) StoresNothing() bool { return e.WriteClass == storesNothing }

// IsInternal reports whether holdfast sent the command for itself.
func (e *Entry) IsInternal() bool { return e.Kind == command.Internal || e.Kind == command.VerifyRole }

// HasArg reports whether any of the four values below is set. An entry has at most one of them.
func (e *Entry) HasArg() bool { return e.arg != 0 }

// Pin returns the pin that becomes permanent if a client's command succeeds.
func (e *Entry) Pin() command.Pin       { return command.Pin(e.arg) }
func (e *Entry) SetPin(pin command.Pin) { e.arg = uint16(pin) }

// Reply returns what the client gets for a LocalReply or an AbortMarker, or in place of the rest of
// a reply to EXEC.
func (e *Entry) Reply() Reply     { return Reply(e.arg) }
func (e *Entry) SetReply(r Reply) { e.arg = uint16(r) }

// ReplyMode returns the mode that a ClientReply sets.
func (e *Entry) ReplyMode() uint8        { return uint8(e.arg) }
func (e *Entry) SetReplyMode(mode uint8) { e.arg = uint16(mode) }

// Required reports whether the connection is useless if this Internal command fails.
func (e *Entry) Required() bool { return e.arg != 0 }
func (e *Entry) SetRequired()   { e.arg = 1 }

// Answer turns the command into a synthetic reply.
func (e *Entry) Answer(r Reply) { e.Kind, e.arg = command.LocalReply, uint16(r) }

// AnswerStale replaces the reply to cmd, which a former master gave, with a synthetic reply.
func (e *Entry) AnswerStale(cmd []byte) {
	if e.Kind == command.Wait {
		e.Answer(zeroWaitReply(cmd))
	} else {
		e.Answer(ReplyStaleMaster)
	}
}

// Reply is a synthetic reply, one that holdfast generates itself.
type Reply uint16

// The numbers are part of the handover format.
const (
	ReplyNone               Reply = 0
	ReplyUncertain          Reply = 1  // sent, but never answered
	ReplyStaleMaster        Reply = 2  // answered by a master when another node may already have been promoted
	ReplyHoldExpired        Reply = 3  // waited longer than hold.max_wait
	ReplyBusy               Reply = 4  // the node is running a script; repeats the node's BUSY error
	ReplyHoldFull           Reply = 5  // hold.max_bytes is exceeded, and this client had the most held bytes
	ReplyTooLarge           Reply = 6  // interrupted while being sent, and too large to be retained
	ReplyReplicationDenied  Reply = 7  // replication commands are refused
	ReplyNullExec           Reply = 8  // EXEC after a WATCH was lost
	ReplyExecAbort          Reply = 9  // EXEC after a WATCH was lost and a queued command was refused
	ReplyExecWithoutMulti   Reply = 10 // EXEC after a WATCH was lost, without a MULTI
	ReplyWaitZero           Reply = 11 // WAIT for writes that cannot be confirmed on the current connection
	ReplyWaitAOFZero        Reply = 12 // the same for WAITAOF
	ReplyWrongPass          Reply = 13 // a login that the node refused without replying
	ReplyClientReplyInMulti Reply = 14 // CLIENT REPLY in a transaction
	ReplyUnreplicated       Reply = 15 // a write while the master has too few replicas
	ReplyStateTooLarge      Reply = 16 // a command that would have to be replayed, but exceeds limits.replay_bytes
	ReplyPipelineAborted    Reply = 17 // the rest of a pipeline or transaction whose start exceeded hold.max_wait
	ReplyTooSlow            Reply = 18 // it may be why the node is silent; handed over as ReplyUncertain
	ReplyFailFast           Reply = 19 // the outage has outlasted fail_fast_after; handed over as ReplyHoldExpired
)

// IsValidWait reports whether the server will accept the arguments of a WAIT or WAITAOF.
func IsValidWait(cmd []byte) bool {
	args := resp.Args(nil, cmd)
	numArgs := 3
	if command.Is(resp.Name(cmd), "waitaof") {
		numArgs = 4
	}
	return len(args) == numArgs && !slices.ContainsFunc(args[1:], func(arg []byte) bool {
		_, err := strconv.ParseUint(string(arg), 10, 63)
		return err != nil
	})
}

// zeroWaitReply returns the reply to WAIT or WAITAOF that reports zero replicas.
func zeroWaitReply(cmd []byte) Reply {
	if command.Is(resp.Name(cmd), "waitaof") {
		return ReplyWaitAOFZero
	}
	return ReplyWaitZero
}
