package inflight

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"holdfast/proxy/command"
)

// newPlainQueue returns a queue of plain commands, all unsent.
func newPlainQueue(commands ...string) *Queue {
	p := &Queue{}
	for _, c := range commands {
		p.Push(Entry{Kind: command.Plain}, []byte(c))
	}
	return p
}

func TestQueueRetainsBytesUntilReply(t *testing.T) {
	p := newPlainQueue("one", "two", "three")
	if got := string(p.Unsent()); got != "onetwothree" {
		t.Fatalf("unsent = %q, want all three commands", got)
	}
	p.MarkSent(5)
	if !p.CurrentFullySent() || string(p.CurrentCommand()) != "one" {
		t.Fatalf("current command = %q, fully sent = %v; want one, true", p.CurrentCommand(), p.CurrentFullySent())
	}
	p.Pop()
	if p.CurrentFullySent() {
		t.Fatal("a partly sent command counts as fully sent")
	}
	if got := string(p.Unsent()); got != "othree" || p.Len() != 2 || len(p.Bytes()) != len("twothree") {
		t.Fatalf("after the first reply: unsent = %q, %d entries, %d bytes retained", got, p.Len(), len(p.Bytes()))
	}
	p.Rewind()
	if got := string(p.Unsent()); got != "twothree" {
		t.Fatalf("after rewind: unsent = %q, want twothree", got)
	}
	p.MarkSent(8)
	p.Pop()
	p.Pop()
	if !p.Empty() || len(p.Bytes()) != 0 || len(p.Unsent()) != 0 || p.Current() != nil {
		t.Fatalf("after all replies: %d entries and %d bytes remain, want none", p.Len(), len(p.Bytes()))
	}
}

func TestQueueMarkForRetryKeepsOrder(t *testing.T) {
	p := newPlainQueue("one", "two", "three")
	p.MarkSent(11)
	p.MarkForRetry()
	p.MarkForRetry()
	if string(p.CurrentCommand()) != "three" || p.Len() != 3 {
		t.Fatalf("current command = %q, want three", p.CurrentCommand())
	}
	p.MarkForRetry()
	if p.Current() != nil || p.CurrentFullySent() {
		t.Fatal("a command marked for retry is still current")
	}
	for i, e := range p.entries[p.head:] {
		if e.Flags&Retry == 0 {
			t.Errorf("command %d is not marked for retry", i)
		}
	}
	p.Rewind()
	if string(p.Unsent()) != "onetwothree" || string(p.CurrentCommand()) != "one" {
		t.Fatalf("after rewind: unsent = %q, current command = %q", p.Unsent(), p.CurrentCommand())
	}
}

func TestQueueMarkForRetrySkipsSyntheticReplies(t *testing.T) {
	p := newPlainQueue("one")
	p.Push(Entry{Kind: command.LocalReply}, nil)
	p.Push(Entry{Kind: command.Plain}, []byte("two"))
	p.MarkSent(len(p.Bytes()))
	p.MarkForRetry()
	if string(p.CurrentCommand()) != "two" {
		t.Fatalf("current command has kind %d and bytes %q, want the plain command two", p.Current().Kind, p.CurrentCommand())
	}
}

func TestQueueStreamsLargeCommand(t *testing.T) {
	p := newPlainQueue("one", "beginning")
	p.MarkStreamed(false)
	p.DropStreamedBytes() // nothing has been sent yet
	if string(p.Unsent()) != "onebeginning" {
		t.Fatalf("unsent = %q, want onebeginning", p.Unsent())
	}
	p.MarkSent(7)
	p.DropStreamedBytes()
	if string(p.Unsent()) != "nning" || len(p.Bytes()) != len("onenning") {
		t.Fatalf("unsent = %q, %d bytes retained; want nning, 8", p.Unsent(), len(p.Bytes()))
	}
	p.MarkSent(5)
	p.DropStreamedBytes()
	p.ExtendLast([]byte("middle"), false)
	if string(p.Unsent()) != "middle" || len(p.Bytes()) != len("onemiddle") || p.Len() != 2 {
		t.Fatalf("unsent = %q, %d bytes retained, %d commands; want middle, 9, 2", p.Unsent(), len(p.Bytes()), p.Len())
	}
	p.MarkSent(6)
	p.DropStreamedBytes()
	p.Pop()
	if p.CurrentFullySent() {
		t.Fatal("the large command counts as fully sent before its end arrived")
	}
	p.ExtendLast([]byte("end"), true)
	p.MarkSent(3)
	p.DropStreamedBytes()
	if !p.CurrentFullySent() || len(p.CurrentCommand()) != 0 {
		t.Fatalf("the large command is not fully sent, or its bytes were retained: %q", p.CurrentCommand())
	}
}

