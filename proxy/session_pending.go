package proxy

import (
	"slices"

	"holdfast/proxy/command"
)

// pendingQueue holds what one session has accepted and not yet answered: the commands in order (q),
// and their bytes in one log. The log is both the buffer that is written to the upstream and
// the memory from which commands are sent again after a failover:
//
//	answered | written | to be written
//	        off       sent            len(log)
//
// The entries of q follow each other in the log. An entry of size 0 has no bytes there.
type pendingQueue struct {
	log        []byte
	headOff    int // log[:off] is answered and may be dropped
	sentOff    int // log[off:sent] has been written to the upstream
	entries    []pendingEntry
	head       int
	current    int      // q[head:pair] was refused without being executed and will be sent again; the next reply belongs to q[pair]
	currentOff int      // where q[pair] begins in the log
	tx         txMarker // what q[head:pair] tells about a transaction

	confirmationsLeft int // confirmations that q[pair], a subscription or its end, still awaits; 0: none has come

	firstUnsent    int // on a shared upstream: the first entry of which nothing is written
	firstUnsentOff int // where that entry begins in the log
}

// pendingEntry is one accepted command.
type pendingEntry struct {
	size  uint32 // bytes in the log; 0 if they are no longer kept
	arg   uint16 // depends on kind: which answer holdfast gives, also in place of the reply to an EXEC; for other commands, the pin that remains if they are accepted
	kind  command.Kind
	flags entryFlags

	inspect bool // its reply is about the node, see inspect.go; the receiver of a session finds that again
}

// argMustSucceed is entry.want of an own command that must not fail, see enqueueRequired. The number is
// part of the handover format.
const argMustSucceed = 1

// txMarker is whether a transaction is open.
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
	flagLarge          entryFlags = 0x01 // forwarded while it arrives, never kept
	flagRetry          entryFlags = 0x02 // refused without being executed
	flagIncomplete     entryFlags = 0x04 // not received to its end; only the last entry
	flagCustomErrors   entryFlags = 0x08 // of a large command: its author can choose the text of an error
	flagWaitBarrier    entryFlags = 0x10 // of an own command: the WAIT behind it relies on it; of a WAIT: that failed
	flagBlocksPipeline entryFlags = 0x20 // nothing may be sent before it is answered
	flagOrderCheck     entryFlags = 0x40 // of an own command: see links.verify
	flagOffsetQuery    entryFlags = 0x80 // of an own command: it asks how far the client has seen the data
)

func (p *pendingQueue) empty() bool { return p.head == len(p.entries) }
func (p *pendingQueue) len() int    { return len(p.entries) - p.head }

// belowLowWater reports whether a client that was stopped at maxSharedInFlight may continue. It waits for
// half of that, because continuing copies what the client has sent.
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

// hasOnlyInternal reports whether only holdfast's own commands are outstanding.
func (p *pendingQueue) hasOnlyInternal() bool {
	return p != nil && !slices.ContainsFunc(p.entries[p.head:], func(e pendingEntry) bool { return e.kind != command.Internal })
}

// unsent returns what is to be written to the upstream.
func (p *pendingQueue) unsent() []byte { return p.log[p.sentOff:] }

// logSize returns how many bytes the log holds.
func (p *pendingQueue) logSize() int { return len(p.log) - p.headOff }

// push accepts one command with its bytes; nil for an answer that holdfast gives.
func (p *pendingQueue) push(e pendingEntry, cmd []byte) {
	e.size = uint32(len(cmd))
	p.appendEntry(e)
	p.appendBytes(cmd)
}

// appendAll appends the commands of o.
func (p *pendingQueue) appendAll(other *pendingQueue) {
	off := other.headOff
	for _, e := range other.entries[other.head:] {
		p.push(e, other.log[off:off+int(e.size)])
		off += int(e.size)
	}
}

// appendEntry and keep together do what push does, for a run of commands: first their entries, then
// their bytes in one piece.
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

// markStreamed marks the last command as one that is forwarded while it arrives. worded: see
// master.wordy.
func (p *pendingQueue) markStreamed(customErrors bool) {
	last := p.last()
	if last.flags |= flagLarge | flagIncomplete; customErrors {
		last.flags |= flagCustomErrors
	}
}

