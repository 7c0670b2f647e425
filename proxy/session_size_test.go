package proxy

import (
	"testing"
	"unsafe"
)

// The next size class of Go's allocator would add to the memory of every idle client.
func TestSessionFitsItsSizeClass(t *testing.T) {
	if size := unsafe.Sizeof(session{}); size > 384 {
		t.Errorf("a session takes %d bytes, want at most 384; consider extraState", size)
	}
}
