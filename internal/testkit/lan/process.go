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

	"holdfast/internal/testkit/redistest"
)

// Process is a process inside a host. Its output is captured.
type Process struct {
	*redistest.Process
	argv []string
	out  outputBuffer
}

// Start starts cmd inside the host and kills it when the test ends. Its output is logged if the
// test fails.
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
			tb.Logf("output of %s in %s:\n%s", cmd.Args[0], h.Name, p.Output())
		}
	})
	return p
}

// Stop sends SIGTERM and waits for the process to exit.
func (p *Process) Stop(tb testing.TB) {
	tb.Helper()
	p.Signal(syscall.SIGTERM)
	select {
	case <-p.Done():
	case <-time.After(10 * time.Second):
		tb.Fatalf("%s is still running 10 s after SIGTERM", p.argv[0])
	}
}

// Kill kills the process and its descendants without letting any of them clean up, and waits until
// it is reaped. It suspends the process first, so that it cannot restart its children.
func (p *Process) Kill() {
	p.Signal(syscall.SIGSTOP)
	p.signalTree(syscall.SIGKILL)
	<-p.Done()
}

// Freeze suspends the process and its descendants.
func (p *Process) Freeze() { p.signalTree(syscall.SIGSTOP) }

// Thaw undoes Freeze.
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

// AwaitOutput waits up to 20 s until the process has printed a line that contains text, and returns
// that line.
func (p *Process) AwaitOutput(tb testing.TB, text string) string {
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
			tb.Fatalf("%s exited without printing %q", p.argv[0], text)
		case <-deadline:
			tb.Fatalf("%s did not print %q within 20 s", p.argv[0], text)
		}
	}
}

// Output returns the last 6000 bytes of the output.
func (p *Process) Output() string { return p.out.tail(6000) }

// ExpectNoOutput fails the test if the process has printed a line that contains text.
func (p *Process) ExpectNoOutput(tb testing.TB, text string) {
	tb.Helper()
	if line, _ := p.out.findLine(text); line != "" {
		tb.Errorf("unexpected output from %s: %s", p.argv[0], line)
	}
}

// outputBuffer collects the output of a process.
type outputBuffer struct {
	mu      sync.Mutex
	text    []byte
	changed chan struct{} // closed and replaced at each write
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