// extendLast appends more bytes of that command; end: the last ones.
func (p *pendingQueue) extendLast(more []byte, end bool) {
	p.appendBytes(more)
	last := p.last()
	last.size += uint32(len(more))
	if end {
		last.flags &^= flagIncomplete
	}
}

// compactLog and compactEntries drop what is answered if that avoids a larger buffer.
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

// currentEntry returns the entry that the next reply belongs to; nil if none is due.
func (p *pendingQueue) currentEntry() *pendingEntry {
	if p.current < len(p.entries) {
		return &p.entries[p.current]
	}
	return nil
}

// currentCommand returns the bytes of the entry that the next reply belongs to, or none if they were
// not kept. They are valid until p changes.
func (p *pendingQueue) currentCommand() []byte {
	if p.entries[p.current].flags&flagLarge != 0 {
		return nil // the log holds only its end
	}
	return p.log[p.currentOff : p.currentOff+int(p.entries[p.current].size)]
}

// firstClientCommand returns the same of the first command that is the client's own.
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

// pop removes the first entry, which is settled. Nothing may be set aside (pair == head).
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

// headIsSynthetic reports whether the first entry is an answer of holdfast's own that can be given now.
func (p *pendingQueue) headIsSynthetic() bool {
	return p.head < len(p.entries) && p.head == p.current && p.entries[p.head].kind == command.LocalReply
}

// numClientCommands returns how many commands of the client are not settled.
func (p *pendingQueue) numClientCommands() int {
	n := 0
	for _, e := range p.entries[p.head:] {
		if e.kind != command.VerifyRole && e.kind != command.Internal {
			n++
		}
	}
	return n
}

// markForRetry keeps the current entry, to be sent again, and pairs the next reply with the next
// entry.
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

// hasRetries reports whether anything is set aside.
func (p *pendingQueue) hasRetries() bool { return p != nil && p.current > p.head }

// inTransaction reports whether the next reply belongs to a transaction. open: one was open
// before the first entry.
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
// commands begin in them.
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

// awaitsSharedReply reports whether anything was written to a shared upstream, even in part, and is not
// answered.
func (p *pendingQueue) awaitsSharedReply() bool { return p != nil && p.current < p.firstUnsent }

// partialRemainder returns the unwritten end of a command that is partly written.
func (p *pendingQueue) partialRemainder() []byte {
	if p.firstUnsentOff <= p.sentOff {
		return nil
	}
	return p.log[p.sentOff:p.firstUnsentOff]
}

// currentFullySent reports whether the command that the next reply belongs to is completely written.
// Only then can a reply arrive.
func (p *pendingQueue) currentFullySent() bool {
	if p == nil || p.current >= len(p.entries) || p.entries[p.current].flags&flagIncomplete != 0 {
		return false
	}
	return p.currentOff+int(p.entries[p.current].size) <= p.sentOff
}

// nothingSent reports whether nothing was written to the upstream that is not answered. What is written
// of a large command leaves no trace in the log.
func (p *pendingQueue) nothingSent() bool {
	e := p.currentEntry()
	return p.sentOff == p.headOff && (e == nil || e.flags&flagLarge == 0 && !p.currentFullySent())
}

// bytesSentAfterCurrent returns how many bytes were written behind the command that the next reply belongs
// to.
func (p *pendingQueue) bytesSentAfterCurrent() int {
	return p.sentOff - p.currentOff - int(p.entries[p.current].size)
}

// markUnsent records that the last n written bytes did not arrive: the commands that they are
// part of count as unsent again. If the bytes of some commands were not kept, it is unknown
// which these are, and all count as sent.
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

// dropStreamedBytes drops the written bytes of a last command that is forwarded while it arrives. They
// will never be sent again.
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

// dropSentBytes drops the bytes of ordinary commands that are written, because the log has reached its
// limit. Such commands can still be answered, but not sent again.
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

// rewind makes everything unsent again, for a new upstream.
func (p *pendingQueue) rewind() {
	p.sentOff, p.firstUnsentOff, p.currentOff = p.headOff, p.headOff, p.headOff
	p.current, p.firstUnsent, p.tx, p.confirmationsLeft = p.head, p.head, txUnchanged, 0
}
