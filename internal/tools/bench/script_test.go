//go:build linux

package main

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

func newTestClass(command string, size, pipeline int) class {
	return class{command: command, valueSize: size, pipeline: pipeline}
}

// replyStream returns the replies to n steps starting at from, as Redis would send them.
func replyStream(c class, from, n int) []byte {
	var b []byte
	for k := range n {
		_, reply := c.exchange((from + k) % keyCount(c.valueSize))
		b = append(b, reply...)
	}
	return b
}

func TestBatchIsOneRequestPerStep(t *testing.T) {
	for _, command := range []string{"GET", "SET", mixedCommands} {
		c := newTestClass(command, 64, 16)
		s := c.newScript()
		var want []byte
		for k := range 16 {
			request, _ := c.exchange((s.steps - 3 + k) % s.steps)
			want = append(want, request...)
		}
		if got := s.batch(s.steps-3, 16); !bytes.Equal(got, want) {
			t.Errorf("%s: batch across the last step = %q, want %q", command, got, want)
		}
	}
}

func TestEncode(t *testing.T) {
	if got, want := string(encode("GET", "a bc")), "*2\r\n$3\r\nGET\r\n$4\r\na bc\r\n"; got != want {
		t.Errorf("encode = %q, want %q", got, want)
	}
}

func TestValuesEncodeKeyAndOffset(t *testing.T) {
	for _, size := range []int{1, 64, 1000, 1 << 20} {
		if got := len(valueOf(size, 3)); got != size {
			t.Fatalf("valueOf(%d) has %d bytes", size, got)
		}
	}
	if bytes.Equal(valueOf(64, 1), valueOf(64, 2)) {
		t.Error("two keys have the same value")
	}
	big := valueOf(1<<20, 5)
	if bytes.Equal(big[:8], big[1<<19:1<<19+8]) {
		t.Error("two offsets in a value have the same content")
	}
}

func TestMatchAcrossEverySplit(t *testing.T) {
	for _, c := range []struct {
		command string
		size    int
	}{{"GET", 64}, {"GET", 100}, {"GET", 300}, {"SET", 64}, {mixedCommands, 64}} {
		class := newTestClass(c.command, c.size, 14)
		s := class.newScript()
		stream := replyStream(class, s.steps-2, 14)
		for chunkSize := 1; chunkSize <= len(stream); chunkSize++ {
			cursor := replyCursor{step: s.steps - 2}
			total := 0
			for part := range slices.Chunk(stream, chunkSize) {
				done, ok := s.match(&cursor, part, 14-total)
				if !ok {
					t.Fatalf("%s of %d bytes in chunks of %d: rejected after %d replies", c.command, c.size, chunkSize, total)
				}
				total += done
			}
			if total != 14 || cursor.off != 0 || cursor.step != 12 {
				t.Fatalf("%s of %d bytes in chunks of %d: %d replies, cursor %+v", c.command, c.size, chunkSize, total, cursor)
			}
		}
	}
}

func TestMatchRejectsCorruptHeadAndTail(t *testing.T) {
	for _, size := range []int{64, 100, 300} {
		c := newTestClass("GET", size, 1)
		s := c.newScript()
		correct := replyStream(c, 0, 1)
		for i := range correct {
			compared := i < headLen || i >= len(correct)-tailLen
			for _, chunkSize := range []int{len(correct), 7} {
				corrupt := bytes.Clone(correct)
				corrupt[i] ^= 1
				cursor, rejected := replyCursor{}, false
				for part := range slices.Chunk(corrupt, chunkSize) {
					if _, ok := s.match(&cursor, part, 1); !ok {
						rejected = true
						break
					}
				}
				if rejected != compared {
					t.Fatalf("size %d, byte %d of %d corrupt, chunks of %d: rejected = %v, want %v", size, i, len(correct), chunkSize, rejected, compared)
				}
			}
		}
	}
}

