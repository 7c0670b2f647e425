// Package inflight stores the commands of one client that holdfast has accepted and not yet
// answered, and decides which of them may be sent again.
//
// A [Queue] is filled with Push, written with Unsent and MarkSent, and emptied with Pop as replies
// arrive. If the node refuses a command, MarkForRetry keeps it. If the connection is lost,
// [Queue.Recover] applies [Entry.Fate] to each command. The package does no I/O.
package inflight

import (
	"iter"
	"slices"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// Queue contains a client's accepted, unanswered commands: their entries in order, and
// their bytes in one log. The log is both the write buffer for the upstream and the source from
// which commands are resent after a failover:
//
//	answered | written | to be written |
//	      headOff   sentOff         len(log)
//
// The bytes of the entries are contiguous in the log. An entry of size 0 has no bytes there.
type Queue struct {
	log        []byte
	headOff    int // log[:headOff] is answered and may be dropped
	sentOff    int // log[headOff:sentOff] has been written to the upstream
	entries    []Entry
	head       int
	current    int      // the next reply belongs to entries[current]; entries[head:current] were refused unexecuted and will be resent
	currentOff int      // offset of entries[current] in the log
	tx         txMarker // whether entries[head:current] open or close a transaction

	confirmationsLeft int // confirmations still expected for entries[current], a subscribe or unsubscribe; 0 before the first

	firstUnsent    int // on a shared upstream, the first entry with no bytes written
	firstUnsentOff int // offset of that entry in the log
}

// txMarker records whether a sequence of commands leaves a transaction open or closed.
type txMarker uint8

// The numbers are part of the handover format.
const (
	txUnchanged txMarker = 0
	txOpen      txMarker = 1
	txClosed    txMarker = 2
)

func (q *Queue) Empty() bool { return q.head == len(q.entries) }
func (q *Queue) Len() int    { return len(q.entries) - q.head }

// Last returns the command that was accepted last.
func (q *Queue) Last() *Entry { return &q.entries[len(q.entries)-1] }

// At returns the entry with index i, which is less than Len.
func (q *Queue) At(i int) *Entry { return &q.entries[q.head+i] }

// BlocksPipeline reports whether the last command must be answered before anything else is sent.
func (q *Queue) BlocksPipeline() bool {
	if q == nil {
		return false
	}
	i := len(q.entries) - 1
	for i >= q.head && q.entries[i].Kind == command.Internal {
		i--
	}
	return i >= q.head && q.entries[i].Kind != command.LocalReply && q.entries[i].Flags&BlocksPipeline != 0
}

// HasOnlyInternal reports whether all pending commands are internal.
func (q *Queue) HasOnlyInternal() bool {
	return q != nil && !slices.ContainsFunc(q.entries[q.head:], func(e Entry) bool { return !e.IsInternal() })
}

// Unsent returns the bytes that have yet to be written to the upstream.
func (q *Queue) Unsent() []byte { return q.log[q.sentOff:] }

// HasUnsentClientCommand reports whether Unsent contains more than internal commands. q may be nil.
func (q *Queue) HasUnsentClientCommand() bool {
	if q == nil {
		return false
	}
	unsent := len(q.Unsent())
	for i := len(q.entries) - 1; unsent > 0 && i >= q.head; i-- {
		e := &q.entries[i]
		if e.size > 0 && !e.IsInternal() {
			break
		}
		unsent -= int(e.size)
	}
	return unsent > 0
}

// Push appends an entry and its bytes. cmd is nil for a synthetic reply.
func (q *Queue) Push(e Entry, cmd []byte) {
	e.size = uint32(len(cmd))
	*q.appendEntry() = e
	q.AppendBytes(cmd)
}

// AppendAll appends the commands of other.
func (q *Queue) AppendAll(other *Queue) {
	for e, cmd := range other.All() {
		q.Push(*e, cmd)
	}
}

// PushReply appends a synthetic reply to a command.
func (q *Queue) PushReply(r Reply, id command.ID) {
	q.Push(Entry{Kind: command.LocalReply, arg: uint16(r), ID: id}, nil)
}

// All yields the entries with their bytes, which are empty if they were not retained. q may be nil.
func (q *Queue) All() iter.Seq2[*Entry, []byte] {
	var first, off, end int
	if q != nil {
		first, off, end = q.head, q.headOff, len(q.entries)
	}
	return q.between(first, off, end) // a single call is inlined, so that the loop allocates nothing
}

// between yields entries[first:end]. off is the offset of the first in the log.
func (q *Queue) between(first, off, end int) iter.Seq2[*Entry, []byte] {
	return func(yield func(*Entry, []byte) bool) {
		for i := first; i < end && yield(&q.entries[i], q.commandAt(&q.entries[i], off)); i++ {
			off += int(q.entries[i].size)
		}
	}
}

// commandAt returns the bytes of e, which start at off.
func (q *Queue) commandAt(e *Entry, off int) []byte {
	if e.Has(Large) {
		return nil // the log contains only its end
	}
	return q.log[off : off+int(e.size)]
}

// Bytes returns the retained bytes of all commands.
func (q *Queue) Bytes() []byte { return q.log[q.headOff:] }

// Capacity returns about how many bytes the larger of the queue's two buffers occupies.
func (q *Queue) Capacity() int { return max(cap(q.log), 12*cap(q.entries)) }

// Reset empties the queue for reuse.
func (q *Queue) Reset() { *q = Queue{log: q.log[:0], entries: q.entries[:0]} }

// PushPlain and AppendBytes together do what Push does, for a run of plain commands: first each
// entry, then all their bytes at once.
func (q *Queue) PushPlain(size int, id command.ID, mayStore bool) {
	e := q.appendEntry()
	if e.size, e.ID = uint32(size), id; !mayStore {
		e.SetStoresNothing()
	}
}

// appendEntry appends a zero Entry.
func (q *Queue) appendEntry() *Entry {
	if len(q.entries) == cap(q.entries) {
		q.compactEntries()
	}
	if q.current == len(q.entries) {
		q.currentOff = len(q.log)
	}
	q.entries = append(q.entries, Entry{})
	return q.Last()
}

// AppendBytes appends bytes to the log. A tunnel has only bytes, and no entries.
func (q *Queue) AppendBytes(cmds []byte) {
	q.compactLog(len(cmds))
	q.log = append(q.log, cmds...)
}

// MarkStreamed marks the last command as streamed. For customErrors, see Entry.AllowsCustomErrors.
func (q *Queue) MarkStreamed(customErrors bool) {
	last := q.Last()
	if last.Flags |= Large | Incomplete; customErrors {
		last.Flags |= CustomErrors
	}
}

// ExtendLast appends more bytes to the streamed command. end is set if they complete it.
func (q *Queue) ExtendLast(more []byte, end bool) {
	q.AppendBytes(more)
	last := q.Last()
	last.size += uint32(len(more))
	if end {
		last.Flags &^= Incomplete
	}
}

// compactLog and compactEntries drop answered commands if that avoids growing the slice.
func (q *Queue) compactLog(n int) {
	if q.headOff > len(q.log)/2 && len(q.log)+n > cap(q.log) {
		q.log = q.log[:copy(q.log, q.log[q.headOff:])]
		q.sentOff -= q.headOff
		q.firstUnsentOff -= q.headOff
		q.currentOff -= q.headOff
		q.headOff = 0
	}
}

func (q *Queue) compactEntries() {
	if q.head > len(q.entries)/2 {
		q.entries = q.entries[:copy(q.entries, q.entries[q.head:])]
		q.current -= q.head
		q.firstUnsent -= q.head
		q.head = 0
	}
}

// Current returns the entry that the next reply belongs to, or nil if no reply is expected.
func (q *Queue) Current() *Entry {
	if q.current < len(q.entries) {
		return &q.entries[q.current]
	}
	return nil
}

// CurrentCommand returns the bytes of the current entry, which are empty if they were not retained.
// They are valid until q changes.
func (q *Queue) CurrentCommand() []byte { return q.commandAt(&q.entries[q.current], q.currentOff) }

// ReplaceCurrent changes the bytes with which the current command would be resent. It must have been
// written completely, to an exclusive upstream.
func (q *Queue) ReplaceCurrent(cmd []byte) {
	e := &q.entries[q.current]
	q.log = slices.Replace(q.log, q.currentOff, q.currentOff+int(e.size), cmd...)
	q.sentOff += len(cmd) - int(e.size)
	e.size = uint32(len(cmd))
}

// FirstClientCommand is like CurrentCommand but skips internal commands.
func (q *Queue) FirstClientCommand() []byte {
	for e, cmd := range q.between(q.current, q.currentOff, len(q.entries)) {
		if !e.IsInternal() {
			return cmd
		}
	}
	return nil
}

// Pop removes the first entry, which is complete. No entry may be marked for retry (current must
// equal head).
func (q *Queue) Pop() { q.popUntil(q.head+1, q.headOff+int(q.entries[q.head].size)) }

// popUntil removes the entries before entries[head], which begins at headOff.
func (q *Queue) popUntil(head, headOff int) {
	q.head, q.headOff = head, headOff
	q.confirmationsLeft = 0
	q.current, q.currentOff = q.head, q.headOff
	q.sentOff = max(q.sentOff, q.headOff)
	q.firstUnsent, q.firstUnsentOff = max(q.firstUnsent, q.head), max(q.firstUnsentOff, q.headOff)
	if q.head == len(q.entries) {
		q.Reset()
	}
}

// HeadIsSynthetic reports whether the first entry is a synthetic reply that can be sent now.
func (q *Queue) HeadIsSynthetic() bool {
	return q.head < len(q.entries) && q.head == q.current && q.entries[q.head].Kind == command.LocalReply
}

// NumClientCommands returns the number of commands, excluding internal ones. q may be nil.
func (q *Queue) NumClientCommands() (n int) {
	for e := range q.All() {
		if !e.IsInternal() {
			n++
		}
	}
	return n
}

// PopPlain is Pop for the usual case: the first command is plain and fully sent, its reply needs no
// inspection, and no synthetic reply follows. Otherwise it returns false and does nothing. It adds a
// command that may store data to writes.
func (q *Queue) PopPlain(writes *int) bool {
	plain := q.isPlain(q.head, q.headOff)
	if plain {
		if !q.entries[q.head].StoresNothing() {
			*writes++
		}
		q.Pop()
	}
	return plain
}

// PopPlainRun is PopPlain for each of the replies at the start of data that resp.WholeReply finds, up to
// limit. It returns their number and size.
func (q *Queue) PopPlainRun(data []byte, limit int, writes *int) (count, size int) {
	off := q.headOff
	for ; count < limit && q.isPlain(q.head+count, off); count++ {
		n := resp.WholeReply(data[size:])
		if n == 0 {
			break
		}
		e := &q.entries[q.head+count]
		if size, off = size+n, off+int(e.size); !e.StoresNothing() {
			*writes++
		}
	}
	if count > 0 {
		q.popUntil(q.head+count, off)
	}
	return count, size
}

// isPlain reports whether PopPlain applies to entries[i], which begins at off.
func (q *Queue) isPlain(i, off int) bool {
	if i == len(q.entries) {
		return false
	}
	e := &q.entries[i]
	return e.Kind == command.Plain && e.Flags == 0 && e.arg == 0 && !e.Inspect && !e.Observe && off+int(e.size) <= q.sentOff &&
		(i+1 == len(q.entries) || q.entries[i+1].Kind != command.LocalReply)
}

// Confirm counts a confirmation for the current command, a subscribe or unsubscribe that gets total
// of them, and reports whether it was the last. total is only called for the first.
func (q *Queue) Confirm(total func(cmd []byte) int) (last bool) {
	if q.confirmationsLeft == 0 {
		q.confirmationsLeft = total(q.CurrentCommand())
	}
	q.confirmationsLeft = max(0, q.confirmationsLeft-1)
	return q.confirmationsLeft == 0
}

// MarkForRetry marks the current entry to be resent and advances to the next entry that expects a
// reply.
func (q *Queue) MarkForRetry() {
	q.entries[q.current].Flags |= Retry
	q.confirmationsLeft = 0
	for {
		e := &q.entries[q.current]
		if e.Kind == command.Multi {
			q.tx = txOpen
		} else if endsTx(e.Kind) {
			q.tx = txClosed
		}
		q.currentOff += int(e.size)
		if q.current++; q.current == len(q.entries) || q.entries[q.current].Kind != command.LocalReply {
			return
		}
	}
}

// HasRetries reports whether any entry is marked for retry.
func (q *Queue) HasRetries() bool { return q != nil && q.current > q.head }

// CanRetryInPlace reports whether the commands marked for retry may be resent on the same
// connection. They may not if they could have changed its state, or if the node would take them for
// the rest of an incomplete command.
func (q *Queue) CanRetryInPlace() bool {
	e := q.Current()
	started := e != nil && (q.sentOff > q.currentOff || e.Has(Large)) // the written bytes of a large command are no longer in the log
	return !started && !q.RetriesChangeState()
}

// RetriesChangeState reports whether a command marked for retry may have changed the connection.
func (q *Queue) RetriesChangeState() bool {
	return slices.ContainsFunc(q.entries[q.head:q.current], func(e Entry) bool { return e.Kind.Stateful() })
}

// AwaitingReply is like All for the unanswered commands of which any part may have been written.
func (q *Queue) AwaitingReply() iter.Seq2[*Entry, []byte] {
	return func(yield func(*Entry, []byte) bool) {
		off := q.currentOff
		for e, cmd := range q.between(q.current, off, len(q.entries)) {
			if e.Kind != command.LocalReply && (off < q.sentOff || len(cmd) == 0) && !yield(e, cmd) {
				return
			}
			off += int(e.size)
		}
	}
}

// EndsMidCommand reports whether a retained command has been written only in part.
func (q *Queue) EndsMidCommand() bool {
	off := q.currentOff
	for e := range q.between(q.current, off, len(q.entries)) {
		if off < q.sentOff {
			off += int(e.size)
		}
	}
	return off > q.sentOff
}

// CurrentIsLast reports whether no command follows the current one.
func (q *Queue) CurrentIsLast() bool { return q.current == len(q.entries)-1 }

// inTransaction reports whether the next reply belongs to a transaction. inMulti is whether one was
// open before the first entry.
func (q *Queue) inTransaction(inMulti bool) bool {
	return q.tx == txOpen || q.tx == txUnchanged && inMulti || q.entries[q.current].Kind == command.Multi
}

// DropLast removes the last command.
func (q *Queue) DropLast() {
	last := q.entries[len(q.entries)-1]
	q.log = q.log[:len(q.log)-int(last.size)]
	q.sentOff = min(q.sentOff, len(q.log))
	q.entries = q.entries[:len(q.entries)-1]
}

// MarkSent records that n more bytes were written.
func (q *Queue) MarkSent(n int) { q.sentOff += n }

// MarkSentShared records that n more bytes were written to a shared upstream, and returns how many
// commands start within them. It stops after a MULTI or EXEC, and returns that kind as boundary; the
// caller must then call it again with 0. Otherwise boundary is command.Plain.
func (q *Queue) MarkSentShared(n int) (started int, boundary command.Kind) {
	q.sentOff += n
	for q.firstUnsent < len(q.entries) && q.firstUnsentOff < q.sentOff {
		e := &q.entries[q.firstUnsent]
		q.firstUnsent++
		q.firstUnsentOff += int(e.size)
		if e.Kind != command.LocalReply {
			started++
		}
		if e.Kind == command.Multi || e.Kind == command.Exec {
			return started, e.Kind
		}
	}
	return started, command.Plain
}

// Contains reports whether any of the commands is of kind k. q may be nil.
func (q *Queue) Contains(k command.Kind) bool {
	return q != nil && slices.ContainsFunc(q.entries[q.head:], func(e Entry) bool { return e.Kind == k })
}

// AwaitsSharedReply reports whether an unanswered command has been written, even partially, to a
// shared upstream.
func (q *Queue) AwaitsSharedReply() bool { return q != nil && q.current < q.firstUnsent }

// PartialRemainder returns the unwritten rest of a partially written command.
func (q *Queue) PartialRemainder() []byte {
	if q.firstUnsentOff <= q.sentOff {
		return nil
	}
	return q.log[q.sentOff:q.firstUnsentOff]
}

// CurrentFullySent reports whether the current command has been written completely. Only then can
// its reply arrive.
func (q *Queue) CurrentFullySent() bool {
	if q == nil || q.current >= len(q.entries) || q.entries[q.current].Flags&Incomplete != 0 {
		return false
	}
	return q.currentOff+int(q.entries[q.current].size) <= q.sentOff
}

// NothingSent reports whether no unanswered bytes have been written to the upstream. Large commands
// need a separate check, because their written bytes are dropped from the log.
func (q *Queue) NothingSent() bool {
	e := q.Current()
	return q.sentOff == q.headOff && (e == nil || e.Flags&Large == 0 && !q.CurrentFullySent())
}

// BytesSentAfterCurrent returns how many bytes were written after the current command.
func (q *Queue) BytesSentAfterCurrent() int {
	return q.sentOff - q.currentOff - int(q.entries[q.current].size)
}

// MarkUnsent records that the last n written bytes never arrived, so the commands that they belong
// to count as unsent again. If the bytes of any command were dropped, those commands cannot be
// identified, and all remain marked as sent.
func (q *Queue) MarkUnsent(n int) {
	if n <= q.sentOff-q.headOff && !q.HasRetries() && q.retainsUnanswered() {
		q.sentOff -= n
	}
}

func (q *Queue) retainsUnanswered() bool {
	return !slices.ContainsFunc(q.entries[q.current:], func(e Entry) bool { return e.Has(Large) || e.size == 0 && e.Kind != command.LocalReply })
}

// MarkAllUnsent is MarkUnsent for all unanswered commands, which the node has discarded without
// starting any. q may be nil.
func (q *Queue) MarkAllUnsent() {
	if q != nil && q.Current() != nil && q.retainsUnanswered() {
		q.sentOff = min(q.sentOff, q.currentOff)
	}
}

// DropStreamedBytes drops the written bytes of the last command, which is being streamed. They will
// never be resent.
func (q *Queue) DropStreamedBytes() {
	last := q.Last()
	start := len(q.log) - int(last.size)
	if q.sentOff <= start {
		return
	}
	n := copy(q.log[start:], q.log[q.sentOff:])
	q.log = q.log[:start+n]
	q.sentOff = start
	last.size = uint32(n)
}

// FullySent is like All for the commands that have been written completely.
func (q *Queue) FullySent() iter.Seq2[*Entry, []byte] {
	return func(yield func(*Entry, []byte) bool) {
		end := q.headOff
		for e, cmd := range q.All() {
			if end += int(e.size); end > q.sentOff || !yield(e, cmd) {
				return
			}
		}
	}
}

// MayDropBytes reports whether DropSentBytes applies to the command.
func (e *Entry) MayDropBytes() bool { return !e.Kind.Stateful() && !e.Inspect && e.Flags&Retry == 0 }

// DropSentBytes drops the bytes of ordinary commands that have been written, because the log has
// reached its limit. Those commands can still be answered, but not resent. If classify is not
// nil, their WriteClass is recorded.
func (q *Queue) DropSentBytes(classify *command.Table) {
	out := q.log[:0]
	sent := 0
	off := q.headOff
	for i := q.head; i < len(q.entries); i++ {
		if i == q.current {
			q.currentOff = len(out)
		}
		e := &q.entries[i]
		cmd := q.log[off : off+int(e.size)]
		off += int(e.size)
		if off <= q.sentOff {
			if e.MayDropBytes() {
				if classify != nil && e.size > 0 && !e.Has(Large) {
					e.WriteClass = classify.ClassifyWrite(cmd)
				}
				e.size = 0
				continue
			}
			sent += len(cmd)
		} else if off-len(cmd) < q.sentOff {
			sent += q.sentOff - (off - len(cmd))
		}
		out = append(out, cmd...)
	}
	q.log, q.headOff, q.sentOff, q.firstUnsentOff = out, 0, sent, 0
	for _, e := range q.entries[q.head:q.firstUnsent] {
		q.firstUnsentOff += int(e.size)
	}
}

// Rewind marks all commands as unsent, for a new upstream.
func (q *Queue) Rewind() {
	q.sentOff, q.firstUnsentOff, q.currentOff = q.headOff, q.headOff, q.headOff
	q.current, q.firstUnsent, q.tx, q.confirmationsLeft = q.head, q.head, txUnchanged, 0
}
