package sentinel

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel/internal/machine"
)

// addReplica gives the master a replica, for which all Sentinels report the given fields.
func (s *mockCluster) addReplica(t *testing.T, fields map[string]string) (addr string) {
	n := redistest.NewScriptedNode(t)
	n.Update(func(st *redistest.NodeState) { st.Role, st.Master = "slave", s.master.Addr() })
	s.master.Update(func(st *redistest.NodeState) { st.Replicas = []string{n.Addr()} })
	for _, sentinel := range s.sentinels {
		listReplica(sentinel, n.Addr(), fields)
	}
	return n.Addr()
}

func listReplica(s *redistest.ScriptedSentinel, addr string, fields map[string]string) {
	s.Update(func(st *redistest.SentinelState) {
		st.Masters["mymaster"].Replicas = []redistest.PeerState{{Addr: addr, Fields: fields}}
	})
}

// newTestSwitchover waits until the reports of all Sentinels are processed, and returns a
// switchover that has not started.
func newTestSwitchover(t *testing.T, cluster *mockCluster, master string) *switchover {
	conf, fo := fastConfig(cluster, len(cluster.sentinels))
	conf.Timeout = config.Duration(testTimeout)
	f := startGroup(t, conf, fo, config.Login{}, nil)
	f.awaitSubscribed(len(cluster.sentinels))
	for _, sentinel := range cluster.sentinels {
		eventually(t, "each Sentinel is polled again", func() bool { return f.sentinelStats(sentinel.Addr()).Polls > 2 })
	}
	f.awaitServing(master)
	return &switchover{
		Switchover: Switchover{Master: "mymaster", Say: func(string) {}},
		g:          f.group, t: f.tracker, p: f.tracker.prober, oldView: f.tracker.View(),
	}
}

// A Sentinel of another group neither prevents a switchover nor takes part in it.
func TestSwitchoverIgnoresForeignSentinels(t *testing.T) {
	for _, claim := range []string{"another master", "the replica is a master", "the same master"} {
		t.Run(claim, func(t *testing.T) {
			cluster := newMockCluster(t, 3)
			replica := cluster.addReplica(t, nil)
			state := &redistest.MasterState{Addr: cluster.master.Addr(), Epoch: 1, Quorum: 1}
			switch claim {
			case "another master":
				state.Addr = "127.0.0.1:1"
			case "the replica is a master":
				state.Replicas = []redistest.PeerState{{Addr: replica, Fields: map[string]string{"role-reported": "master"}}}
			case "the same master": // TILT leaves the foreign Sentinel as the only one able to run a failover
				for _, sentinel := range cluster.sentinels {
					sentinel.Update(func(st *redistest.SentinelState) { st.Tilt = true })
				}
			}
			foreign := redistest.NewScriptedSentinel(t)
			cluster.sentinels = append(cluster.sentinels, foreign)
			s := newTestSwitchover(t, cluster, cluster.master.Addr())
			foreign.Update(func(st *redistest.SentinelState) { st.Masters["mymaster"] = state })
			eventually(t, "the Sentinel is reported as foreign", func() bool {
				stats := s.g.Stats()
				for _, sentinel := range stats.Sentinels {
					if !sentinel.Masters[0].Known {
						return false
					}
				}
				return len(stats.Masters[0].Troubles) > 0
			})
			s.DryRun = true
			if err := s.check(t.Context()); (err != nil) != (claim == "the same master") || s.via == foreign.Addr() {
				t.Errorf("check = %v and chose Sentinel %q; the foreign Sentinel is %s", err, s.via, foreign.Addr())
			}
			if got := s.agreedMaster(); got != cluster.master.Addr() {
				t.Errorf("agreedMaster = %q, want the group's master", got)
			}
		})
	}
}

// A Sentinel that still records the replica as a master could revert its promotion.
func TestSwitchoverWaitsForSentinelWithStaleRole(t *testing.T) {
	cluster := newMockCluster(t, 3)
	replica, stale := cluster.addReplica(t, nil), cluster.sentinels[2]
	listReplica(stale, replica, map[string]string{"role-reported": "master"})
	s := newTestSwitchover(t, cluster, cluster.master.Addr())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s.DryRun, s.Say = true, func(string) { cancel() }
	if err := s.check(ctx); !strings.Contains(fmt.Sprint(err), stale.Addr()+" still considers "+replica) {
		t.Errorf("a dry run that cannot wait returned %v, want an error about the stale role", err)
	}
	s.DryRun, s.Say = false, func(string) { listReplica(stale, replica, nil) }
	if err := s.check(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestDryRunFailsIfAllReplicaPrioritiesAreZero(t *testing.T) {
	cluster := newMockCluster(t, 3)
	cluster.addReplica(t, map[string]string{"slave-priority": "0"})
	s := newTestSwitchover(t, cluster, cluster.master.Addr())
	s.DryRun = true
	if err := s.check(t.Context()); !strings.Contains(fmt.Sprint(err), "no replica of "+cluster.master.Addr()+" can take over") {
		t.Error(err)
	}
}

// startRealNodes starts a real master and replica, and a scripted Sentinel that never reconfigures
// them.
func startRealNodes(t *testing.T) (cluster *mockCluster, master, replica *redistest.Node) {
	if testing.Short() {
		t.Skip("starts processes")
	}
	c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: testTimeout})
	c.Sentinels[0].Kill()
	cluster = newMockCluster(t, 1)
	cluster.sentinels[0].Update(func(st *redistest.SentinelState) {
		st.Masters["mymaster"] = &redistest.MasterState{Addr: c.Nodes[0].Addr, Epoch: 1, Quorum: 1}
	})
	return cluster, c.Nodes[0], c.Nodes[1]
}

