package proxy

import (
	"crypto/sha1"
	"fmt"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
)

// TestScriptRefusalsAreBounded checks that clients cannot grow the cache by calling many functions
// with long names.
func TestScriptRefusalsAreBounded(t *testing.T) {
	var c scriptRefusals
	for n := range 5000 {
		cmd := []byte(encodeCommand("FCALL " + strings.Repeat("f", n) + "x 0"))
		if c.mayUseReplica(cmd, readClock()) {
			c.record(cmd, readClock())
		}
	}
	size := 0
	for name := range c.refusedAt {
		size += len(name)
	}
	if size == 0 || size > 256_000 {
		t.Errorf("cached names use %d bytes, want 1 to 256000", size)
	}
}

// TestEvalshaROGoesToReplicas checks that a replica answers for a script that only the master has,
// also after the replica has lost it, and that a flushed script is not tried there.
func TestEvalshaROGoesToReplicas(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newReplicaReadsEnv(t, c)
	a := env.writeAndAwaitReplicaRead("k", "v")
	script := "-- two\r\nreturn redis.call('GET', KEYS[1]) .. ARGV[1]"
	sha := fmt.Sprintf("%x", sha1.Sum([]byte(script)))
	a.doExpect(bulk(sha), "SCRIPT", "LOAD", script)
	env.awaitReplicaReads(20, func() { a.doExpect(bulk("v\r\n"), "EVALSHA_RO", sha, "1", "k", "\r\n") })

	env.doOnNode(c.Nodes[1], "SCRIPT", "FLUSH")
	a.doExpect(bulk("v1"), "EVALSHA_RO", sha, "1", "k", "1")

	a.doExpect(ok, "SCRIPT", "FLUSH")
	env.doOnNode(c.Nodes[1], "CONFIG", "RESETSTAT")
	for range 50 {
		a.doExpectPrefix("-NOSCRIPT", "EVALSHA_RO", sha, "0")
	}
	info, err := c.Nodes[1].Info(t.Context(), "errorstats")
	must(t, err)
	if got := info["errorstat_NOSCRIPT"]; got != "" {
		t.Errorf("NOSCRIPT errors of the replica: %s, want none", got)
	}
}
