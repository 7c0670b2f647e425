package soak

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	"holdfast/internal/rig"
)

// resourceCount are what this process has open and under way.
type resourceCount struct{ descriptors, goroutines int }

func countResources() resourceCount {
	list, _ := os.ReadDir("/proc/self/fd")
	return resourceCount{len(list), runtime.NumGoroutine()}
}

// checkNoLeaks waits until no more is open than before, once all holdfasts have ended.
func checkNoLeaks(before resourceCount) error {
	return rig.Poll(context.Background(), 10*time.Millisecond, func() error {
		if now := countResources(); now.descriptors > before.descriptors || now.goroutines > before.goroutines {
			return fmt.Errorf("%d descriptors and %d goroutines are left, before there were %d and %d", now.descriptors, now.goroutines, before.descriptors, before.goroutines)
		}
		return nil
	})
}

// footprint is what a process takes of the machine.
type footprint struct {
	descriptors int
	goroutines  int
	memoryKB    int // in kB
}

func (f footprint) String() string {
	return fmt.Sprintf("%d descriptors, %d goroutines and %d MB", f.descriptors, f.goroutines, f.memoryKB>>10)
}

// footprint looks at the process that serves.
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
