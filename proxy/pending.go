package proxy

import (
	"slices"

	"holdfast/proxy/command"
)

// pending holds what one session has accepted and not yet answered: the commands in order (q),
// and their bytes in one log. The log is both the buffer that is written to the upstream and
// the memory from which commands are sent again after a failover:
//
//	answered | written | to be written
//	        off       sent            len(log)
//
// The entries of q follow each other in the log. An entry of size 0 has no bytes there.
type pending struct {
	log  []byte
	off  int // log[:off] is answered and may be dropped
	sent int // log[off:sent] has been written to the upstream
	q    []entry
	head int
	pair int // q[head:pair] was refused without being executed and will be sent again; the next reply belongs to q[pair]
	at   int // where q[pair] begins in the log
	tx   tx  // what q[head:pair] tells about a transaction

	confirms int // confirmations that q[pair], a subscription or its end, still awaits; 0: none has come

	begun int // on a shared upstream: the first entry of which nothing is written
	next  int // where that entry begins in the log
}

// entry is one accepted command.
type entry struct {
	size uint32 // bytes in the log; 0 if they are no longer kept
	want uint16 // depends on kind: which answer holdfast gives, also in place of the reply to an EXEC; for other commands, the pin that remains if they are accepted
	kind command.Kind
	flag flag

	inspect bool // its reply is about the node, see inspect.go; the receiver of a session finds that again
}

// wantSuccess is entry.want of an own command that must not fail, see pushSure. The number is
// part of the handover format.
const wantSuccess = 1

// tx is whether a transaction is open.
type tx uint8

// The numbers are part of the handover format.
const (
	txUnsaid tx = 0
	txOpen   tx = 1
	txOver   tx = 2
)

type flag uint8

// The numbers are part of the handover format.
const (
	flagLarge  flag = 0x01 // forwarded while it arrives, never kept
	flagAgain  flag = 0x02 // refused without being executed
	flagPart   flag = 0x04 // not received to its end; only the last entry
	flagWordy  flag = 0x08 // of a large command: its author can choose the text of an error
	flagCover  flag = 0x10 // of an own command: the WAIT behind it relies on it; of a WAIT: that failed
	flagAlone  flag = 0x20 // nothing may be sent before it is answered
	flagAsked  flag = 0x40 // of an own command: see links.verify
	flagSurvey flag = 0x80 // of an own command: it asks how far the client has seen the data
)

func (p *pending) empty() bool { return p.head == len(p.q) }
func (p *pending) len() int    { return len(p.q) - p.head }

// few reports whether a client that was stopped at sharedInFlight may continue. It waits for
// half of that, because continuing copies what the client has sent.
func (p *pending) few() bool { return p == nil || p.len() <= sharedInFlight/2 }

// last returns the command that was accepted last.
func (p *pending) last() *entry { return &p.q[len(p.q)-1] }

// alone reports whether the last command must be answered before anything else is sent.
func (p *pending) alone() bool {
	if p == nil {
		return false
	}
	i := len(p.q) - 1
	for i >= p.head && p.q[i].kind == command.Own {
		i--
	}
	return i >= p.head && p.q[i].kind != command.Answer && p.q[i].flag&flagAlone != 0
}

// ownOnly reports whether only holdfast's own commands are outstanding.
func (p *pending) ownOnly() bool {
	return p != nil && !slices.ContainsFunc(p.q[p.head:], func(e entry) bool { return e.kind != command.Own })
}

// unsent returns what is to be written to the upstream.
func (p *pending) unsent() []byte { return p.log[p.sent:] }

// kept returns how many bytes the log holds.
func (p *pending) kept() int { return len(p.log) - p.off }

// push accepts one command with its bytes; nil for an answer that holdfast gives.
func (p *pending) push(e entry, cmd []byte) {
	e.size = uint32(len(cmd))
	p.enqueue(e)
	p.keep(cmd)
}

// follow appends the commands of o.
func (p *pending) follow(o *pending) {
	at := o.off
	for _, e := range o.q[o.head:] {
		p.push(e, o.log[at:at+int(e.size)])
		at += int(e.size)
	}
}

