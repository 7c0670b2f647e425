package proxy

import (
	"slices"

	"holdfast/proxy/command"
)

// pendingQueue contains a session's accepted, unanswered commands: their entries in order, and
// their bytes in one log. The log is both the write buffer for the upstream and the source from
// which commands are resent after a failover:
//
//	answered | written | to be written |
//	      headOff   sentOff         len(log)
//
// The bytes of the entries are contiguous in the log. An entry of size 0 has no bytes there.
type pendingQueue struct {
	log        []byte
	headOff    int // log[:headOff] is answered and may be dropped
	sentOff    int // log[headOff:sentOff] has been written to the upstream
	entries    []pendingEntry
	head       int
	current    int      // the next reply belongs to entries[current]; entries[head:current] were refused unexecuted and will be resent
	currentOff int      // offset of entries[current] in the log
	tx         txMarker // whether entries[head:current] open or close a transaction

	confirmationsLeft int // confirmations still expected for entries[current], a subscribe or unsubscribe; 0 before the first

	firstUnsent    int // on a shared upstream, the first entry with no bytes written
	firstUnsentOff int // offset of that entry in the log
}

// pendingEntry is one accepted command.
type pendingEntry struct {
	size  uint32 // bytes in the log; 0 if they were dropped
	arg   uint16 // depends on kind: a syntheticReply (which may also replace the reply to an EXEC), or the pin that becomes permanent if the command succeeds
	kind  command.Kind
	flags entryFlags

	inspect bool // the reply must be inspected (see reply_inspect.go); recomputed after a handover

	writeClass command.WriteClass // set if the bytes are not retained; a handover resets it
}

// argMustSucceed is the arg of an internal command that must not fail; see enqueueRequired. The
// number is part of the handover format.
const argMustSucceed = 1

// txMarker records whether a sequence of commands leaves a transaction open or closed.
type txMarker uint8

// The numbers are part of the handover format.
const (
	txUnchanged txMarker = 0
	txOpen      txMarker = 1
	txClosed    txMarker = 2
)

type entryFlags uint8

// The numbers are part of the handover format.
const (
	flagLarge          entryFlags = 0x01 // streamed, and never retained
	flagRetry          entryFlags = 0x02 // refused without being executed
	flagIncomplete     entryFlags = 0x04 // not fully received; only set on the last entry
	flagCustomErrors   entryFlags = 0x08 // a large command that can return custom errors
	flagWaitBarrier    entryFlags = 0x10 // on an internal command: the next WAIT relies on it (see handleWait); on a WAIT: the writes cannot be confirmed
	flagBlocksPipeline entryFlags = 0x20 // nothing may be sent until it is answered
	flagOrderCheck     entryFlags = 0x40 // the internal command of sendOrderCheck
	flagOffsetQuery    entryFlags = 0x80 // the internal command of queryMasterOffset
)

func (p *pendingQueue) empty() bool { return p.head == len(p.entries) }
func (p *pendingQueue) len() int    { return len(p.entries) - p.head }

// belowLowWater reports whether a client that was stopped at maxSharedInFlight may resume. The
// threshold is half the limit, because resuming copies the client's buffered input.
func (p *pendingQueue) belowLowWater() bool { return p == nil || p.len() <= maxSharedInFlight/2 }

// last returns the command that was accepted last.
func (p *pendingQueue) last() *pendingEntry { return &p.entries[len(p.entries)-1] }

// blocksPipeline reports whether the last command must be answered before anything else is sent.
func (p *pendingQueue) blocksPipeline() bool {
	if p == nil {
		return false
	}
	i := len(p.entries) - 1
	for i >= p.head && p.entries[i].kind == command.Internal {
		i--
	}
	return i >= p.head && p.entries[i].kind != command.LocalReply && p.entries[i].flags&flagBlocksPipeline != 0
}

// hasOnlyInternal reports whether all pending commands are internal.
func (p *pendingQueue) hasOnlyInternal() bool {
	return p != nil && !slices.ContainsFunc(p.entries[p.head:], func(e pendingEntry) bool { return e.kind != command.Internal })
}

// unsent returns the bytes that have yet to be written to the upstream.
func (p *pendingQueue) unsent() []byte { return p.log[p.sentOff:] }

// logSize returns the number of unanswered bytes in the log.
func (p *pendingQueue) logSize() int { return len(p.log) - p.headOff }

// push appends an entry and its bytes. cmd is nil for a synthetic reply.
func (p *pendingQueue) push(e pendingEntry, cmd []byte) {
	e.size = uint32(len(cmd))
	p.appendEntry(e)
	p.appendBytes(cmd)
}

// appendAll appends the pending commands of other.
func (p *pendingQueue) appendAll(other *pendingQueue) {
	off := other.headOff
	for _, e := range other.entries[other.head:] {
		p.push(e, other.log[off:off+int(e.size)])
		off += int(e.size)
	}
}

