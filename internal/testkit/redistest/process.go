package redistest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
)

// Process is a child process that cannot outlive this one. The kernel kills it when the thread that
// started it exits, even if this process is killed.
type Process struct {
	cmd  *exec.Cmd
	done chan struct{}
	err  error // result of cmd.Wait; valid once done is closed
}

// Start starts cmd inside h, or in the network of this process if h is nil. The caller sets cmd's
// input, output and environment beforehand.
func (h *Host) Start(cmd *exec.Cmd) (*Process, error) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	dieWithParent(cmd.SysProcAttr)
	cmd.SysProcAttr.Setpgid = true // keep a terminal's ^C from reaching the child
	p := &Process{cmd: cmd, done: make(chan struct{})}
	started := make(chan error, 1)
	go p.launch(h, started)
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	return p, nil
}

// launch starts the process and waits for it to exit. The goroutine stays locked to its thread,
// because Pdeathsig fires when the forking thread exits, and Go may terminate other threads.
func (p *Process) launch(h *Host, started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer close(p.done)
	err := h.InNamespace(p.cmd.Start)
	started <- err
	if err == nil {
		p.err = p.cmd.Wait()
	}
}

// Pid returns the process id.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed once the process has exited and been reaped.
func (p *Process) Done() <-chan struct{} { return p.done }

// Wait waits for the process to exit and returns the result of exec.Cmd.Wait.
func (p *Process) Wait() error {
	<-p.done
	return p.err
}

// Signal sends a signal. It returns os.ErrProcessDone if the process has exited.
func (p *Process) Signal(sig syscall.Signal) error { return p.cmd.Process.Signal(sig) }

// Kill kills the process, even a frozen one, and waits until it is reaped.
func (p *Process) Kill() {
	_ = p.Signal(syscall.SIGKILL) // fails if it has already exited; done is closed either way
	<-p.done
}

// Freeze sends SIGSTOP and waits until every thread of the process has stopped.
func (p *Process) Freeze() error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	return poll(ctx, func() error {
		if !p.stopped() {
			return errors.New("process is still running")
		}
		return nil
	})
}

// Thaw resumes a frozen process.
func (p *Process) Thaw() error { return p.Signal(syscall.SIGCONT) }

// Alive reports whether the process has not been reaped yet.
func (p *Process) Alive() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// stopped reports whether all threads of the process are stopped. SIGSTOP takes effect thread by
// thread.
func (p *Process) stopped() bool {
	tasks, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", p.Pid()))
	if err != nil {
		return false
	}
	for _, t := range tasks {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/stat", p.Pid(), t.Name()))
		if err != nil {
			continue // the thread has just exited
		}
		// The format is "pid (name) state ...". The name may contain any character, so parse from
		// the last parenthesis.
		_, rest, _ := strings.Cut(string(stat[strings.LastIndexByte(string(stat), ')'):]), " ")
		if !strings.HasPrefix(rest, "T") {
			return false
		}
	}
	return true
}
