//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	launch "holdfast/internal/testkit/rig"
)

// nodeClientsDir has the pinned Node.js libraries. It is relative to the root of the repository.
const nodeClientsDir = "internal/e2e/clients/node"

// bullMQWarmUpJobs is the number of jobs that a new process gets for compiling its hot code.
const bullMQWarmUpJobs = 2000

// findBullMQ returns an error if BullMQ cannot run.
func findBullMQ() error {
	if _, err := exec.LookPath("node"); err != nil {
		return err
	}
	_, err := os.Stat(filepath.Join(nodeClientsDir, "node_modules", "bullmq"))
	return err
}

// skipMissingBullMQ removes the classes that need BullMQ if it cannot run, with a message for each.
func skipMissingBullMQ(selected []class) (kept []class, skipped []string) {
	err := findBullMQ()
	kept = slices.DeleteFunc(slices.Clone(selected), func(c class) bool {
		if err == nil || !c.useBullMQ {
			return false
		}
		skipped = append(skipped, fmt.Sprintf("%s skipped: needs Node.js and BullMQ (make deps): %v", c.name, err))
		return true
	})
	return kept, skipped
}

// bullMQWorkload runs bullmq-bench.js, which checks that every job completes exactly once. Node's
// CPU time is reported as the generator's.
type bullMQWorkload struct {
	node   *exec.Cmd
	stdin  io.Closer // closing it stops the load
	stderr strings.Builder
	warm   chan struct{} // closed after bullMQWarmUpJobs
	exited chan struct{}
	tally
}

func newBullMQWorkload(target dialTarget, c class) (*bullMQWorkload, error) {
	w := &bullMQWorkload{warm: make(chan struct{}), exited: make(chan struct{})}
	w.node = exec.Command("node", filepath.Join(nodeClientsDir, "bullmq-bench.js"), fmt.Sprint(target.port), fmt.Sprint(c.conns))
	w.node.Stderr = &w.stderr
	stdout, err := w.node.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if w.stdin, err = w.node.StdinPipe(); err != nil {
		return nil, err
	}
	if err := w.node.Start(); err != nil {
		return nil, err
	}
	go w.recordJobs(stdout)
	return w, nil
}

// recordJobs runs until Node exits.
func (w *bullMQWorkload) recordJobs(stdout io.Reader) {
	defer close(w.exited)
	for lines, jobs := bufio.NewScanner(stdout), 1; lines.Scan(); jobs++ {
		ns, err := strconv.ParseInt(lines.Text(), 10, 64)
		w.record(time.Duration(ns), err)
		if jobs == bullMQWarmUpJobs {
			close(w.warm)
		}
	}
	if err := w.node.Wait(); err != nil {
		w.record(0, fmt.Errorf("node: %w: %.300s", err, strings.TrimSpace(w.stderr.String())))
	}
}

func (w *bullMQWorkload) warmUp(ctx context.Context, d time.Duration) error {
	select {
	case <-w.warm:
	case <-w.exited: // measure reports why
	case <-time.After(launch.Timeout):
		w.record(0, errors.New("the warm-up jobs did not complete"))
	case <-ctx.Done():
	}
	return launch.Sleep(ctx, d)
}

func (w *bullMQWorkload) measure(ctx context.Context, m *cpuMeter, settleTime, window time.Duration) (loadResult, error) {
	m.clientPID = w.node.Process.Pid
	res, err := w.measureWindow(ctx, m, settleTime, window, w.close)
	w.close()
	if err != nil && ctx.Err() == nil && w.errors > 0 { // Node has failed, and its CPU clock is gone
		return loadResult{errors: w.errors, firstError: w.firstError}, nil
	}
	return res, err
}

// close waits for the jobs in progress. The script gives up on them before drainTimeout.
func (w *bullMQWorkload) close() {
	w.stdin.Close()
	kill := time.AfterFunc(drainTimeout, func() { w.node.Process.Kill() })
	defer kill.Stop()
	<-w.exited
}
