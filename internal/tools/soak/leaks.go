package soak

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	"holdfast/internal/testkit/rig"
)

// resourceCount is the number of descriptors and goroutines in this process.
type resourceCount struct{ descriptors, goroutines int }

func countResources() resourceCount {
	list, _ := os.ReadDir("/proc/self/fd")
	return resourceCount{len(list), runtime.NumGoroutine()}
}

// checkNoLeaks waits until the process uses no more resources than before. Call it after all proxy
// instances have stopped.
func checkNoLeaks(before resourceCount) error {
	return rig.Poll(context.Background(), 10*time.Millisecond, func() error {
		if now := countResources(); now.descriptors > before.descriptors || now.goroutines > before.goroutines {
			return fmt.Errorf("leak: %d descriptors and %d goroutines at the end, %d and %d at the start", now.descriptors, now.goroutines, before.descriptors, before.goroutines)
		}
		return nil
	})
}

// footprint is the resource usage of a process.
type footprint struct {
	descriptors int
	goroutines  int
	memoryKB    int // anonymous resident memory
}

func (f footprint) String() string {
	return fmt.Sprintf("%d descriptors, %d goroutines and %d MB", f.descriptors, f.goroutines, f.memoryKB>>10)
}

// footprint measures the serving process, whose ID is pid.
func (p *proxyProcess) footprint(ctx context.Context, pid int) (f footprint) {
	list, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(text), "RssAnon:")
	fmt.Sscan(rest, &f.memoryKB)
	f.descriptors = len(list)
	_, metrics, _ := p.Get(ctx, "/metrics")
	_, rest, _ = strings.Cut(metrics, "\ngo_goroutines ")
	fmt.Sscan(rest, &f.goroutines)
	return f
}
