package proxy

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// TestRoleOfADemotedMasterIsNotPassedOn: a library that reads it refuses all writes by itself.
func TestRoleOfADemotedMasterIsNotPassedOn(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr, func(cfg *config.Config) { cfg.Sentinel.PollInterval = config.Duration(time.Minute) })
	for _, pipeline := range [][]string{
		{"INFO replication"}, {"info"}, {"ROLE"}, {"HELLO"}, {"HELLO 3"}, {"PING", "INFO replication", "ROLE", "GET k", "INFO"},
		{"MULTI", "GET k", "ROLE", "EXEC"},
	} {
		c, warm := w.dial(), w.dial()
		warm.wantPrefix("%", "HELLO", "3") // so that the connections exist before the demotion
		c.send(lines("MULTI", "EXEC", "PING"))
		c.expect(ok, "*0\r\n", pong)
		host, port, _ := strings.Cut(two.Addr, ":")
		w.do(one, "REPLICAOF", host, port)
		c.send(lines(pipeline...))
		eventually(t, "the master to be doubted", func() bool { return !w.tracker.View().Serving() })
		w.move(two.Addr)
		var all string
		for range pipeline {
			if reply := c.read(); reply[0] == '-' {
				t.Errorf("%q is answered %q", pipeline, reply)
			} else {
				all += reply
			}
		}
		if strings.Contains(all, "role:slave") || strings.Contains(all, bulk("slave")) || strings.Contains(all, bulk("replica")) || !strings.Contains(all, "master") {
			t.Errorf("%q is answered %q", pipeline, all)
		}
		w.do(one, "REPLICAOF", "NO", "ONE")
		one, two = two, one
	}
}

// TestValueThatLooksLikeARole is data.
func TestValueThatLooksLikeARole(t *testing.T) {
	c := newWorld(t, realRedis(t).Addr).dial()
	const value = "# Replication\r\nrole:slave\r\n"
	c.want(ok, "SET", "k", value)
	c.send(lines("GET k", "MULTI", "GET k", "INFO keyspace", "EXEC"))
	c.expect(bulk(value), ok, queued, queued)
	c.expectPrefix("*2\r\n" + bulk(value))
}

func TestListenerOfReplicasTellsItsRole(t *testing.T) {
	c := newDeputy(t, redistest.New(t, redistest.Options{Replicas: 1})).dial()
	c.wantPrefix("*5\r\n"+bulk("slave"), "ROLE")
}
