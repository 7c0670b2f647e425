package main

import (
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// The master pauses writes until its frozen replica has caught up, which outlasts fence_timeout.
func TestWritesAreHeldDuringCoordinatedFailover(t *testing.T) {
	suite.Slow(t)
	c := redistest.New(t, redistest.Options{
		Server: redistest.RequireServer(t, "valkey-9"), Replicas: 1, Sentinels: 1, DownAfter: 10 * testTimeout, FailoverTimeout: 10 * testTimeout,
	})
	p := startProcess(t, c, "failover: {fence_timeout: 2s}\n")
	p.awaitReadyz(t, 200, "ready")
	client, replica := p.dial(t), c.Nodes[1]
	noError(t, replica.Freeze())
	client.expect(t, "INCR n", ":1")
	mustDo(t, c.Sentinels[0], "SENTINEL", "FAILOVER", "mymaster", "COORDINATED")
	p.log.await(t, "did not finish within failover.fence_timeout")
	client.SendRaw("INCR n\r\n")
	p.awaitReadyz(t, 503, "coordinated failover")
	noError(t, replica.Thaw())
	if reply, err := client.Frame(); reply != ":2\r\n" {
		t.Errorf("INCR = %q, %v; want 2", reply, err)
	}
	if got := mustDo(t, replica, "GET", "n"); got != "2" {
		t.Errorf("the new master has n = %s, want 2", got)
	}
}
