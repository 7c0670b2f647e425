package main

import (
	"context"
	"io/fs"
	"math"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"time"

	"holdfast/proxy"
)

// memoryLimit is Go's soft memory limit. Without one, the heap grows to twice the live data, and
// the runtime does not read the limit of a cgroup.
type memoryLimit struct {
	planned int64  // what the configured bounds need; 0: GOMEMLIMIT is set, and holdfast sets nothing
	ceiling int64  // what the cgroup allows
	source  string // the source of the limit at the start
}

const (
	minMemoryLimit  = 256 << 20 // a lower limit would only cause more collections
	minHeadroom     = 32 << 20  // room that the limit leaves above the live data
	baseMemory      = 16 << 20
	memoryPerClient = 4 << 10
)

// newMemoryLimit plans the limit. root is the root of the file system, and explicit is the value
// of GOMEMLIMIT.
func newMemoryLimit(bounds []proxy.Bound, root fs.FS, goMemLimit string) memoryLimit {
	if goMemLimit != "" {
		return memoryLimit{source: "GOMEMLIMIT"}
	}
	m := memoryLimit{planned: baseMemory, ceiling: math.MaxInt64, source: "bounds"}
	for _, b := range bounds {
		switch {
		case b.Name == "clients":
			m.planned += b.Limit * memoryPerClient
		case strings.HasSuffix(b.Name, "_bytes"):
			m.planned += b.Limit + b.Limit/12 // buffers have unused capacity
		}
	}
	m.planned = max(m.planned, minMemoryLimit)
	if cgroupLimit, ok := cgroupMemory(root); ok {
		m.ceiling = cgroupLimit - cgroupLimit/10 // the cgroup also counts the program and socket buffers
	}
	if m.ceiling < m.planned {
		m.source = "cgroup"
	}
	return m
}

// limitFor returns the limit while so many bytes are live. The bounds do not cover everything, such as
// commands in flight and TLS buffers. So the limit rises with live data that comes near it;
// otherwise the collector would run continuously.
func (m memoryLimit) limitFor(live int64) int64 {
	excess := max(0, live-(m.planned-max(m.planned/32, minHeadroom)))
	return min(m.planned+excess+excess/4, m.ceiling)
}

// apply sets the limit for the present live data.
func (m memoryLimit) apply() {
	if m.planned == 0 {
		return
	}
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}, {Name: "/memory/classes/metadata/other:bytes"}}
	metrics.Read(samples)
	var live int64
	for _, s := range samples {
		live += int64(s.Value.Uint64())
	}
	if limit := m.limitFor(live); limit != debug.SetMemoryLimit(-1) { // setting it stops the world
		debug.SetMemoryLimit(limit)
	}
}

// run keeps the limit up to date until ctx ends.
func (m memoryLimit) run(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			m.apply()
		}
	}
}