func TestQueueDropSentBytesDropsOnlyPlainCommands(t *testing.T) {
	p := newPlainQueue("plain1")
	p.Push(Entry{Kind: command.Select}, []byte("select"))
	p.Push(Entry{Kind: command.Plain, Flags: Retry}, []byte("refused"))
	p.Push(Entry{Kind: command.Plain}, []byte("plain2"))
	p.Push(Entry{Kind: command.Plain}, []byte("unsent"))
	p.MarkSent(6 + 6 + 7 + 6 + 2)
	p.DropSentBytes(nil)
	if string(p.log[p.headOff:]) != "selectrefusedunsent" || string(p.Unsent()) != "sent" {
		t.Fatalf("retained = %q, unsent = %q; want selectrefusedunsent, sent", p.log[p.headOff:], p.Unsent())
	}
	p.Pop()
	if string(p.CurrentCommand()) != "select" {
		t.Fatalf("current command = %q, want select", p.CurrentCommand())
	}
}

func TestQueueDropsPartialCommand(t *testing.T) {
	p := newPlainQueue("one", "beginning")
	p.MarkStreamed(false)
	p.MarkSent(6)
	p.DropStreamedBytes()
	p.DropLast()
	if p.Len() != 1 || len(p.Bytes()) != 3 || len(p.Unsent()) != 0 || !p.CurrentFullySent() {
		t.Fatalf("%d commands, %d bytes retained, unsent = %q; want 1, 3 and nothing", p.Len(), len(p.Bytes()), p.Unsent())
	}
}

func TestQueueClientCountExcludesInternalCommands(t *testing.T) {
	p := newPlainQueue("one", "two")
	p.Push(Entry{Kind: command.VerifyRole}, []byte("hello"))
	p.Push(Entry{Kind: command.LocalReply}, nil)
	if p.NumClientCommands() != 3 {
		t.Fatalf("numClientCommands = %d, want 3", p.NumClientCommands())
	}
}

// queueModel is a simple reference implementation of Queue, with one slice per command.
type queueModel struct {
	entries []queueModelEntry
	sent    int // bytes sent, counted from the first retained byte
	current int
}

type queueModelEntry struct {
	cmd   []byte
	Kind  command.Kind
	Flags Flags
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
		if begin+len(e.cmd) <= m.sent && !e.Kind.Stateful() && e.Flags&Retry == 0 {
			m.sent -= len(e.cmd)
			e.cmd = nil
		}
	}
}

func (m *queueModel) numClientCommands() (count int) {
	for _, e := range m.entries {
		if e.Kind != command.VerifyRole {
			count++
		}
	}
	return count
}

