//go:build linux

package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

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
	return newGenerator(target, c)
}

// goRedisWorkload imitates a typical application: goroutines share one go-redis client with default
// options. It checks every value in full. Its CPU time is reported as the generator's.
type goRedisWorkload struct {
	client  *redis.Client
	class   class
	stop    chan struct{}
	workers sync.WaitGroup

	mu         sync.Mutex // guards the fields below
	latency    histogram
	answered   int64
	errors     int64
	firstError string
}

func newGoRedisWorkload(target dialTarget, c class) *goRedisWorkload {
	return &goRedisWorkload{client: redis.NewClient(&redis.Options{Addr: fmt.Sprintf("127.0.0.1:%d", target.port)}), class: c, stop: make(chan struct{})}
}

func (w *goRedisWorkload) warmUp(ctx context.Context, d time.Duration) error {
	for i := range w.class.conns {
		w.workers.Go(func() { w.runWorker(ctx, i) })
	}
	return launch.Sleep(ctx, d)
}

// runWorker reads one key after another until the workload is stopped.
func (w *goRedisWorkload) runWorker(ctx context.Context, key int) {
	for ; ; key++ {
		select {
		case <-w.stop:
			return
		default:
		}
		k := key % keyCount(w.class.valueSize)
		start := time.Now()
		value, err := w.client.Get(ctx, keyName(w.class.valueSize, k)).Result()
		elapsed := time.Since(start)
		if err == nil && value != string(valueOf(w.class.valueSize, k)) {
			err = fmt.Errorf("wrong reply: %.40q", value)
		}
		w.record(elapsed, err)
	}
}

func (w *goRedisWorkload) record(elapsed time.Duration, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil {
		w.latency.add(int64(elapsed))
		w.answered++
		return
	}
	w.errors++
	if w.firstError == "" {
		w.firstError = err.Error()
	}
}

// takeCounts returns and resets the latencies and the number of replies.
func (w *goRedisWorkload) takeCounts() (histogram, int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	latency, answered := w.latency, w.answered
	w.latency, w.answered = histogram{}, 0
	return latency, answered
}

func (w *goRedisWorkload) measure(ctx context.Context, m *cpuMeter, settleTime, window time.Duration) (res loadResult, err error) {
	w.takeCounts()
	if err := launch.Sleep(ctx, settleTime); err != nil {
		return res, err
	}
	before, err := m.read()
	if err != nil {
		return res, err
	}
	_, settleReplies := w.takeCounts()
	if err := launch.Sleep(ctx, window); err != nil {
		return res, err
	}
	latency, answered := w.takeCounts()
	after, err := m.read()
	if err != nil {
		return res, err
	}
	w.stopWorkers()
	_, drainReplies := w.takeCounts()
	res.usage, res.commands, res.totalCommands = after.since(before), answered, settleReplies+answered+drainReplies
	res.p50, res.p99 = latency.quantile(0.50), latency.quantile(0.99)
	res.p999, res.max = latency.quantile(0.999), time.Duration(latency.max)
	res.errors, res.firstError = w.errors, w.firstError
	return res, nil
}

// stopWorkers stops the workers and waits for their outstanding replies.
func (w *goRedisWorkload) stopWorkers() {
	select {
	case <-w.stop:
	default:
		close(w.stop)
	}
	w.workers.Wait()
}

func (w *goRedisWorkload) close() {
	w.stopWorkers()
	w.client.Close()
}
