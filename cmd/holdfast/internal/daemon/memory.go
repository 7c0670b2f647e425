package daemon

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

// memoryLimit manages Go's soft memory limit. Without a limit the heap grows to twice the live
// data, because the runtime does not read the cgroup's limit.
type memoryLimit struct {
	planned int64  // memory needed for the configured bounds; 0 if GOMEMLIMIT is set and takes precedence
	ceiling int64  // upper limit derived from the cgroup
	source  string // what determined the limit at startup
}

const (
	minMemoryLimit  = 256 << 20 // a lower limit would only cause more collections
	minHeadroom     = 32 << 20  // minimum gap between the live data and the limit
	baseMemory      = 16 << 20
	memoryPerClient = 4 << 10
)

// newMemoryLimit computes the limit for the given bounds. root is the root of the file system, and
// goMemLimit is the value of GOMEMLIMIT.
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
		m.ceiling = cgroupLimit - cgroupLimit/10 // the cgroup also counts the binary and socket buffers
	}
	if m.ceiling < m.planned {
		m.source = "cgroup"
	}
	return m
}

// limitFor returns the limit for the given number of live bytes. The bounds do not cover
// everything, for example commands in flight and TLS buffers. The limit therefore rises as the live
// data approaches it; otherwise the garbage collector would run continuously.
func (m memoryLimit) limitFor(live int64) int64 {
	excess := max(0, live-(m.planned-max(m.planned/32, minHeadroom)))
	return min(m.planned+excess+excess/4, m.ceiling)
}

// apply sets the runtime's limit according to the current live data.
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

// run updates the limit every second until ctx is done.
func (m memoryLimit) run(ctx context.Context) {
	for tick := time.Tick(time.Second); await(ctx, tick); {
		m.apply()
	}
}
