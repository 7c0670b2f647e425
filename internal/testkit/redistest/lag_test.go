package redistest

import (
	"errors"
	"testing"
	"time"
)

func TestLagAndCutApplyAfterAFailover(t *testing.T) {
	const lag = 50 * time.Millisecond
	c := New(t, Options{Replicas: 2, Sentinels: 1, DownAfter: time.Minute, Lags: []time.Duration{0, lag, 0}, Priorities: []int{100, 100, 10}})
	if err := c.Failover(t.Context()); err != nil {
		t.Fatal(err)
	}
	master, err := c.AwaitMaster(t.Context(), func(n *Node) bool { return n == c.Nodes[2] })
	if err != nil {
		t.Fatal(err)
	}
	replica := c.Nodes[1]
	replicate := func(key string) time.Duration {
		start := time.Now()
		mustDo(t, master, "SET", key, 1)
		if err := poll(t.Context(), func() error {
			if n, err := replica.Do(t.Context(), "EXISTS", key); err != nil || n != int64(1) {
				return errors.Join(errors.New("not replicated"), err)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		return time.Since(start)
	}
	replicate("attached")
	if d := replicate("late"); d < lag {
		t.Errorf("replicated after %v, want at least %v", d, lag)
	}
	master.CutReplication()
	mustDo(t, master, "SET", "lost", 1)
	master.Kill()
	if err := poll(t.Context(), func() error {
		if info, err := replica.Info(t.Context(), "replication"); err != nil || info["master_link_status"] != "down" {
			return errors.Join(errors.New("still linked"), err)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if n := mustDo(t, replica, "EXISTS", "lost"); n != int64(0) {
		t.Error("a write after the cut was replicated")
	}
}
