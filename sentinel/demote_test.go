package sentinel

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel/internal/machine"
)

// After a planned failover, holdfast demotes the old master as soon as all Sentinels agree, and
// leaves Sentinel nothing to correct.
func TestOldMasterIsDemotedAfterPlannedFailover(t *testing.T) {
	ctx, c, f, old, _ := startCluster(t, redistest.Options{Password: "secret"},
		func(_ *config.Sentinel, fo *config.Failover) {
			fo.Release, fo.DemoteOldMaster = config.Promoted, true
		})
	if err := c.Failover(ctx); err != nil {
		t.Fatal(err)
	}
	after := f.await("serving a new master", func(v *View) bool { return v.Serving() && v.Master != old.Addr })
	awaitDemotion(ctx, t, old)
	eventually(t, "the demotion is counted", func() bool { return f.group.Stats().Masters[0].Demotions > 0 })
	if m := f.group.Stats().Masters[0]; m.Demotions != 1 || m.Undemoted != 0 || m.View.Seq != after.Seq || m.Moves != 1 {
		t.Errorf("%d demotions, %d failed, %d moves, View %+v; want 1, 0, 1 and an unchanged View", m.Demotions, m.Undemoted, m.Moves, m.View)
	}
	if m := f.group.Stats().Masters[0]; m.Events["+convert-to-slave"] != 0 {
		t.Errorf("Sentinel demoted the old master before holdfast did: %v", m.Events)
	}
	if _, err := c.AwaitMaster(ctx, func(n *redistest.Node) bool { return n.Addr == after.Master }); err != nil {
		t.Fatal(err)
	}
}

// A single Sentinel with a short down-after considers the new master down if its connection to the
// old master is closed just before it switches. The demotion must not cause that.
func TestDemotionCausesNoSecondFailover(t *testing.T) {
	ctx, c, f, old, _ := startCluster(t, redistest.Options{Replicas: 1, Sentinels: 1},
		func(_ *config.Sentinel, fo *config.Failover) { fo.DemoteOldMaster = true })
	if err := c.Failover(ctx); err != nil {
		t.Fatal(err)
	}
	f.await("serving a new master", func(v *View) bool { return v.Serving() && v.Master != old.Addr })
	awaitDemotion(ctx, t, old)
	eventually(t, "the new master replies to the Sentinel", func() bool {
		reply, err := c.Sentinels[0].Do(ctx, "SENTINEL", "MASTER", c.MasterName())
		info := replyFields(reply)
		return err == nil && info["flags"] == "master" && info["last-ping-sent"] == "0"
	})
	m := f.group.Stats().Masters[0]
	if m.Demotions != 1 || m.Moves != 1 || m.Events["+sdown"] != 0 || m.Events["+convert-to-slave"] != 0 {
		t.Errorf("%d demotions, %d moves, events %v; want 1, 1 and no +sdown or +convert-to-slave", m.Demotions, m.Moves, m.Events)
	}
}

// withAndWithoutDemotion runs a test with failover.demote_old_master on and off, on one Sentinel
// and two nodes. The down-after exceeds the two seconds that a Sentinel may take to connect to a
// new master, so it does not consider that master down.
func withAndWithoutDemotion(t *testing.T, test func(ctx context.Context, c *redistest.Cluster, f *testGroup, old, replica *redistest.Node, demote bool)) {
	for _, demote := range []bool{true, false} {
		t.Run(fmt.Sprint("demote_old_master=", demote), func(t *testing.T) {
			ctx, c, f, old, _ := startCluster(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: 2500 * time.Millisecond},
				func(_ *config.Sentinel, fo *config.Failover) { fo.DemoteOldMaster = demote })
			test(ctx, c, f, old, c.Nodes[1], demote)
		})
	}
}

// writeKeys writes 100 keys directly to n.
func writeKeys(ctx context.Context, t *testing.T, n *redistest.Node) {
	t.Helper()
	for i := range 100 {
		if _, err := n.Do(ctx, "SET", i, "the only copy"); err != nil {
			t.Fatal(err)
		}
	}
}

// checkNotDemoted waits for several more polls, each of which could trigger a demotion, and then
// checks that n is still a master with all its keys.
func (f *testGroup) checkNotDemoted(ctx context.Context, n *redistest.Node) {
	f.Helper()
	polls := f.group.Stats().Sentinels[0].Polls
	eventually(f.T, "the Sentinel is polled again", func() bool { return f.group.Stats().Sentinels[0].Polls > polls+3 })
	role, err := n.Role(ctx)
	keys, sizeErr := n.Do(ctx, "DBSIZE")
	if err != nil || sizeErr != nil || role != "master" || fmt.Sprint(keys) != "100" {
		f.Errorf("%s has role %s and %v keys, want master and 100 (errors: %v, %v)", n, role, keys, err, sizeErr)
	}
}

