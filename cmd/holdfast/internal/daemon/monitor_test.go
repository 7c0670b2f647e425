package daemon

import (
	"encoding/binary"
	"io"
	"os"
	"testing"
	"time"
)

// A successor reports its own exit code to the monitor process. Its parent also gets the code, but
// may exit before reporting it, and the monitor would then exit with 1.
func TestSuccessorReportsExitCodeToMonitor(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	l := &lifecycle{server: &server{monitor: &processMonitor{reportPipe: w}}}
	if code := l.finish(nil, exitOK); code != exitOK {
		t.Errorf("finish() = %d, want 0", code)
	}
	if err := r.SetReadDeadline(time.Now().Add(30 * time.Second)); err != nil {
		t.Fatal(err)
	}
	var report [8]byte
	_, err = io.ReadFull(r, report[:])
	if pid, code := binary.NativeEndian.Uint32(report[:]), binary.NativeEndian.Uint32(report[4:]); err != nil || int(pid) != os.Getpid() || code != exitOK {
		t.Errorf("report has PID %d and code %d, error %v; want this process and code 0", pid, code, err)
	}
}
