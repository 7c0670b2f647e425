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

// load is what asks an endpoint.
type load interface {
	warm(ctx context.Context, d time.Duration) error
	measure(ctx context.Context, m *meter, settle, window time.Duration) (outcome, error)
	close()
}

// newLoad opens the connections of a class. The caller closes it.
func newLoad(at door, c class) (load, error) {
	if c.program {
		return newProgram(at, c), nil
	}
	return newGenerator(at, c)
}

// program is what applications are made of: goroutines that share one client of a
// library, with every option as it comes. It checks each value in full, and its CPU
// stands where the generator's does.
type program struct {
	client  *redis.Client
	class   class
	stop    chan struct{}
	workers sync.WaitGroup

	mu       sync.Mutex // guards what follows
	latency  histogram
	answered int64
	errors   int64
	fault    string // the first error
}

func newProgram(at door, c class) *program {
	return &program{client: redis.NewClient(&redis.Options{Addr: fmt.Sprintf("127.0.0.1:%d", at.port)}), class: c, stop: make(chan struct{})}
}

func (p *program) warm(ctx context.Context, d time.Duration) error {
	for i := range p.class.conns {
		p.workers.Go(func() { p.work(ctx, i) })
	}
	return launch.Sleep(ctx, d)
}

// work asks for one key after the other until the program ends.
func (p *program) work(ctx context.Context, key int) {
	for ; ; key++ {
		select {
		case <-p.stop:
			return
		default:
		}
		k := key % keysFor(p.class.size)
		began := time.Now()
		value, err := p.client.Get(ctx, keyName(p.class.size, k)).Result()
		took := time.Since(began)
		if err == nil && value != string(valueOf(p.class.size, k)) {
			err = fmt.Errorf("wrong reply, in %.40q", value)
		}
		p.count(took, err)
	}
}

func (p *program) count(took time.Duration, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.latency.add(int64(took))
		p.answered++
		return
	}
	p.errors++
	if p.fault == "" {
		p.fault = err.Error()
	}
}

// counted returns what was answered since it was called last, with its latencies.
func (p *program) counted() (histogram, int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	latency, answered := p.latency, p.answered
	p.latency, p.answered = histogram{}, 0
	return latency, answered
}

func (p *program) measure(ctx context.Context, m *meter, settle, window time.Duration) (o outcome, err error) {
	p.counted()
	if err := launch.Sleep(ctx, settle); err != nil {
		return o, err
	}
	before, err := m.read()
	if err != nil {
		return o, err
	}
	_, served := p.counted()
	if err := launch.Sleep(ctx, window); err != nil {
		return o, err
	}
	latency, answered := p.counted()
	after, err := m.read()
	if err != nil {
		return o, err
	}
	p.end()
	_, late := p.counted()
	o.usage, o.commands, o.served = after.since(before), answered, served+answered+late
	o.p50, o.p99 = latency.quantile(0.50), latency.quantile(0.99)
	o.p999, o.max = latency.quantile(0.999), time.Duration(latency.max)
	o.errors, o.fault = p.errors, p.fault
	return o, nil
}

// end waits for the answers that are still out.
func (p *program) end() {
	select {
	case <-p.stop:
	default:
		close(p.stop)
	}
	p.workers.Wait()
}

func (p *program) close() {
	p.end()
	p.client.Close()
}
