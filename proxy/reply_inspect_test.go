package proxy

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// TestDemotedMasterRoleIsNotForwarded checks that clients never see the replica role of a demoted
// master. A client library that sees it refuses all writes.
func TestDemotedMasterRoleIsNotForwarded(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Sentinel.PollInterval = config.Duration(time.Minute) })
	for _, pipeline := range [][]string{
		{"INFO replication"}, {"info"}, {"ROLE"}, {"HELLO"}, {"HELLO 3"}, {"PING", "INFO replication", "ROLE", "GET k", "INFO"},
		{"MULTI", "GET k", "ROLE", "EXEC"},
	} {
		c, warm := env.dial(), env.dial()
		warm.doExpectPrefix("%", "HELLO", "3") // so that the connections exist before the demotion
		c.send(encodePipeline("MULTI", "EXEC", "PING"))
		c.expect(ok, "*0\r\n", pong)
		host, port, _ := strings.Cut(two.Addr, ":")
		env.doOnNode(one, "REPLICAOF", host, port)
		c.send(encodePipeline(pipeline...))
		eventually(t, "the master to be in doubt", func() bool { return !env.tracker.View().Serving() })
		env.switchMaster(two.Addr)
		var all string
		for range pipeline {
			if reply := c.read(); reply[0] == '-' {
				t.Errorf("pipeline %q: unexpected error %q", pipeline, reply)
			} else {
				all += reply
			}
		}
		if strings.Contains(all, "role:slave") || strings.Contains(all, bulk("slave")) || strings.Contains(all, bulk("replica")) || !strings.Contains(all, "master") {
			t.Errorf("pipeline %q: replies = %q, want role master", pipeline, all)
		}
		env.doOnNode(one, "REPLICAOF", "NO", "ONE")
		one, two = two, one
	}
}

// TestValueResemblingRoleIsForwarded checks that a stored value is not mistaken for an INFO reply.
func TestValueResemblingRoleIsForwarded(t *testing.T) {
	c := newTestEnv(t, startRedis(t).Addr).dial()
	const value = "# Replication\r\nrole:slave\r\n"
	c.doExpect(ok, "SET", "k", value)
	c.send(encodePipeline("GET k", "MULTI", "GET k", "INFO keyspace", "EXEC"))
	c.expect(bulk(value), ok, queued, queued)
	c.expectPrefix("*2\r\n" + bulk(value))
}

func TestReplicaListenerReportsReplicaRole(t *testing.T) {
	c := newReplicaRoleEnv(t, redistest.New(t, redistest.Options{Replicas: 1})).dial()
	c.doExpectPrefix("*5\r\n"+bulk("slave"), "ROLE")
}
