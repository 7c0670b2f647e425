package simnet

import (
	"runtime"
	"runtime/debug"
	"sync"
	"syscall"
)

const (
	collectAbove = 64 << 20 // size of the heap at which garbage is collected before the next run
	maxMemory    = 2 << 30  // a run that allocates without end crashes here, and spares the machine
)

// Package simbuild sets editedRuntime with the linker.
var editedRuntime string

//lint:ignore U1000 the edited runtime reads it
var runtimeSeed uint64

// Replayable reports whether equal seeds give equal runs. That needs a binary from package simbuild.
func Replayable() bool { return editedRuntime != "" }

// prepareRuntime must be called before each run, outside the bubble.
func prepareRuntime(seed uint64) {
	if !Replayable() {
		return
	}
	runtimeSeed = seed
	configureProcess()
	var memory runtime.MemStats
	if runtime.ReadMemStats(&memory); memory.HeapAlloc > collectAbove {
		runtime.GC()
	}
}

// A second P, or a garbage collection during a run, would reorder goroutines.
var configureProcess = sync.OnceFunc(func() {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(2 * maxMemory) // overrides GOMEMLIMIT
	// This fails only if the limit is already lower.
	_ = syscall.Setrlimit(syscall.RLIMIT_DATA, &syscall.Rlimit{Cur: maxMemory, Max: maxMemory})
})
