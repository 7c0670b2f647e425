package health

import (
	"context"
	"fmt"
	"time"

	"holdfast/sentinel"
)

// awaitSentinels waits until the Sentinels have finished the failover of master, and describes the
// result. The leader tells the other Sentinels and the replicas only after the promotion. If it is
// stopped before that, as at the shutdown of its machine, they may promote a second replica.
func (s *Server) awaitSentinels(ctx context.Context, master string, deadline time.Time) string {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	ticker := time.NewTicker(50 * time.Millisecond)
	defer ticker.Stop()
	for {
		address := unfinishedSentinel(s.sources.Sentinel(), master)
		if address == "" {
			return "Sentinels: all that are reachable have finished the failover"
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return fmt.Sprintf("warning: the Sentinel at %s has not finished the failover; see holdfast status", address)
		}
	}
}

// unfinishedSentinel returns the address of a reachable Sentinel that still leads a failover of
// master or names another node than holdfast uses, or "".
func unfinishedSentinel(stats sentinel.Stats, master string) string {
	var served string
	for _, m := range stats.Masters {
		if m.View.Name == master {
			served = m.View.Master
		}
	}
	for _, s := range stats.Sentinels {
		for _, r := range s.Masters {
			if s.Connected && r.Name == master && r.Known && (r.Stage != "" || r.Address != served) {
				return s.Address
			}
		}
	}
	return ""
}