// appendEntry and appendBytes together do what push does, for a run of commands: first each entry,
// then all their bytes at once.
func (p *pendingQueue) appendEntry(e pendingEntry) {
	if len(p.entries) == cap(p.entries) {
		p.compactEntries()
	}
	if p.current == len(p.entries) {
		p.currentOff = len(p.log)
	}
	p.entries = append(p.entries, e)
}

func (p *pendingQueue) appendBytes(cmds []byte) {
	p.compactLog(len(cmds))
	p.log = append(p.log, cmds...)
}

// markStreamed marks the last command as streamed. For customErrors, see master.allowsCustomErrors.
func (p *pendingQueue) markStreamed(customErrors bool) {
	last := p.last()
	if last.flags |= flagLarge | flagIncomplete; customErrors {
		last.flags |= flagCustomErrors
	}
}

// extendLast appends more bytes to the streamed command. end is set if they complete it.
func (p *pendingQueue) extendLast(more []byte, end bool) {
	p.appendBytes(more)
	last := p.last()
	last.size += uint32(len(more))
	if end {
		last.flags &^= flagIncomplete
	}
}

// compactLog and compactEntries drop answered commands if that avoids growing the slice.
func (p *pendingQueue) compactLog(n int) {
	if p.headOff > len(p.log)/2 && len(p.log)+n > cap(p.log) {
		p.log = p.log[:copy(p.log, p.log[p.headOff:])]
		p.sentOff -= p.headOff
		p.firstUnsentOff -= p.headOff
		p.currentOff -= p.headOff
		p.headOff = 0
	}
}

func (p *pendingQueue) compactEntries() {
	if p.head > len(p.entries)/2 {
		p.entries = p.entries[:copy(p.entries, p.entries[p.head:])]
		p.current -= p.head
		p.firstUnsent -= p.head
		p.head = 0
	}
}

// currentEntry returns the entry that the next reply belongs to, or nil if no reply is expected.
func (p *pendingQueue) currentEntry() *pendingEntry {
	if p.current < len(p.entries) {
		return &p.entries[p.current]
	}
	return nil
}

// currentCommand returns the bytes of the current entry, which are empty if they were not retained.
// They are valid until p changes.
func (p *pendingQueue) currentCommand() []byte {
	if p.entries[p.current].flags&flagLarge != 0 {
		return nil // the log contains only its end
	}
	return p.log[p.currentOff : p.currentOff+int(p.entries[p.current].size)]
}

// firstClientCommand is like currentCommand but skips internal commands.
func (p *pendingQueue) firstClientCommand() []byte {
	off := p.currentOff
	for _, e := range p.entries[p.current:] {
		switch {
		case e.kind == command.Internal || e.kind == command.VerifyRole:
			off += int(e.size)
		case e.flags&flagLarge != 0:
			return nil
		default:
			return p.log[off : off+int(e.size)]
		}
	}
	return nil
}

// pop removes the first entry, which is complete. No entry may be marked for retry (current must
// equal head).
func (p *pendingQueue) pop() {
	p.headOff += int(p.entries[p.head].size)
	p.head++
	p.current, p.currentOff = p.head, p.headOff
	p.sentOff = max(p.sentOff, p.headOff)
	p.firstUnsent, p.firstUnsentOff = max(p.firstUnsent, p.head), max(p.firstUnsentOff, p.headOff)
	if p.head == len(p.entries) {
		*p = pendingQueue{log: p.log[:0], entries: p.entries[:0]}
	}
}

// headIsSynthetic reports whether the first entry is a synthetic reply that can be sent now.
func (p *pendingQueue) headIsSynthetic() bool {
	return p.head < len(p.entries) && p.head == p.current && p.entries[p.head].kind == command.LocalReply
}

// numClientCommands returns the number of pending commands, excluding internal ones.
func (p *pendingQueue) numClientCommands() int {
	n := 0
	for _, e := range p.entries[p.head:] {
		if e.kind != command.VerifyRole && e.kind != command.Internal {
			n++
		}
	}
	return n
}

// markForRetry marks the current entry to be resent and advances to the next entry that expects a
// reply.
func (p *pendingQueue) markForRetry() {
	p.entries[p.current].flags |= flagRetry
	p.confirmationsLeft = 0
	for {
		e := &p.entries[p.current]
		switch e.kind {
		case command.Multi:
			p.tx = txOpen
		case command.Exec, command.Discard, command.NullExec, command.Reset:
			p.tx = txClosed
		}
		p.currentOff += int(e.size)
		if p.current++; p.current == len(p.entries) || p.entries[p.current].kind != command.LocalReply {
			return
		}
	}
}

// hasRetries reports whether any entry is marked for retry.
func (p *pendingQueue) hasRetries() bool { return p != nil && p.current > p.head }

// inTransaction reports whether the next reply belongs to a transaction. inMulti is whether one was
// open before the first entry.
func (p *pendingQueue) inTransaction(inMulti bool) bool {
	return p.tx == txOpen || p.tx == txUnchanged && inMulti || p.entries[p.current].kind == command.Multi
}

