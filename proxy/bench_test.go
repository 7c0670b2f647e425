package proxy

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

// BenchmarkRound measures the round trip of one client's batch through a loop and a real server.
// Socket I/O takes most of the time; any allocations are the loop's.
func BenchmarkRound(b *testing.B) {
	node := startRedis(b)
	env := newTestEnv(b, node.Addr)
	c := env.dial()
	c.doExpect(ok, "SET", "key", strings.Repeat("v", 64))
	for _, batch := range []int{1, 16, 100} {
		b.Run(fmt.Sprint("commands=", batch), func(b *testing.B) {
			request := []byte(strings.Repeat(encodeCommand("GET key"), batch))
			reply := make([]byte, batch*len(bulk(strings.Repeat("v", 64))))
			b.ReportAllocs()
			for b.Loop() {
				if _, err := c.nc.Write(request); err != nil {
					b.Fatal(err)
				}
				if _, err := io.ReadFull(c.nc, reply); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*batch), "ns/command")
		})
	}
}
