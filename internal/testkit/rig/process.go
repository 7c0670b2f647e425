package rig

import (
	"context"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"holdfast/internal/testkit/redistest"
)

// Process is a child process whose output is captured.
type Process struct {
	*redistest.Process
	Args []string
	log  *os.File // unlinked; nil if the caller redirects the output
}

// StartProcess starts cmd in the network of host, or of this process if host is nil. Unless
// cmd.Stderr is set, the output goes to a file, so that a slow reader cannot block the process.
func StartProcess(host *redistest.Host, cmd *exec.Cmd) (p *Process, err error) {
	p = &Process{Args: cmd.Args}
	if cmd.Stderr == nil {
		if p.log, err = os.CreateTemp("", "holdfast-log-"); err != nil {
			return nil, err
		}
		os.Remove(p.log.Name())
		cmd.Stdout, cmd.Stderr = p.log, p.log
	}
	if p.Process, err = host.Start(cmd); err != nil {
		return nil, err
	}
	return p, nil
}

// Log returns the captured output of the process and of its children.
func (p *Process) Log() string {
	if p.log == nil {
		return ""
	}
	text, _ := io.ReadAll(io.NewSectionReader(p.log, 0, math.MaxInt64))
	return string(text)
}

// Tail returns the end of Log.
func (p *Process) Tail() string {
	text := strings.TrimSpace(p.Log())
	return text[max(0, len(text)-3000):]
}

// Await calls check until it returns nil. It gives up like Poll, or when the process exits.
func (p *Process) Await(ctx context.Context, check func() error) error {
	return p.await(ctx, 20*time.Millisecond, check)
}

// AwaitLog waits until Log contains text. It polls often, because benchmarks time it.
func (p *Process) AwaitLog(ctx context.Context, text string) error {
	return p.await(ctx, time.Millisecond, func() error {
		if !strings.Contains(p.Log(), text) {
			return fmt.Errorf("the log does not contain %q", text)
		}
		return nil
	})
}

func (p *Process) await(ctx context.Context, interval time.Duration, check func() error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	err := Poll(ctx, interval, func() error {
		if !p.Alive() { // check once more: it may have succeeded before exiting
			cancel(fmt.Errorf("the process has exited (%v)", p.Wait()))
		}
		return check()
	})
	if err != nil {
		return fmt.Errorf("%s: %w\n%s", filepath.Base(p.Args[0]), err, p.Tail())
	}
	return nil
}

// Poll calls check until it returns nil or ctx is done. If ctx has no deadline, it gives up after
// Timeout.
func Poll(ctx context.Context, interval time.Duration, check func() error) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, Timeout)
		defer cancel()
	}
	for {
		err := check()
		if err == nil {
			return nil
		}
		if cause := Sleep(ctx, interval); cause != nil {
			return fmt.Errorf("%w; gave up waiting: %w", err, cause)
		}
	}
}

// Sleep waits for d. If ctx is done first, it returns the context's cause.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