// dropLast removes the last command.
func (p *pendingQueue) dropLast() {
	last := p.entries[len(p.entries)-1]
	p.log = p.log[:len(p.log)-int(last.size)]
	p.sentOff = min(p.sentOff, len(p.log))
	p.entries = p.entries[:len(p.entries)-1]
}

// markSent records that n more bytes were written.
func (p *pendingQueue) markSent(n int) { p.sentOff += n }

// markSentShared records that n more bytes were written to a shared upstream, and returns how many
// commands start within them.
func (p *pendingQueue) markSentShared(n int) (started int) {
	p.sentOff += n
	for ; p.firstUnsent < len(p.entries) && p.firstUnsentOff < p.sentOff; p.firstUnsent++ {
		if p.entries[p.firstUnsent].kind != command.LocalReply {
			started++
		}
		p.firstUnsentOff += int(p.entries[p.firstUnsent].size)
	}
	return started
}

// awaitsSharedReply reports whether an unanswered command has been written, even partially, to a
// shared upstream.
func (p *pendingQueue) awaitsSharedReply() bool { return p != nil && p.current < p.firstUnsent }

// partialRemainder returns the unwritten rest of a partially written command.
func (p *pendingQueue) partialRemainder() []byte {
	if p.firstUnsentOff <= p.sentOff {
		return nil
	}
	return p.log[p.sentOff:p.firstUnsentOff]
}

// currentFullySent reports whether the current command has been written completely. Only then can
// its reply arrive.
func (p *pendingQueue) currentFullySent() bool {
	if p == nil || p.current >= len(p.entries) || p.entries[p.current].flags&flagIncomplete != 0 {
		return false
	}
	return p.currentOff+int(p.entries[p.current].size) <= p.sentOff
}

// currentStarted reports whether any part of the current command may have been written. The written
// bytes of a large command are no longer in the log.
func (p *pendingQueue) currentStarted() bool {
	e := p.currentEntry()
	return e != nil && (p.sentOff > p.currentOff || e.flags&flagLarge != 0)
}

// nothingSent reports whether no unanswered bytes have been written to the upstream. Large commands
// need a separate check, because their written bytes are dropped from the log.
func (p *pendingQueue) nothingSent() bool {
	e := p.currentEntry()
	return p.sentOff == p.headOff && (e == nil || e.flags&flagLarge == 0 && !p.currentFullySent())
}

// bytesSentAfterCurrent returns how many bytes were written after the current command.
func (p *pendingQueue) bytesSentAfterCurrent() int {
	return p.sentOff - p.currentOff - int(p.entries[p.current].size)
}

// markUnsent records that the last n written bytes never arrived, so the commands that they belong
// to count as unsent again. If the bytes of any command were dropped, those commands cannot be
// identified, and all remain marked as sent.
func (p *pendingQueue) markUnsent(n int) {
	if n > p.sentOff-p.headOff || p.hasRetries() {
		return
	}
	for _, e := range p.entries[p.head:] {
		if e.flags&flagLarge != 0 || e.size == 0 && e.kind != command.LocalReply {
			return
		}
	}
	p.sentOff -= n
}

// dropStreamedBytes drops the written bytes of the last command, which is being streamed. They will
// never be resent.
func (p *pendingQueue) dropStreamedBytes() {
	last := p.last()
	start := len(p.log) - int(last.size)
	if p.sentOff <= start {
		return
	}
	n := copy(p.log[start:], p.log[p.sentOff:])
	p.log = p.log[:start+n]
	p.sentOff = start
	last.size = uint32(n)
}

// dropSentBytes drops the bytes of ordinary commands that have been written, because the log has
// reached its limit. Those commands can still be answered, but not resent.
func (p *pendingQueue) dropSentBytes() {
	out := p.log[:0]
	sent := 0
	off := p.headOff
	for i := p.head; i < len(p.entries); i++ {
		if i == p.current {
			p.currentOff = len(out)
		}
		e := &p.entries[i]
		cmd := p.log[off : off+int(e.size)]
		off += int(e.size)
		if off <= p.sentOff {
			if !e.kind.Stateful() && !e.inspect && e.flags&flagRetry == 0 {
				e.size = 0
				continue
			}
			sent += len(cmd)
		} else if off-len(cmd) < p.sentOff {
			sent += p.sentOff - (off - len(cmd))
		}
		out = append(out, cmd...)
	}
	p.log, p.headOff, p.sentOff, p.firstUnsentOff = out, 0, sent, 0
	for _, e := range p.entries[p.head:p.firstUnsent] {
		p.firstUnsentOff += int(e.size)
	}
}

// rewind marks all commands as unsent, for a new upstream.
func (p *pendingQueue) rewind() {
	p.sentOff, p.firstUnsentOff, p.currentOff = p.headOff, p.headOff, p.headOff
	p.current, p.firstUnsent, p.tx, p.confirmationsLeft = p.head, p.head, txUnchanged, 0
}