// enqueue and keep together do what push does, for a run of commands: first their entries, then
// their bytes in one piece.
func (p *pending) enqueue(e entry) {
	if len(p.q) == cap(p.q) {
		p.roomInQueue()
	}
	if p.pair == len(p.q) {
		p.at = len(p.log)
	}
	p.q = append(p.q, e)
}

func (p *pending) keep(cmds []byte) {
	p.roomInLog(len(cmds))
	p.log = append(p.log, cmds...)
}

// passOn marks the last command as one that is forwarded while it arrives. worded: see
// master.wordy.
func (p *pending) passOn(worded bool) {
	last := p.last()
	if last.flag |= flagLarge | flagPart; worded {
		last.flag |= flagWordy
	}
}

// grow appends more bytes of that command; end: the last ones.
func (p *pending) grow(more []byte, end bool) {
	p.keep(more)
	last := p.last()
	last.size += uint32(len(more))
	if end {
		last.flag &^= flagPart
	}
}

// roomInLog and roomInQueue drop what is answered if that avoids a larger buffer.
func (p *pending) roomInLog(n int) {
	if p.off > len(p.log)/2 && len(p.log)+n > cap(p.log) {
		p.log = p.log[:copy(p.log, p.log[p.off:])]
		p.sent -= p.off
		p.next -= p.off
		p.at -= p.off
		p.off = 0
	}
}

func (p *pending) roomInQueue() {
	if p.head > len(p.q)/2 {
		p.q = p.q[:copy(p.q, p.q[p.head:])]
		p.pair -= p.head
		p.begun -= p.head
		p.head = 0
	}
}

// waiting returns the entry that the next reply belongs to; nil if none is due.
func (p *pending) waiting() *entry {
	if p.pair < len(p.q) {
		return &p.q[p.pair]
	}
	return nil
}

// command returns the bytes of the entry that the next reply belongs to, or none if they were
// not kept. They are valid until p changes.
func (p *pending) command() []byte {
	if p.q[p.pair].flag&flagLarge != 0 {
		return nil // the log holds only its end
	}
	return p.log[p.at : p.at+int(p.q[p.pair].size)]
}

// asked returns the same of the first command that is the client's own.
func (p *pending) asked() []byte {
	at := p.at
	for _, e := range p.q[p.pair:] {
		switch {
		case e.kind == command.Own || e.kind == command.Prove:
			at += int(e.size)
		case e.flag&flagLarge != 0:
			return nil
		default:
			return p.log[at : at+int(e.size)]
		}
	}
	return nil
}

// pop removes the first entry, which is settled. Nothing may be set aside (pair == head).
func (p *pending) pop() {
	p.off += int(p.q[p.head].size)
	p.head++
	p.pair, p.at = p.head, p.off
	p.sent = max(p.sent, p.off)
	p.begun, p.next = max(p.begun, p.head), max(p.next, p.off)
	if p.head == len(p.q) {
		*p = pending{log: p.log[:0], q: p.q[:0]}
	}
}

// ours reports whether the first entry is an answer of holdfast's own that can be given now.
func (p *pending) ours() bool {
	return p.head < len(p.q) && p.head == p.pair && p.q[p.head].kind == command.Answer
}

// due returns how many commands of the client are not settled.
func (p *pending) due() int {
	n := 0
	for _, e := range p.q[p.head:] {
		if e.kind != command.Prove && e.kind != command.Own {
			n++
		}
	}
	return n
}

// setAside keeps the current entry, to be sent again, and pairs the next reply with the next
// entry.
func (p *pending) setAside() {
	p.q[p.pair].flag |= flagAgain
	p.confirms = 0
	for {
		e := &p.q[p.pair]
		switch e.kind {
		case command.Multi:
			p.tx = txOpen
		case command.Exec, command.Discard, command.NullExec, command.Reset:
			p.tx = txOver
		}
		p.at += int(e.size)
		if p.pair++; p.pair == len(p.q) || p.q[p.pair].kind != command.Answer {
			return
		}
	}
}

// aside reports whether anything is set aside.
func (p *pending) aside() bool { return p != nil && p.pair > p.head }