// Each batch ends with one WAIT, whose reply may report one or two replicas.
func TestScriptAppendsWaitToEachBatch(t *testing.T) {
	c := newTestClass("SET", 64, 2)
	c.waitReplicas = 1
	s := c.newScript()
	if batch := string(s.batch(0, 2)); strings.Count(batch, "WAIT") != 1 || !strings.HasSuffix(batch, "$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n") {
		t.Errorf("batch = %q, want exactly one WAIT, at the end", batch)
	}
	for _, replies := range []string{"+OK\r\n+OK\r\n:1\r\n", "+OK\r\n+OK\r\n:2\r\n"} {
		cursor := replyCursor{}
		if done, ok := s.match(&cursor, []byte(replies), 2); !ok || done != 2 {
			t.Errorf("%q: %d, %v", replies, done, ok)
		}
	}
	if _, ok := s.match(&replyCursor{}, []byte("+OK\r\n-ERR"), 2); ok {
		t.Error("an error was accepted")
	}
}

func TestMatchRejectsUnexpectedReplies(t *testing.T) {
	c := newTestClass("GET", 64, 1)
	s := c.newScript()
	twoReplies := replyStream(c, 0, 2)
	cursor := replyCursor{}
	if done, ok := s.match(&cursor, twoReplies, 1); ok || done != 1 {
		t.Errorf("a second reply to one request: %d, %v", done, ok)
	}
	cursor = replyCursor{}
	if _, ok := s.match(&cursor, []byte("$"), 0); ok {
		t.Error("an unsolicited byte was accepted")
	}
	cursor = replyCursor{}
	if _, ok := s.match(&cursor, replyStream(c, 1, 1), 1); ok {
		t.Error("the reply to another key was accepted")
	}
	for _, other := range []string{"-ERR no\r\n", "$-1\r\n", "$65\r\n", "+OK\r\n"} {
		cursor = replyCursor{}
		if _, ok := s.match(&cursor, []byte(other), 1); ok {
			t.Errorf("%q was accepted", other)
		}
	}
}

func TestMatchAndAddDoNotAllocate(t *testing.T) {
	c := newTestClass("GET", 64, 16)
	s := c.newScript()
	stream := replyStream(c, 0, 16)
	var h histogram
	if n := testing.AllocsPerRun(100, func() {
		cursor := replyCursor{}
		done, _ := s.match(&cursor, stream, 16)
		for range done {
			h.add(12345)
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkMatch(b *testing.B) {
	c := newTestClass("GET", 64, 16)
	s := c.newScript()
	stream := replyStream(c, 0, 16)
	b.ReportAllocs()
	for b.Loop() {
		cursor := replyCursor{}
		if _, ok := s.match(&cursor, stream, 16); !ok {
			b.Fatal("match rejected a correct reply")
		}
	}
}

func TestMixedClassProportions(t *testing.T) {
	c := newTestClass(mixedCommands, 64, 1)
	const steps = 250
	transactions, blocking := 0, 0
	for key := range steps {
		request, reply := c.exchange(key)
		if bytes.Contains(request, []byte("MULTI")) {
			transactions++
			value := valueOf(64, key)
			if want := "+OK\r\n+QUEUED\r\n*1\r\n$64\r\n" + string(value) + "\r\n"; string(reply) != want {
				t.Fatalf("reply %q, want %q", reply, want)
			}
		}
		if bytes.Contains(request, []byte("BLMOVE")) {
			blocking++
		}
	}
	if transactions != steps/10 || blocking != steps/10 {
		t.Errorf("%d transactions and %d blocking commands of %d steps", transactions, blocking, steps)
	}
}

func TestConstantReplyIsSameForEveryKey(t *testing.T) {
	c := newTestClass("GET", 64, 1)
	c.constantReply = true
	request, reply := c.exchange(9)
	wantRequest, _ := getExchange(64, 9)
	_, wantReply := getExchange(64, 0)
	if !bytes.Equal(request, wantRequest) || !bytes.Equal(reply, wantReply) {
		t.Errorf("%q, %q", request, reply)
	}
}