func mustDo(t *testing.T, n *redistest.Node, words ...any) string {
	t.Helper()
	reply, err := n.Do(t.Context(), words...)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(reply)
}

// Two switchovers fence writers on the same master. The test tries every interleaving of the first
// one's fence and restore with the steps of the second.
func TestConcurrentSwitchoversDoNotShareWriterFence(t *testing.T) {
	cluster, master, _ := startRealNodes(t)
	template := newTestSwitchover(t, cluster, master.Addr)
	const steps, before = 8, "[min-replicas-to-write 1]"
	for fenceStep := range steps {
		for restoreStep := fenceStep; restoreStep < steps; restoreStep++ {
			mustDo(t, master, "CONFIG", "SET", minReplicasSetting, 1)
			first, second, step, fenced := *template, *template, 0, false
			next := func() {
				if step == fenceStep {
					fenced = first.fenceWriters(t.Context()) == nil
				}
				if step == restoreStep {
					if fenced && mustDo(t, master, "CONFIG", "GET", minReplicasSetting) == before {
						t.Errorf("steps %d to %d: the second switchover lifted the first one's fence", fenceStep, restoreStep)
					}
					first.restoreSettings()
					fenced = false
				}
				step++
			}
			second.beforeEachDial(next)
			if second.fenceWriters(t.Context()) == nil && fenced {
				t.Errorf("steps %d to %d: both switchovers acquired the fence", fenceStep, restoreStep)
			}
			for second.restoreSettings(); step < steps; {
				next()
			}
			if got := mustDo(t, master, "CONFIG", "GET", minReplicasSetting); got != before {
				t.Errorf("steps %d to %d: setting = %s, want the original value", fenceStep, restoreStep, got)
			}
		}
	}
}

func (s *switchover) beforeEachDial(do func()) {
	dial := s.p.nodes.Dial
	var mu sync.Mutex // a slow dial triggers a second, concurrent one
	s.p.nodes.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		mu.Lock()
		defer mu.Unlock()
		do()
		return dial(ctx, network, addr)
	}
}

// A switchover preserves settings that an operator changes just before the fence or while a replica
// is preferred.
func TestSwitchoverKeepsAnOperatorsSettings(t *testing.T) {
	cluster, master, replica := startRealNodes(t)
	listReplica(cluster.sentinels[0], replica.Addr, map[string]string{"slave-priority": "1"})
	s := newTestSwitchover(t, cluster, master.Addr)
	s.target, s.via = replica.Addr, cluster.sentinels[0].Addr()
	if err := s.preferTarget(t.Context()); err != nil {
		t.Fatal(err)
	}
	mustDo(t, replica, "CONFIG", "SET", prioritySetting, 0)
	s.Say = func(line string) {
		if strings.Contains(line, "if holdfast is killed") {
			mustDo(t, master, "CONFIG", "SET", minReplicasSetting, 1)
		}
	}
	if err := s.fenceWriters(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.restoreSettings()
	if got := mustDo(t, replica, "CONFIG", "GET", prioritySetting); got != "[replica-priority 0]" {
		t.Error(got)
	}
	if got := mustDo(t, master, "CONFIG", "GET", minReplicasSetting); got != "[min-replicas-to-write 1]" {
		t.Error(got)
	}
}

// The old master is not demoted if Sentinel promotes a replica that the switchover did not wait for
// and that lacks writes.
func TestSwitchoverSkipsDemotionIfNewMasterLacksWrites(t *testing.T) {
	cluster, master, replica := startRealNodes(t)
	s := newTestSwitchover(t, cluster, master.Addr)
	mustDo(t, master, "SET", "both", "have it")
	eventually(t, "the key is replicated", func() bool { return mustDo(t, replica, "DBSIZE") != "0" })
	mustDo(t, replica, "REPLICAOF", "NO", "ONE")
	mustDo(t, master, "SET", "one", "has it")
	s.master = machine.Probe{Addr: master.Addr, Info: nodeinfo.Info{RunID: s.oldView.RunID}}
	if err := s.awaitOffsets(t.Context()); err != nil {
		t.Fatal(err)
	}
	cluster.sentinels[0].SwitchMaster("mymaster", replica.Addr, 2)
	eventually(t, "the replica is served", func() bool { return s.agreedMaster() == replica.Addr })
	output := ""
	s.Say = func(line string) { output += line }
	s.demote(t.Context())
	if role, err := master.Role(t.Context()); role != "master" || !strings.Contains(output, "bytes that another replica") {
		t.Errorf("role = %s, %v; want master and a skipped demotion; output: %s", role, err, output)
	}
}
