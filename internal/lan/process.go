//go:build linux

package lan

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/redistest"
)

// Process is a program inside a host, of which all that it prints is kept.
type Process struct {
	*redistest.Process
	argv []string
	out  outputBuffer
}

// Start starts cmd inside the host for a test. What it prints is shown if the test
// fails; the test's end kills it if it still runs.
func (h *Host) Start(tb testing.TB, cmd *exec.Cmd) *Process {
	tb.Helper()
	p := &Process{argv: cmd.Args, out: outputBuffer{changed: make(chan struct{})}}
	cmd.Stdout, cmd.Stderr = &p.out, &p.out
	var err error
	if p.Process, err = h.Host.Start(cmd); err != nil {
		tb.Fatalf("in %s: %v", h.Name, err)
	}
	tb.Cleanup(func() {
		p.Kill()
		if tb.Failed() {
			tb.Logf("%s in %s said:\n%s", cmd.Args[0], h.Name, p.Output())
		}
	})
	return p
}

// Stop asks the program to end (SIGTERM) and waits until it has.
func (p *Process) Stop(tb testing.TB) {
	tb.Helper()
	p.Signal(syscall.SIGTERM)
	select {
	case <-p.Done():
	case <-time.After(10 * time.Second):
		tb.Fatalf("%s has not ended 10 s after SIGTERM", p.argv[0])
	}
}

// Kill ends the program and its descendants at once, without a last word of any of
// them, and waits until it is reaped. It is stopped first, or it would see its
// children die and start others.
func (p *Process) Kill() {
	p.Signal(syscall.SIGSTOP)
	p.signalTree(syscall.SIGKILL)
	<-p.Done()
}

// Freeze stops the program and its descendants where they are.
func (p *Process) Freeze() { p.signalTree(syscall.SIGSTOP) }

// Thaw ends Freeze.
func (p *Process) Thaw() { p.signalTree(syscall.SIGCONT) }

func (p *Process) signalTree(sig syscall.Signal) {
	for _, pid := range descendants(p.Pid()) {
		_ = syscall.Kill(pid, sig)
	}
	p.Signal(sig)
}

func descendants(parent int) (pids []int) {
	tasks, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", parent))
	for _, task := range tasks {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/children", parent, task.Name()))
		for field := range strings.FieldsSeq(string(text)) {
			if pid, err := strconv.Atoi(field); err == nil {
				pids = append(append(pids, pid), descendants(pid)...)
			}
		}
	}
	return pids
}

// Await waits until the program has printed text, and returns the line with it.
func (p *Process) Await(tb testing.TB, text string) string {
	tb.Helper()
	deadline := time.After(20 * time.Second)
	for {
		line, changed := p.out.findLine(text)
		if line != "" {
			return line
		}
		select {
		case <-changed:
		case <-p.Done():
			if line, _ := p.out.findLine(text); line != "" {
				return line
			}
			tb.Fatalf("%s ended and never said %q", p.argv[0], text)
		case <-deadline:
			tb.Fatalf("%s has not said %q for 20 s", p.argv[0], text)
		}
	}
}

// Output returns the last of what the program has printed.
func (p *Process) Output() string { return p.out.tail(6000) }

// Quiet fails the test if the program has printed text.
func (p *Process) Quiet(tb testing.TB, text string) {
	tb.Helper()
	if line, _ := p.out.findLine(text); line != "" {
		tb.Errorf("%s said: %s", p.argv[0], line)
	}
}

// outputBuffer is what a program printed.
type outputBuffer struct {
	mu      sync.Mutex
	text    []byte
	changed chan struct{} // closed at the next write
}

func (o *outputBuffer) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.text = append(o.text, b...)
	close(o.changed)
	o.changed = make(chan struct{})
	return len(b), nil
}

func (o *outputBuffer) findLine(text string) (line string, changed <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for l := range bytes.Lines(o.text) {
		if bytes.HasSuffix(l, []byte("\n")) && bytes.Contains(l, []byte(text)) {
			return string(l), o.changed
		}
	}
	return "", o.changed
}

func (o *outputBuffer) tail(maxBytes int) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return string(o.text[max(0, len(o.text)-maxBytes):])
}
