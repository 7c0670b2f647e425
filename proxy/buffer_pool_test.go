package proxy

import (
	"bytes"
	"testing"
)

// TestTrimFrontShrinksBuffer checks that a client that has read most of a large reply does not
// retain the whole buffer. Only the unread part counts towards hold.max_bytes.
func TestTrimFrontShrinksBuffer(t *testing.T) {
	var pool bufferPool
	want := bytes.Repeat([]byte("0123456"), 1<<17)
	for b := bytes.Clone(want); len(b) > 50_000; {
		b, want = pool.trimFront(b, 50_000), want[50_000:]
		if !bytes.Equal(b, want) || cap(b) > len(b)*4/3+maxPooledBufferSize {
			t.Fatalf("%d bytes in a buffer of %d, want %d", len(b), cap(b), len(want))
		}
	}
}
