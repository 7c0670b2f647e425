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

// goRedisWorkload imitates a typical application: goroutines share one go-redis client with default
// options. It checks every value in full. Its CPU time is reported as the generator's.
type goRedisWorkload struct {
	client  *redis.Client
	class   class
	stop    chan struct{}
	workers sync.WaitGroup
	tally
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

func (w *goRedisWorkload) measure(ctx context.Context, m *cpuMeter, settleTime, window time.Duration) (loadResult, error) {
	return w.measureWindow(ctx, m, settleTime, window, w.stopWorkers)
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
