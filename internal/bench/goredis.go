//go:build linux

package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	launch "holdfast/internal/rig"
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

func (p *goRedisWorkload) warmUp(ctx context.Context, d time.Duration) error {
	for i := range p.class.conns {
		p.workers.Go(func() { p.runWorker(ctx, i) })
	}
	return launch.Sleep(ctx, d)
}

// runWorker reads one key after another until the workload is stopped.
func (p *goRedisWorkload) runWorker(ctx context.Context, key int) {
	for ; ; key++ {
		select {
		case <-p.stop:
			return
		default:
		}
		k := key % keyCount(p.class.valueSize)
		start := time.Now()
		value, err := p.client.Get(ctx, keyName(p.class.valueSize, k)).Result()
		elapsed := time.Since(start)
		if err == nil && value != string(valueOf(p.class.valueSize, k)) {
			err = fmt.Errorf("wrong reply: %.40q", value)
		}
		p.record(elapsed, err)
	}
}

func (p *goRedisWorkload) record(elapsed time.Duration, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.latency.add(int64(elapsed))
		p.answered++
		return
	}
	p.errors++
	if p.firstError == "" {
		p.firstError = err.Error()
	}
}

// takeCounts returns and resets the latencies and the number of replies.
func (p *goRedisWorkload) takeCounts() (histogram, int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	latency, answered := p.latency, p.answered
	p.latency, p.answered = histogram{}, 0
	return latency, answered
}

func (p *goRedisWorkload) measure(ctx context.Context, m *cpuMeter, settleTime, window time.Duration) (o loadResult, err error) {
	p.takeCounts()
	if err := launch.Sleep(ctx, settleTime); err != nil {
		return o, err
	}
	before, err := m.read()
	if err != nil {
		return o, err
	}
	_, served := p.takeCounts()
	if err := launch.Sleep(ctx, window); err != nil {
		return o, err
	}
	latency, answered := p.takeCounts()
	after, err := m.read()
	if err != nil {
		return o, err
	}
	p.stopWorkers()
	_, late := p.takeCounts()
	o.usage, o.commands, o.totalCommands = after.since(before), answered, served+answered+late
	o.p50, o.p99 = latency.quantile(0.50), latency.quantile(0.99)
	o.p999, o.max = latency.quantile(0.999), time.Duration(latency.max)
	o.errors, o.firstError = p.errors, p.firstError
	return o, nil
}

// stopWorkers stops the workers and waits for their outstanding replies.
func (p *goRedisWorkload) stopWorkers() {
	select {
	case <-p.stop:
	default:
		close(p.stop)
	}
	p.workers.Wait()
}

func (p *goRedisWorkload) close() {
	p.stopWorkers()
	p.client.Close()
}
