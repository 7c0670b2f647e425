package proxy

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"holdfast/proxy/command"
)

// newPlainQueue returns a queue of plain commands, all unsent.
func newPlainQueue(commands ...string) *pendingQueue {
	p := &pendingQueue{}
	for _, c := range commands {
		p.push(pendingEntry{kind: command.Plain}, []byte(c))
	}
	return p
}

func TestPendingRetainsBytesUntilReply(t *testing.T) {
	p := newPlainQueue("one", "two", "three")
	if got := string(p.unsent()); got != "onetwothree" {
		t.Fatalf("unsent = %q, want all three commands", got)
	}
	p.markSent(5)
	if !p.currentFullySent() || string(p.currentCommand()) != "one" {
		t.Fatalf("current command = %q, fully sent = %v; want one, true", p.currentCommand(), p.currentFullySent())
	}
	p.pop()
	if p.currentFullySent() {
		t.Fatal("a partly sent command counts as fully sent")
	}
	if got := string(p.unsent()); got != "othree" || p.len() != 2 || p.logSize() != len("twothree") {
		t.Fatalf("after the first reply: unsent = %q, %d entries, %d bytes retained", got, p.len(), p.logSize())
	}
	p.rewind()
	if got := string(p.unsent()); got != "twothree" {
		t.Fatalf("after rewind: unsent = %q, want twothree", got)
	}
	p.markSent(8)
	p.pop()
	p.pop()
	if !p.empty() || p.logSize() != 0 || len(p.unsent()) != 0 || p.currentEntry() != nil {
		t.Fatalf("after all replies: %d entries and %d bytes remain, want none", p.len(), p.logSize())
	}
}

func TestPendingMarkForRetryKeepsOrder(t *testing.T) {
	p := newPlainQueue("one", "two", "three")
	p.markSent(11)
	p.markForRetry()
	p.markForRetry()
	if string(p.currentCommand()) != "three" || p.len() != 3 {
		t.Fatalf("current command = %q, want three", p.currentCommand())
	}
	p.markForRetry()
	if p.currentEntry() != nil || p.currentFullySent() {
		t.Fatal("a command marked for retry is still current")
	}
	for i, e := range p.entries[p.head:] {
		if e.flags&flagRetry == 0 {
			t.Errorf("command %d is not marked for retry", i)
		}
	}
	p.rewind()
	if string(p.unsent()) != "onetwothree" || string(p.currentCommand()) != "one" {
		t.Fatalf("after rewind: unsent = %q, current command = %q", p.unsent(), p.currentCommand())
	}
}

func TestPendingMarkForRetrySkipsSyntheticReplies(t *testing.T) {
	p := newPlainQueue("one")
	p.push(pendingEntry{kind: command.LocalReply}, nil)
	p.push(pendingEntry{kind: command.Plain}, []byte("two"))
	p.markSent(p.logSize())
	p.markForRetry()
	if string(p.currentCommand()) != "two" {
		t.Fatalf("current command has kind %d and bytes %q, want the plain command two", p.currentEntry().kind, p.currentCommand())
	}
}

func TestPendingStreamsLargeCommand(t *testing.T) {
	p := newPlainQueue("one", "beginning")
	p.markStreamed(false)
	p.dropStreamedBytes() // nothing has been sent yet
	if string(p.unsent()) != "onebeginning" {
		t.Fatalf("unsent = %q, want onebeginning", p.unsent())
	}
	p.markSent(7)
	p.dropStreamedBytes()
	if string(p.unsent()) != "nning" || p.logSize() != len("onenning") {
		t.Fatalf("unsent = %q, %d bytes retained; want nning, 8", p.unsent(), p.logSize())
	}
	p.markSent(5)
	p.dropStreamedBytes()
	p.extendLast([]byte("middle"), false)
	if string(p.unsent()) != "middle" || p.logSize() != len("onemiddle") || p.len() != 2 {
		t.Fatalf("unsent = %q, %d bytes retained, %d commands; want middle, 9, 2", p.unsent(), p.logSize(), p.len())
	}
	p.markSent(6)
	p.dropStreamedBytes()
	p.pop()
	if p.currentFullySent() {
		t.Fatal("the large command counts as fully sent before its end arrived")
	}
	p.extendLast([]byte("end"), true)
	p.markSent(3)
	p.dropStreamedBytes()
	if !p.currentFullySent() || len(p.currentCommand()) != 0 {
		t.Fatalf("the large command is not fully sent, or its bytes were retained: %q", p.currentCommand())
	}
}

