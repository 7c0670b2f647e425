package main

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"holdfast/internal/redistest"
)

// A listener with role: replica is not ready while its only replica is empty, even if no client asks.
func TestEmptyReplicaIsNotReady(t *testing.T) {
	c := cluster(t, redistest.Options{Replicas: 1, DownAfter: time.Minute})
	p := configure(t, c, "")
	p.rewrite(t, func(text string) string {
		return strings.Replace(text, "listeners: [{", "listeners: [{role: replica, ", 1)
	})
	p.run(t, nil)
	p.awaitProbe(t, http.StatusOK, "ready")
	delayCopies := func(seconds int) {
		if _, err := c.Nodes[0].Do(t.Context(), "CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", seconds); err != nil {
			t.Fatal(err)
		}
	}
	delayCopies(1000)
	if err := c.Nodes[1].Restart(t.Context(), redistest.Empty); err != nil {
		t.Fatal(err)
	}
	p.awaitProbe(t, http.StatusServiceUnavailable, "has no copy of the master's data")
	delayCopies(0)
	p.awaitProbe(t, http.StatusOK, "ready")
}
