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
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	c := &lifecycle{reloader: reloader{server: server{monitor: &processMonitor{reportPipe: w}}}}
	if code := c.finish(nil, exitOK); code != exitOK {
		t.Errorf("ends with %d", code)
	}
	if err := r.SetReadDeadline(time.Now().Add(testTimeout)); err != nil {
		t.Fatal(err)
	}
	var report [8]byte
	_, err = io.ReadFull(r, report[:])
	if pid, code := binary.NativeEndian.Uint32(report[:]), binary.NativeEndian.Uint32(report[4:]); err != nil || int(pid) != os.Getpid() || code != exitOK {
		t.Errorf("process %d reports %d, %v", pid, code, err)
	}
}