func TestPendingDropSentBytesDropsOnlyPlainCommands(t *testing.T) {
	p := newPlainQueue("plain1")
	p.push(pendingEntry{kind: command.Select}, []byte("select"))
	p.push(pendingEntry{kind: command.Plain, flags: flagRetry}, []byte("refused"))
	p.push(pendingEntry{kind: command.Plain}, []byte("plain2"))
	p.push(pendingEntry{kind: command.Plain}, []byte("unsent"))
	p.markSent(6 + 6 + 7 + 6 + 2)
	p.dropSentBytes()
	if string(p.log[p.headOff:]) != "selectrefusedunsent" || string(p.unsent()) != "sent" {
		t.Fatalf("retained = %q, unsent = %q; want selectrefusedunsent, sent", p.log[p.headOff:], p.unsent())
	}
	p.pop()
	if string(p.currentCommand()) != "select" {
		t.Fatalf("current command = %q, want select", p.currentCommand())
	}
}

func TestPendingDropsPartialCommand(t *testing.T) {
	p := newPlainQueue("one", "beginning")
	p.markStreamed(false)
	p.markSent(6)
	p.dropStreamedBytes()
	p.dropLast()
	if p.len() != 1 || p.logSize() != 3 || len(p.unsent()) != 0 || !p.currentFullySent() {
		t.Fatalf("%d commands, %d bytes retained, unsent = %q; want 1, 3 and nothing", p.len(), p.logSize(), p.unsent())
	}
}

func TestPendingClientCountExcludesInternalCommands(t *testing.T) {
	p := newPlainQueue("one", "two")
	p.push(pendingEntry{kind: command.VerifyRole}, []byte("hello"))
	p.push(pendingEntry{kind: command.LocalReply}, nil)
	if p.numClientCommands() != 3 {
		t.Fatalf("numClientCommands = %d, want 3", p.numClientCommands())
	}
}

// queueModel is a simple reference implementation of pendingQueue, with one slice per command.
type queueModel struct {
	entries []queueModelEntry
	sent    int // bytes sent, counted from the first retained byte
	current int
}

type queueModelEntry struct {
	cmd   []byte
	kind  command.Kind
	flags entryFlags
}

func (m *queueModel) log() (all []byte) {
	for _, e := range m.entries {
		all = append(all, e.cmd...)
	}
	return all
}

// offsetOf returns the offset of entry i in the log.
func (m *queueModel) offsetOf(i int) (offset int) {
	for _, e := range m.entries[:i] {
		offset += len(e.cmd)
	}
	return offset
}

func (m *queueModel) pop() {
	m.sent = max(0, m.sent-len(m.entries[0].cmd))
	m.entries = m.entries[1:]
	m.current = 0
}

func (m *queueModel) dropStreamedBytes() {
	last := len(m.entries) - 1
	begin := m.offsetOf(last)
	if m.sent <= begin {
		return
	}
	m.entries[last].cmd = m.entries[last].cmd[m.sent-begin:]
	m.sent = begin
}

func (m *queueModel) dropSentBytes() {
	for i := range m.entries {
		e := &m.entries[i]
		begin := m.offsetOf(i)
		if begin+len(e.cmd) <= m.sent && !e.kind.Stateful() && e.flags&flagRetry == 0 {
			m.sent -= len(e.cmd)
			e.cmd = nil
		}
	}
}

func (m *queueModel) numClientCommands() (count int) {
	for _, e := range m.entries {
		if e.kind != command.VerifyRole {
			count++
		}
	}
	return count
}

// TestPendingMatchesModel applies the same random operations to a pendingQueue and a queueModel.
func TestPendingMatchesModel(t *testing.T) {
	for seed := range uint64(150) {
		r := rand.New(rand.NewPCG(seed, 1))
		p, m := &pendingQueue{}, &queueModel{}
		var trace []string
		for step := range 400 {
			trace = append(trace, applyRandomQueueOp(r, p, m, step))
			if diff := diffQueueAndModel(p, m); diff != "" {
				t.Fatalf("seed %d, step %d: %s\nafter %v", seed, step, diff, trace[max(0, len(trace)-30):])
			}
		}
	}
}

// expectsServerReply reports whether the server replies to a command of kind k.
func expectsServerReply(k command.Kind) bool { return k != command.LocalReply }

