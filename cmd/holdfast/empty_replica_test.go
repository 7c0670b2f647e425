package main

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
)

// A listener with role: replica is not ready while its only replica is empty, even if no client is
// connected.
func TestReplicaListenerIsNotReadyWithEmptyReplica(t *testing.T) {
	c := startCluster(t, redistest.Options{Replicas: 1, DownAfter: time.Minute})
	p := newProcess(t, c, "")
	p.editConfig(t, func(text string) string {
		return strings.Replace(text, "listeners: [{", "listeners: [{role: replica, ", 1)
	})
	p.start(t, nil)
	p.awaitReadyz(t, http.StatusOK, "ready")
	setSyncDelay := func(seconds int) {
		if _, err := c.Nodes[0].Do(t.Context(), "CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", seconds); err != nil {
			t.Fatal(err)
		}
	}
	setSyncDelay(1000)
	if err := c.Nodes[1].Restart(t.Context(), redistest.WipeData); err != nil {
		t.Fatal(err)
	}
	p.awaitReadyz(t, http.StatusServiceUnavailable, "has no copy of the master's data")
	setSyncDelay(0)
	p.awaitReadyz(t, http.StatusOK, "ready")
}
