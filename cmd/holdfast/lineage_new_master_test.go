package main

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

func dataDir(t *testing.T, n *redistest.Node) string {
	t.Helper()
	reply, err := n.Do(t.Context(), "CONFIG", "GET", "dir")
	noError(t, err)
	return reply.([]any)[1].(string)
}

// A pod keeps its volume, but not its address. An append-only file has no replication id.
func TestMasterRestartsAtAnotherAddress(t *testing.T) {
	suite.Slow(t)
	for name, keepsData := range map[string]bool{"with its append-only file": true, "empty": false} {
		t.Run(name, func(t *testing.T) {
			args := []string{"--appendonly", "yes", "--appendfsync", "always"}
			c := redistest.New(t, redistest.Options{Sentinels: 1, Args: args})
			old, moved := c.Nodes[0], redistest.New(t, redistest.Options{Args: args}).Nodes[0]
			mustDo(t, old, "SET", "kept", "1")
			p := startProcess(t, c, "failover: {lineage: require}\n")
			p.awaitReadyz(t, 200, "ready")

			from, to := filepath.Join(dataDir(t, old), "appendonlydir"), filepath.Join(dataDir(t, moved), "appendonlydir")
			old.Kill()
			moved.Kill()
			if keepsData {
				noError(t, os.RemoveAll(to))
				noError(t, os.Rename(from, to))
			}
			noError(t, moved.Restart(t.Context(), redistest.KeepData))
			host, port, _ := net.SplitHostPort(moved.Addr)
			mustDo(t, c.Sentinels[0], "SENTINEL", "REMOVE", "mymaster")
			mustDo(t, c.Sentinels[0], "SENTINEL", "MONITOR", "mymaster", host, port, "1")

			if !keepsData {
				p.awaitReadyz(t, 503, "was not replicated from the previous master")
				return
			}
			p.dial(t).expect(t, "GET kept", "$1\r\n1")
			p.log.await(t, "cannot tell whether")
		})
	}
}

// FAILOVER promotes the second node, and the request the third, which then has no replication id in
// common with the last master that holdfast has served.
func TestLineageContinuesThroughUnservedMaster(t *testing.T) {
	suite.Slow(t)
	c := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 1, DownAfter: 10 * testTimeout, Priorities: []int{100, 100, 1}})
	p := startProcess(t, c, "failover: {on_crash: request, lineage: require}\n")
	p.awaitReadyz(t, 200, "ready")
	client := p.dial(t)
	client.expect(t, "SET kept 1", "+OK")
	client.expect(t, "WAIT 2 0", ":2")
	host, port, _ := net.SplitHostPort(c.Nodes[1].Addr)
	mustDo(t, c.Nodes[0], "FAILOVER", "TO", host, port)
	p.log.await(t, "master is available", c.Nodes[2].Addr)
	client.expect(t, "INCR kept", ":2")
	if found := p.log.matching("cannot tell whether"); len(found) > 0 {
		t.Errorf("the demoted master has reported the id in between, but: %s", found)
	}
}
