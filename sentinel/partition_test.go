package sentinel

import (
	"testing"

	"holdfast/internal/testkit/redistest"
)

func TestRemovedMasterIsServedWithoutItsReplicas(t *testing.T) {
	ctx, c, f, master, _ := startCluster(t, redistest.Options{}, nil)
	stats := func() MasterStats { return f.group.Stats().Masters[0] }
	eventually(t, "the replicas are counted", func() bool { return stats().AttachedReplicas > 0 })
	for _, s := range c.Sentinels {
		if _, err := s.Do(ctx, "SENTINEL", "REMOVE", "mymaster"); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "no Sentinel monitors the master", func() bool { return stats().KnownSentinels == 0 })
	for _, n := range c.Nodes {
		if n != master {
			n.Kill()
		}
	}
	eventually(t, "the master is served without replicas", func() bool {
		m := stats()
		return m.AttachedReplicas == 0 && m.View.Serving()
	})
}
