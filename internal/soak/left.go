package soak

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"
)

// belongings are what this process has open and under way.
type belongings struct{ descriptors, goroutines int }

func belongingsNow() belongings {
	list, _ := os.ReadDir("/proc/self/fd")
	return belongings{len(list), runtime.NumGoroutine()}
}

// leftTime is for what ends to have ended.
const leftTime = 30 * time.Second

// leftBehind is what is more than before, when all holdfasts have ended; "": nothing.
func leftBehind(before belongings) string {
	for end := time.Now().Add(leftTime); ; time.Sleep(10 * time.Millisecond) {
		now := belongingsNow()
		if now.descriptors <= before.descriptors && now.goroutines <= before.goroutines {
			return ""
		}
		if time.Now().After(end) {
			return fmt.Sprintf("%d descriptors and %d goroutines are left, before there were %d and %d", now.descriptors, now.goroutines, before.descriptors, before.goroutines)
		}
	}
}

// footprint is what a process takes of the machine.
type footprint struct {
	descriptors int
	goroutines  int
	memory      int // in kB
}

func (f footprint) String() string {
	return fmt.Sprintf("%d descriptors, %d goroutines and %d MB", f.descriptors, f.goroutines, f.memory>>10)
}

// footprint looks at the process that serves.
func (p *program) footprint(ctx context.Context, pid int) (f footprint) {
	list, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(text), "RssAnon:")
	fmt.Sscan(rest, &f.memory)
	f.descriptors = len(list)
	_, metrics, _ := p.Get(ctx, "/metrics")
	_, rest, _ = strings.Cut(metrics, "\ngo_goroutines ")
	fmt.Sscan(rest, &f.goroutines)
	return f
}
