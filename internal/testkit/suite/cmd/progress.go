package main

import (
	"fmt"
	"io"
	"sync"
	"time"
)

const progressInterval = 15 * time.Second

// progress is the runner's output. It repeats the current status in whole lines, which also suit a
// log file.
type progress struct {
	startedAt time.Time
	stop      func() // ends the status lines

	mu     sync.Mutex
	out    io.Writer
	status string
}

func startProgress(out io.Writer) *progress {
	p, stop := &progress{out: out, startedAt: time.Now()}, make(chan struct{})
	p.stop = sync.OnceFunc(func() { stop <- struct{}{} })
	go func() {
		for tick := time.Tick(progressInterval); ; {
			select {
			case <-tick:
				p.print()
			case <-stop:
				return
			}
		}
	}()
	return p
}

func (p *progress) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.Write(b)
}

// begin sets the status and prints it at once.
func (p *progress) begin(format string, args ...any) {
	p.update(format, args...)
	p.print()
}

func (p *progress) update(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.status = fmt.Sprintf(format, args...)
}

func (p *progress) print() {
	p.mu.Lock()
	defer p.mu.Unlock()
	fmt.Fprintf(p.out, "%6v  %s\n", time.Since(p.startedAt).Round(time.Second), p.status)
}