// After a failover, the Sentinel and the old master are rebuilt from configuration files that name
// the old master, which is now empty. The node with the only copy of the data must not be demoted.
func TestDemotionSparesOnlyCopyOfData(t *testing.T) {
	suite.Slow(t)
	withAndWithoutDemotion(t, func(ctx context.Context, c *redistest.Cluster, f *testGroup, old, replica *redistest.Node, _ bool) {
		info, err := old.Info(ctx, "server")
		if err != nil {
			f.Fatal(err)
		}
		original, err := os.ReadFile(info["config_file"])
		if err != nil {
			f.Fatal(err)
		}
		if err := c.Failover(ctx); err != nil {
			f.Fatal(err)
		}
		f.awaitServing(replica.Addr)
		s := c.Sentinels[0]
		eventually(f.T, "the failover has finished", func() bool {
			reply, err := s.Do(ctx, "SENTINEL", "MASTER", c.MasterName())
			return err == nil && net.JoinHostPort(replyFields(reply)["ip"], replyFields(reply)["port"]) == replica.Addr
		})
		writeKeys(ctx, f.T, replica)
		host, port, _ := net.SplitHostPort(old.Addr)
		for _, step := range []func() error{
			func() error { old.Kill(); return os.WriteFile(info["config_file"], original, 0o600) }, // undo the demotion's CONFIG REWRITE
			func() error { return old.Restart(ctx, redistest.WipeData) },
			func() error { _, err := s.Do(ctx, "SENTINEL", "REMOVE", c.MasterName()); return err },
			func() error { _, err := s.Do(ctx, "SENTINEL", "MONITOR", c.MasterName(), host, port, 1); return err },
			func() error { return s.Restart(ctx, redistest.WipeData) }, // restarts with a new id and the master named in its file
		} {
			if err := step(); err != nil {
				f.Fatal(err)
			}
		}
		f.awaitServing(old.Addr)
		f.checkNotDemoted(ctx, replica)
	})
}

// The old master is dead, and another application's Redis server has taken its address. That server
// must not be demoted.
func TestDemotionSparesUnrelatedNodeAtOldAddress(t *testing.T) {
	suite.Slow(t)
	withAndWithoutDemotion(t, func(ctx context.Context, _ *redistest.Cluster, f *testGroup, old, replica *redistest.Node, demote bool) {
		old.Kill()
		f.awaitServing(replica.Addr)
		if err := old.Restart(ctx, redistest.WipeData); err != nil {
			f.Fatal(err)
		}
		writeKeys(ctx, f.T, old)
		if demote {
			eventually(f.T, "a trouble explains why the demotion was skipped", func() bool {
				return strings.Contains(fmt.Sprint(f.group.Stats().Masters[0].Troubles), "is not the one that was master")
			})
		}
		f.checkNotDemoted(ctx, old)
	})
}

// A node that is already a replica is left unchanged, and a failed demotion is reported as an
// error.
func TestDemoteSkipsReplicaAndReportsErrors(t *testing.T) {
	for _, c := range []struct {
		name        string
		setup       func(*redistest.ScriptedNode)
		wantDemoted bool
		wantErr     bool
	}{
		{"replica", func(n *redistest.ScriptedNode) {
			n.Update(func(st *redistest.NodeState) { st.Role, st.Master = "slave", "10.0.0.1:6379" })
		}, false, false},
		{"connection refused", func(n *redistest.ScriptedNode) { n.RefuseConns() }, false, true},
		{"hangs", func(n *redistest.ScriptedNode) { n.SetSilent(true) }, false, true},
		{"requires a login", func(n *redistest.ScriptedNode) { n.RequireAuth("", "secret") }, false, true},
		{"REPLICAOF forbidden", func(n *redistest.ScriptedNode) {
			n.Handle("REPLICAOF", redistest.Error("NOPERM this user has no permissions to run the 'replicaof' command"))
		}, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := redistest.NewScriptedNode(t)
			replica := redistest.NewScriptedNode(t)
			n.Update(func(st *redistest.NodeState) { st.RunID = "r1" })
			c.setup(n)
			p := prober{nodes: testServers(), timeout: 300 * time.Millisecond}
			out := p.demote(t.Context(), machine.Demotion{OldMaster: n.Addr(), NewMaster: replica.Addr(), AnnouncedMaster: "10.0.0.9:6379", RunID: "r1"})
			if out.Demoted != c.wantDemoted || (out.Err != nil) != c.wantErr {
				t.Errorf("demote = %+v, want demoted %v, error %v", out, c.wantDemoted, c.wantErr)
			}
			if st := n.State(); st.Master == "10.0.0.9:6379" {
				t.Errorf("the node was reconfigured: %+v", st)
			}
		})
	}
}