// inTransaction reports whether the next reply belongs to a transaction. open: one was open
// before the first entry.
func (p *pending) inTransaction(open bool) bool {
	return p.tx == txOpen || p.tx == txUnsaid && open || p.q[p.pair].kind == command.Multi
}

// dropLast removes the last command.
func (p *pending) dropLast() {
	last := p.q[len(p.q)-1]
	p.log = p.log[:len(p.log)-int(last.size)]
	p.sent = min(p.sent, len(p.log))
	p.q = p.q[:len(p.q)-1]
}

// written records that n more bytes were written.
func (p *pending) written(n int) { p.sent += n }

// begin records that n more bytes were written to a shared upstream, and returns how many
// commands begin in them.
func (p *pending) begin(n int) (begun int) {
	p.sent += n
	for ; p.begun < len(p.q) && p.next < p.sent; p.begun++ {
		if p.q[p.begun].kind != command.Answer {
			begun++
		}
		p.next += int(p.q[p.begun].size)
	}
	return begun
}

// awaits reports whether anything was written to a shared upstream, even in part, and is not
// answered.
func (p *pending) awaits() bool { return p != nil && p.pair < p.begun }

// begunRest returns the unwritten end of a command that is partly written.
func (p *pending) begunRest() []byte {
	if p.next <= p.sent {
		return nil
	}
	return p.log[p.sent:p.next]
}

// sentWhole reports whether the command that the next reply belongs to is completely written.
// Only then can a reply arrive.
func (p *pending) sentWhole() bool {
	if p == nil || p.pair >= len(p.q) || p.q[p.pair].flag&flagPart != 0 {
		return false
	}
	return p.at+int(p.q[p.pair].size) <= p.sent
}

// unbegun reports whether nothing was written to the upstream that is not answered. What is written
// of a large command leaves no trace in the log.
func (p *pending) unbegun() bool {
	e := p.waiting()
	return p.sent == p.off && (e == nil || e.flag&flagLarge == 0 && !p.sentWhole())
}

// sentBehind returns how many bytes were written behind the command that the next reply belongs
// to.
func (p *pending) sentBehind() int { return p.sent - p.at - int(p.q[p.pair].size) }

// takeBack records that the last n written bytes did not arrive: the commands that they are
// part of count as unsent again. If the bytes of some commands were not kept, it is unknown
// which these are, and all count as sent.
func (p *pending) takeBack(n int) {
	if n > p.sent-p.off || p.aside() {
		return
	}
	for _, e := range p.q[p.head:] {
		if e.flag&flagLarge != 0 || e.size == 0 && e.kind != command.Answer {
			return
		}
	}
	p.sent -= n
}

// dropWritten drops the written bytes of a last command that is forwarded while it arrives. They
// will never be sent again.
func (p *pending) dropWritten() {
	last := p.last()
	start := len(p.log) - int(last.size)
	if p.sent <= start {
		return
	}
	n := copy(p.log[start:], p.log[p.sent:])
	p.log = p.log[:start+n]
	p.sent = start
	last.size = uint32(n)
}

// forget drops the bytes of ordinary commands that are written, because the log has reached its
// limit. Such commands can still be answered, but not sent again.
func (p *pending) forget() {
	out := p.log[:0]
	sent := 0
	at := p.off
	for i := p.head; i < len(p.q); i++ {
		if i == p.pair {
			p.at = len(out)
		}
		e := &p.q[i]
		cmd := p.log[at : at+int(e.size)]
		at += int(e.size)
		if at <= p.sent {
			if !e.kind.Stateful() && !e.inspect && e.flag&flagAgain == 0 {
				e.size = 0
				continue
			}
			sent += len(cmd)
		} else if at-len(cmd) < p.sent {
			sent += p.sent - (at - len(cmd))
		}
		out = append(out, cmd...)
	}
	p.log, p.off, p.sent, p.next = out, 0, sent, 0
	for _, e := range p.q[p.head:p.begun] {
		p.next += int(e.size)
	}
}

// rewind makes everything unsent again, for a new upstream.
func (p *pending) rewind() {
	p.sent, p.next, p.at = p.off, p.off, p.off
	p.pair, p.begun, p.tx, p.confirms = p.head, p.head, txUnsaid, 0
}