func applyRandomQueueOp(r *rand.Rand, p *pendingQueue, m *queueModel, step int) string {
	last := len(m.entries) - 1
	large := last >= 0 && m.entries[last].flags&flagLarge != 0
	switch op := r.IntN(12); {
	case op < 4:
		kinds := []command.Kind{command.Plain, command.Plain, command.Plain, command.Select, command.LocalReply, command.VerifyRole}
		e := pendingEntry{kind: kinds[r.IntN(len(kinds))]}
		cmd := bytes.Repeat([]byte{'a' + byte(step%26)}, 1+r.IntN(40))
		if e.kind == command.LocalReply {
			cmd = nil
		}
		if e.kind == command.Plain && r.IntN(6) == 0 {
			e.flags = flagLarge
		}
		p.push(e, cmd)
		m.entries = append(m.entries, queueModelEntry{cmd: bytes.Clone(cmd), kind: e.kind, flags: e.flags})
		return fmt.Sprintf("push(%d,%d bytes)", e.kind, len(cmd))
	case op == 4 && large:
		more := bytes.Repeat([]byte{'A' + byte(step%26)}, r.IntN(60))
		p.extendLast(more, true)
		m.entries[last].cmd = append(m.entries[last].cmd, more...)
		return fmt.Sprintf("extendLast(%d)", len(more))
	case op == 5 && large:
		p.dropStreamedBytes()
		m.dropStreamedBytes()
		return "dropStreamedBytes"
	case op == 6 && m.current < len(m.entries) && expectsServerReply(m.entries[m.current].kind):
		p.markForRetry()
		m.entries[m.current].flags |= flagRetry
		for m.current++; m.current < len(m.entries) && !expectsServerReply(m.entries[m.current].kind); m.current++ {
		}
		return "markForRetry"
	case op == 7 && r.IntN(4) == 0:
		p.dropSentBytes()
		m.dropSentBytes()
		return "dropSentBytes"
	case op == 8 && r.IntN(8) == 0:
		p.rewind()
		m.sent, m.current = 0, 0
		return "rewind"
	case op > 8 && len(m.entries) > 0 && m.current == 0:
		p.pop()
		m.pop()
		return "pop"
	}
	k := r.IntN(len(m.log()) - m.sent + 1)
	p.markSent(k)
	m.sent += k
	return fmt.Sprintf("markSent(%d)", k)
}

func diffQueueAndModel(p *pendingQueue, m *queueModel) string {
	log := m.log()
	switch {
	case p.len() != len(m.entries) || p.empty() != (len(m.entries) == 0):
		return fmt.Sprintf("len = %d, want %d", p.len(), len(m.entries))
	case p.logSize() != len(log):
		return fmt.Sprintf("logSize = %d, want %d", p.logSize(), len(log))
	case !bytes.Equal(p.unsent(), log[m.sent:]):
		return fmt.Sprintf("unsent = %q, want %q", p.unsent(), log[m.sent:])
	case p.numClientCommands() != m.numClientCommands():
		return fmt.Sprintf("numClientCommands = %d, want %d", p.numClientCommands(), m.numClientCommands())
	case (p.currentEntry() == nil) != (m.current == len(m.entries)):
		return fmt.Sprintf("currentEntry = %v with %d of %d entries marked for retry", p.currentEntry(), m.current, len(m.entries))
	case p.headIsSynthetic() != (len(m.entries) > 0 && m.current == 0 && m.entries[0].kind == command.LocalReply):
		return fmt.Sprintf("headIsSynthetic = %v, want the opposite", p.headIsSynthetic())
	case p.currentEntry() == nil:
		return ""
	}
	e := m.entries[m.current]
	fullySent := m.offsetOf(m.current)+len(e.cmd) <= m.sent
	if e.flags&flagLarge != 0 {
		e.cmd = nil
	}
	switch {
	case !bytes.Equal(p.currentCommand(), e.cmd):
		return fmt.Sprintf("currentCommand = %q, want %q", p.currentCommand(), e.cmd)
	case p.currentEntry().kind != e.kind || p.currentEntry().flags != e.flags:
		return fmt.Sprintf("current entry has kind %d, flags %b; want %d, %b", p.currentEntry().kind, p.currentEntry().flags, e.kind, e.flags)
	case p.currentFullySent() != fullySent:
		return fmt.Sprintf("currentFullySent = %v, want %v", p.currentFullySent(), fullySent)
	}
	return ""
}

// TestPendingRetriesDeepQueueInLinearTime guards against scanning the whole queue for each reply
// after a refusal. That would block a loop, and all its clients, for minutes.
func TestPendingRetriesDeepQueueInLinearTime(t *testing.T) {
	p := newPlainQueue("MULTI")
	for range maxInFlight {
		p.push(pendingEntry{kind: command.Plain}, []byte("A\r\n"))
	}
	p.markSent(p.logSize())
	for p.currentEntry() != nil {
		if !p.currentFullySent() || len(p.currentCommand()) == 0 || p.inTransaction(false) {
			t.Fatalf("command %d: fully sent = %v, bytes = %q", p.current, p.currentFullySent(), p.currentCommand())
		}
		p.markForRetry()
	}
}
