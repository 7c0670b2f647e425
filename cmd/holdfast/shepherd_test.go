package main

import (
	"encoding/binary"
	"io"
	"os"
	"testing"
	"time"
)

// TestExitCodeIsReported: a successor reports its exit code itself. Its parent learns the code too,
// but may end before it has reported it, and the first process would return 1.
func TestExitCodeIsReported(t *testing.T) {
	hear, tell, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer hear.Close()
	defer tell.Close()
	c := &course{reload: reload{house: house{shepherd: &shepherd{tell: tell}}}}
	if code := c.end(nil, fine); code != fine {
		t.Errorf("ends with %d", code)
	}
	if err := hear.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	var said [8]byte
	_, err = io.ReadFull(hear, said[:])
	if pid, code := binary.NativeEndian.Uint32(said[:]), binary.NativeEndian.Uint32(said[4:]); err != nil || int(pid) != os.Getpid() || code != fine {
		t.Errorf("process %d reports %d, %v", pid, code, err)
	}
}
