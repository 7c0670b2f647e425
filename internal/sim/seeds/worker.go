package seeds

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"time"
)

// maxTrace ends a seed that spins and writes to its trace.
const maxTrace = 256 << 20

// worker runs one seed at a time in a process, which it replaces after a crash or a hang.
type worker struct {
	Simulator
	cmd      *exec.Cmd // nil if there is no process
	requests io.Writer
	results  *os.File
	output   bytes.Buffer
}

func (w *worker) start(ctx context.Context) error {
	cmd := exec.CommandContext(ctx, w.Binary, "-test.run=^TestSeeds$")
	cmd.Dir = filepath.Join(w.Root, "internal/sim")
	cmd.Env = append(os.Environ(), workerEnv+"=1", "GOMAXPROCS=1")
	w.output.Reset()
	cmd.Stdout, cmd.Stderr = &w.output, &w.output
	results, theirs, err := os.Pipe()
	if err != nil {
		return err
	}
	defer theirs.Close()
	cmd.ExtraFiles = []*os.File{theirs}
	if w.requests, err = cmd.StdinPipe(); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		results.Close()
		return err
	}
	w.cmd, w.results = cmd, results
	return nil
}

// stop kills the process unless it exits within grace, and returns how it ended.
func (w *worker) stop(grace time.Duration) error {
	cmd := w.cmd
	if cmd == nil {
		return nil
	}
	w.cmd = nil
	defer w.results.Close()
	defer time.AfterFunc(grace, func() { cmd.Process.Kill() }).Stop()
	return cmd.Wait()
}

var (
	errHang    = errors.New("the seed does not end")
	crashCause = regexp.MustCompile(`(?m)^(panic|fatal error): .*`)
)

func (w *worker) run(ctx context.Context, seed uint64, trace io.Writer) Result {
	ended := func(check, text string) Result {
		return Result{Seed: seed, Violations: []Violation{{Check: check, Text: text}}, Output: w.output.String()}
	}
	if w.cmd == nil {
		if err := w.start(ctx); err != nil {
			return ended(checkCrash, "cannot start the simulator: "+err.Error())
		}
	}
	result, err := w.exchange(seed, trace)
	switch {
	case err == nil:
		return result
	case errors.Is(err, errHang):
		w.cmd.Process.Signal(syscall.SIGQUIT) // prints the stacks
		w.stop(10 * time.Second)
		return ended(checkHang, err.Error())
	}
	exit := w.stop(10 * time.Second)
	if cause := crashCause.FindString(w.output.String()); cause != "" {
		return ended(checkCrash, cause)
	}
	return ended(checkCrash, fmt.Sprintf("the simulator ended without a result (%v): %v", err, exit))
}

func (w *worker) exchange(seed uint64, trace io.Writer) (Result, error) {
	if _, err := fmt.Fprintln(w.requests, seed, trace != nil); err != nil {
		return Result{}, err
	}
	if err := w.results.SetReadDeadline(time.Now().Add(w.Limit)); err != nil {
		return Result{}, err
	}
	lines := bufio.NewReader(w.results)
	for size := 0; size < maxTrace; {
		line, err := lines.ReadBytes('\n')
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return Result{}, fmt.Errorf("%w within %v", errHang, w.Limit)
		} else if err != nil {
			return Result{}, err
		}
		if text, ok := bytes.CutPrefix(line, []byte(resultPrefix)); ok {
			var answer struct {
				CPU    time.Duration
				Result Result
			}
			err := json.Unmarshal(text, &answer)
			answer.Result.CPU = answer.CPU
			return answer.Result, err
		}
		size += len(line)
		trace.Write(line)
	}
	return Result{}, fmt.Errorf("%w within %d MiB of trace", errHang, maxTrace>>20)
}
