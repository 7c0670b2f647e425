package proxy

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"holdfast/resp"
)

// BenchmarkRound measures the round trip of one client's batch through a loop and a real server.
// Socket I/O takes most of the time; any allocations are the loop's.
func BenchmarkRound(b *testing.B) {
	node := startRedis(b)
	env := newTestEnv(b, node.Addr)
	c := env.dial()
	c.doExpect(ok, "SET", "key", strings.Repeat("v", 64))
	sha, _ := resp.String([]byte(c.do("SCRIPT", "LOAD", "return 1")))
	get, value := encodeCommand("GET key"), bulk(strings.Repeat("v", 64))
	for _, load := range []struct {
		name           string
		batch          int
		request, reply string
	}{
		{"get", 1, get, value}, {"get", 16, get, value}, {"get", 100, get, value}, {"get", 5000, get, value},
		{"get and script", 1, get + encodeCommand("EVALSHA "+string(sha)+" 0"), value + integer(1)},
		{"transaction", 1, encodePipeline("MULTI", "GET key", "EXEC"), ok + queued + "*1\r\n" + value},
	} {
		batch := load.batch
		b.Run(fmt.Sprint(load.name, "/batch=", batch), func(b *testing.B) {
			request, reply := []byte(strings.Repeat(load.request, batch)), make([]byte, batch*len(load.reply))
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
