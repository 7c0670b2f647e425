//go:build linux

package main

import (
	"context"
	"sync"
	"time"

	launch "holdfast/internal/testkit/rig"
)

// workload sends requests to an endpoint and measures the results.
type workload interface {
	warmUp(ctx context.Context, d time.Duration) error
	measure(ctx context.Context, m *cpuMeter, settleTime, window time.Duration) (loadResult, error)
	close()
}

// newWorkload opens the connections of a class. The caller must close the workload.
func newWorkload(target dialTarget, c class) (workload, error) {
	if c.useGoRedis {
		return newGoRedisWorkload(target, c), nil
	}
	if c.useBullMQ {
		return newBullMQWorkload(target, c)
	}
	return newGenerator(target, c)
}

// tally collects the results of a workload that runs in the background.
type tally struct {
	mu         sync.Mutex // guards the fields below
	latency    histogram
	answered   int64
	errors     int64
	firstError string
}

func (t *tally) record(elapsed time.Duration, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		t.latency.add(int64(elapsed))
		t.answered++
		return
	}
	t.errors++
	if t.firstError == "" {
		t.firstError = err.Error()
	}
}

// takeCounts returns and resets the latencies and the number of replies.
func (t *tally) takeCounts() (histogram, int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	latency, answered := t.latency, t.answered
	t.latency, t.answered = histogram{}, 0
	return latency, answered
}

// measureWindow implements workload.measure. stop ends the load and waits for outstanding replies.
func (t *tally) measureWindow(ctx context.Context, m *cpuMeter, settleTime, window time.Duration, stop func()) (res loadResult, err error) {
	t.takeCounts()
	if err := launch.Sleep(ctx, settleTime); err != nil {
		return res, err
	}
	before, err := m.read()
	if err != nil {
		return res, err
	}
	_, settleReplies := t.takeCounts()
	if err := launch.Sleep(ctx, window); err != nil {
		return res, err
	}
	latency, answered := t.takeCounts()
	after, err := m.read()
	if err != nil {
		return res, err
	}
	stop()
	_, drainReplies := t.takeCounts()
	res.usage, res.commands, res.totalCommands = after.since(before), answered, settleReplies+answered+drainReplies
	res.p50, res.p99 = latency.quantile(0.50), latency.quantile(0.99)
	res.p999, res.max = latency.quantile(0.999), time.Duration(latency.max)
	res.errors, res.firstError = t.errors, t.firstError
	return res, nil
}
