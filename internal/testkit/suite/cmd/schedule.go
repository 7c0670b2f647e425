package main

import (
	"context"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// maxParallel stays well below the number of port blocks in redistest: each test process takes one.
const maxParallel = 32

// schedule runs the queued jobs in order, followed by any that done returns. It always runs two
// jobs per core. Additional jobs, up to limit, start only while a core is idle, so that tests that
// mostly wait can overlap without being starved by CPU-bound ones.
func schedule(ctx context.Context, queue []job, limit int, run func(job) result, done func(result) []job) {
	results := make(chan result)
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	running, idle := 0, false
	for {
		if ctx.Err() != nil {
			queue = nil
		}
		for len(queue) > 0 && running < limit && (idle || running < 2*runtime.GOMAXPROCS(0)) {
			j := queue[0]
			queue, running, idle = queue[1:], running+1, false
			go func() { results <- run(j) }()
		}
		if running == 0 {
			return
		}
		select {
		case r := <-results:
			running--
			if ctx.Err() == nil {
				queue = append(queue, done(r)...)
			}
		case <-tick.C:
			idle = runnableThreads() <= runtime.NumCPU() // the count includes this process
		}
	}
}

// runnableThreads returns the number of currently runnable threads, or 0 if it is unavailable.
func runnableThreads() int {
	text, _ := os.ReadFile("/proc/loadavg")
	fields := strings.Fields(string(text))
	if len(fields) < 4 {
		return 0
	}
	runnable, _, _ := strings.Cut(fields[3], "/")
	n, _ := strconv.Atoi(runnable)
	return n
}
