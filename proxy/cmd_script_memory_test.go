package proxy

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"holdfast/internal/testkit/suite"
)

// Garbage is resident memory too, so the test limits all that is allocated.
func TestMemoryOfUnfinishedScripts(t *testing.T) {
	suite.NoRace(t) // with the race detector, sync.Pool drops buffers
	const size, limit = 50 << 20, 80 << 20
	env := newTestEnv(t, startRedis(t).Addr)
	clients := []*client{env.dial(), env.dial(), env.dial(), env.dial()}
	for _, c := range clients {
		c.doExpect(pong, "PING")
		c.send(fmt.Sprintf("*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n$%d\r\n", size+1))
	}
	part := []byte(strings.Repeat("-", 1<<20))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range size / len(part) {
		for _, c := range clients {
			_, err := c.nc.Write(part)
			must(t, err)
		}
	}
	runtime.ReadMemStats(&after)
	allocated := after.TotalAlloc - before.TotalAlloc
	if t.Logf("allocated %d MiB", allocated>>20); allocated > limit {
		t.Errorf("want at most %d MiB", limit>>20)
	}
	for _, c := range clients {
		c.reset()
	}
}