// TestQueueMatchesModel applies the same random operations to a Queue and a queueModel.
func TestQueueMatchesModel(t *testing.T) {
	for seed := range uint64(150) {
		r := rand.New(rand.NewPCG(seed, 1))
		p, m := &Queue{}, &queueModel{}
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

func applyRandomQueueOp(r *rand.Rand, p *Queue, m *queueModel, step int) string {
	last := len(m.entries) - 1
	large := last >= 0 && m.entries[last].Flags&Large != 0
	switch op := r.IntN(12); {
	case op < 4:
		kinds := []command.Kind{command.Plain, command.Plain, command.Plain, command.Select, command.LocalReply, command.VerifyRole}
		e := Entry{Kind: kinds[r.IntN(len(kinds))]}
		cmd := bytes.Repeat([]byte{'a' + byte(step%26)}, 1+r.IntN(40))
		if e.Kind == command.LocalReply {
			cmd = nil
		}
		if e.Kind == command.Plain && r.IntN(6) == 0 {
			e.Flags = Large
		}
		p.Push(e, cmd)
		m.entries = append(m.entries, queueModelEntry{cmd: bytes.Clone(cmd), Kind: e.Kind, Flags: e.Flags})
		return fmt.Sprintf("push(%d,%d bytes)", e.Kind, len(cmd))
	case op == 4 && large:
		more := bytes.Repeat([]byte{'A' + byte(step%26)}, r.IntN(60))
		p.ExtendLast(more, true)
		m.entries[last].cmd = append(m.entries[last].cmd, more...)
		return fmt.Sprintf("extendLast(%d)", len(more))
	case op == 5 && large:
		p.DropStreamedBytes()
		m.dropStreamedBytes()
		return "dropStreamedBytes"
	case op == 6 && m.current < len(m.entries) && expectsServerReply(m.entries[m.current].Kind):
		p.MarkForRetry()
		m.entries[m.current].Flags |= Retry
		for m.current++; m.current < len(m.entries) && !expectsServerReply(m.entries[m.current].Kind); m.current++ {
		}
		return "markForRetry"
	case op == 7 && r.IntN(4) == 0:
		p.DropSentBytes(nil)
		m.dropSentBytes()
		return "dropSentBytes"
	case op == 8 && r.IntN(8) == 0:
		p.Rewind()
		m.sent, m.current = 0, 0
		return "rewind"
	case op > 8 && len(m.entries) > 0 && m.current == 0:
		p.Pop()
		m.pop()
		return "pop"
	}
	k := r.IntN(len(m.log()) - m.sent + 1)
	p.MarkSent(k)
	m.sent += k
	return fmt.Sprintf("markSent(%d)", k)
}

func diffQueueAndModel(p *Queue, m *queueModel) string {
	log := m.log()
	switch {
	case p.Len() != len(m.entries) || p.Empty() != (len(m.entries) == 0):
		return fmt.Sprintf("len = %d, want %d", p.Len(), len(m.entries))
	case len(p.Bytes()) != len(log):
		return fmt.Sprintf("logSize = %d, want %d", len(p.Bytes()), len(log))
	case !bytes.Equal(p.Unsent(), log[m.sent:]):
		return fmt.Sprintf("unsent = %q, want %q", p.Unsent(), log[m.sent:])
	case p.NumClientCommands() != m.numClientCommands():
		return fmt.Sprintf("numClientCommands = %d, want %d", p.NumClientCommands(), m.numClientCommands())
	case (p.Current() == nil) != (m.current == len(m.entries)):
		return fmt.Sprintf("currentEntry = %v with %d of %d entries marked for retry", p.Current(), m.current, len(m.entries))
	case p.HeadIsSynthetic() != (len(m.entries) > 0 && m.current == 0 && m.entries[0].Kind == command.LocalReply):
		return fmt.Sprintf("headIsSynthetic = %v, want the opposite", p.HeadIsSynthetic())
	case p.Current() == nil:
		return ""
	}
	e := m.entries[m.current]
	fullySent := m.offsetOf(m.current)+len(e.cmd) <= m.sent
	if e.Flags&Large != 0 {
		e.cmd = nil
	}
	switch {
	case !bytes.Equal(p.CurrentCommand(), e.cmd):
		return fmt.Sprintf("currentCommand = %q, want %q", p.CurrentCommand(), e.cmd)
	case p.Current().Kind != e.Kind || p.Current().Flags != e.Flags:
		return fmt.Sprintf("current entry has kind %d, flags %b; want %d, %b", p.Current().Kind, p.Current().Flags, e.Kind, e.Flags)
	case p.CurrentFullySent() != fullySent:
		return fmt.Sprintf("currentFullySent = %v, want %v", p.CurrentFullySent(), fullySent)
	}
	return ""
}

// TestQueueRetriesDeepQueueInLinearTime guards against scanning the whole queue for each reply
// after a refusal. That would block a loop, and all its clients, for minutes.
func TestQueueRetriesDeepQueueInLinearTime(t *testing.T) {
	p := newPlainQueue("MULTI")
	for range 1 << 20 {
		p.Push(Entry{Kind: command.Plain}, []byte("A\r\n"))
	}
	p.MarkSent(len(p.Bytes()))
	for p.Current() != nil {
		if !p.CurrentFullySent() || len(p.CurrentCommand()) == 0 || p.inTransaction(false) {
			t.Fatalf("command %d: fully sent = %v, bytes = %q", p.current, p.CurrentFullySent(), p.CurrentCommand())
		}
		p.MarkForRetry()
	}
}
