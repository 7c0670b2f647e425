package sentinel

import (
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel/internal/machine"
)

// A View lists its master's replicas, with the link state and lag that the master reported within
// the last second. Changes to them do not create a new View.
func TestViewListsReplicasWithLinkStateAndLag(t *testing.T) {
	suite.Slow(t)
	ctx, c, f, master, v := startCluster(t, redistest.Options{}, nil)
	frozen := c.Nodes[1]
	replica := func(addr string) Replica {
		all := v.Replicas()
		if i := slices.IndexFunc(all, func(r Replica) bool { return r.Address == addr }); i >= 0 && len(all) == 2 {
			return all[i]
		}
		return Replica{}
	}
	eventually(t, "both replicas are linked and caught up", func() bool {
		return !slices.ContainsFunc(c.Nodes[1:], func(n *redistest.Node) bool {
			r := replica(n.Addr)
			return !r.LinkUp || r.Lag != 0 || r.Offset == 0 || r.Priority != machine.DefaultPriority
		})
	})
	if err := frozen.Freeze(); err != nil {
		t.Fatal(err)
	}
	const written = 1 << 20
	if _, err := master.Do(ctx, "SET", "k", strings.Repeat("x", written)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the frozen replica is behind and unlinked, and the other is caught up", func() bool {
		one, other := replica(frozen.Addr), replica(c.Nodes[2].Addr)
		return one.Lag >= written && one.Behind > 1 && !one.LinkUp && other.Lag < written && other.LinkUp
	})
	if err := frozen.Thaw(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the thawed replica has caught up", func() bool { r := replica(frozen.Addr); return r.LinkUp && r.Lag < written })
	if current := f.tracker.View(); current != v {
		t.Errorf("the View changed: %+v", current)
	}
	if err := c.Failover(ctx); err != nil {
		t.Fatal(err)
	}
	after := f.await("serving a new master", func(v *View) bool { return v.Serving() && v.Master != master.Addr })
	if after.Failover != 1 || v.Failover != 0 {
		t.Errorf("Failover = %d after and %d before, want 1 and 0", after.Failover, v.Failover)
	}
	eventually(t, "the old master is listed as a replica", func() bool {
		return slices.ContainsFunc(after.Replicas(), func(r Replica) bool { return r.Address == master.Addr })
	})
	if slices.ContainsFunc(v.Replicas(), func(r Replica) bool { return r.Address == master.Addr }) {
		t.Errorf("the superseded View lists the new master's replicas: %+v", v.Replicas())
	}
}
