package sentinel

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// withReplica gives the master a replica, of which all Sentinels report these fields.
func (s *stage) withReplica(t *testing.T, fields map[string]string) (addr string) {
	n := redistest.NewScriptedNode(t)
	n.Change(func(st *redistest.NodeState) { st.Role, st.Master = "slave", s.master.Addr() })
	s.master.Change(func(st *redistest.NodeState) { st.Replicas = []string{n.Addr()} })
	for _, one := range s.sentinels {
		listReplica(one, n.Addr(), fields)
	}
	return n.Addr()
}

func listReplica(s *redistest.ScriptedSentinel, addr string, fields map[string]string) {
	s.Change(func(st *redistest.SentinelState) {
		st.Masters["mymaster"].Replicas = []redistest.PeerState{{Addr: addr, Fields: fields}}
	})
}

// planned returns a switchover that has not begun, once the reports of all Sentinels are processed.
func planned(t *testing.T, s *stage, master string) *switchover {
	conf, fo := quick(s, len(s.sentinels))
	conf.Timeout = config.Duration(patience)
	f := follow(t, conf, fo, config.Login{}, nil)
	f.awaitSubscribed(len(s.sentinels))
	for _, one := range s.sentinels {
		eventually(t, "each is polled again", func() bool { return f.sentinel(one.Addr()).Polls > 2 })
	}
	f.awaitServing(master)
	return &switchover{
		Switchover: Switchover{Master: "mymaster", Say: func(string) {}},
		g:          f.group, t: f.tracker, p: f.tracker.prober, old: f.tracker.View(),
	}
}

// A Sentinel of another group prevents no switchover, and has no part in it.
func TestSwitchoverIgnoresStrangers(t *testing.T) {
	for _, says := range []string{"another master", "the replica is a master", "the same"} {
		t.Run(says, func(t *testing.T) {
			st := newStage(t, 3)
			replica := st.withReplica(t, nil)
			told := &redistest.MasterState{Addr: st.master.Addr(), Epoch: 1, Quorum: 1}
			switch says {
			case "another master":
				told.Addr = "127.0.0.1:1"
			case "the replica is a master":
				told.Replicas = []redistest.PeerState{{Addr: replica, Fields: map[string]string{"role-reported": "master"}}}
			case "the same": // and no other could be told
				for _, one := range st.sentinels {
					one.Change(func(st *redistest.SentinelState) { st.Tilt = true })
				}
			}
			stranger := redistest.NewScriptedSentinel(t)
			st.sentinels = append(st.sentinels, stranger)
			s := planned(t, st, st.master.Addr())
			stranger.Change(func(st *redistest.SentinelState) { st.Masters["mymaster"] = told })
			eventually(t, "it is known as a stranger", func() bool {
				stats := s.g.Stats()
				for _, one := range stats.Sentinels {
					if !one.Masters[0].Known {
						return false
					}
				}
				return len(stats.Masters[0].Troubles) > 0
			})
			s.DryRun = true
			if err := s.check(t.Context()); (err != nil) != (says == "the same") || s.via == stranger.Addr() {
				t.Errorf("%v; %q is to be told, the stranger is %s", err, s.via, stranger.Addr())
			}
			if got := s.agreed(); got != st.master.Addr() {
				t.Errorf("agreed on %q", got)
			}
		})
	}
}

// A Sentinel that takes the replica for a master could undo its promotion.
func TestSwitchoverAwaitsAMistakenSentinel(t *testing.T) {
	st := newStage(t, 3)
	replica, late := st.withReplica(t, nil), st.sentinels[2]
	listReplica(late, replica, map[string]string{"role-reported": "master"})
	s := planned(t, st, st.master.Addr())
	s.heirs, s.DryRun = []position{{addr: replica}}, true
	if err := s.awaitAcquainted(t.Context()); !strings.Contains(fmt.Sprint(err), late.Addr()+" still considers "+replica) {
		t.Errorf("a dry run: %v", err)
	}
	s.DryRun, s.Say = false, func(string) { listReplica(late, replica, nil) }
	if err := s.awaitAcquainted(t.Context()); err != nil {
		t.Error(err)
	}
	if by, _ := s.mistaken(); by != "" {
		t.Errorf("%s was not waited for", by)
	}
}

func TestDryRunWithAllPrioritiesZero(t *testing.T) {
	st := newStage(t, 3)
	st.withReplica(t, map[string]string{"slave-priority": "0"})
	s := planned(t, st, st.master.Addr())
	s.DryRun = true
	if err := s.check(t.Context()); !strings.Contains(fmt.Sprint(err), "no replica of "+st.master.Addr()+" can take over") {
		t.Error(err)
	}
}

// realNodes returns a real master and its replica, under a scripted Sentinel that does nothing to them.
func realNodes(t *testing.T) (st *stage, master, replica *redistest.Node) {
	if testing.Short() {
		t.Skip("starts processes")
	}
	c := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: patience})
	c.Sentinels[0].Kill()
	st = newStage(t, 1)
	st.sentinels[0].Change(func(st *redistest.SentinelState) {
		st.Masters["mymaster"] = &redistest.MasterState{Addr: c.Nodes[0].Addr, Epoch: 1, Quorum: 1}
	})
	return st, c.Nodes[0], c.Nodes[1]
}

func mustDo(t *testing.T, n *redistest.Node, words ...any) string {
	t.Helper()
	reply, err := n.Do(t.Context(), words...)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(reply)
}

// One holdfast fences writers and ends, each between any two steps of another that does the same.
func TestFencesOfWritersRace(t *testing.T) {
	st, master, _ := realNodes(t)
	fresh := planned(t, st, master.Addr)
	const steps, before = 8, "[min-replicas-to-write 1]"
	for begins := range steps {
		for ends := begins; ends < steps; ends++ {
			mustDo(t, master, "CONFIG", "SET", minReplicas, 1)
			one, other, step, fenced := *fresh, *fresh, 0, false
			next := func() {
				if step == begins {
					fenced = one.fenceWriters(t.Context()) == nil
				}
				if step == ends {
					if fenced && mustDo(t, master, "CONFIG", "GET", minReplicas) == before {
						t.Errorf("steps %d to %d: the other has lifted the fence", begins, ends)
					}
					one.putBack()
					fenced = false
				}
				step++
			}
			other.beforeEachVisit(next)
			if other.fenceWriters(t.Context()) == nil && fenced {
				t.Errorf("steps %d to %d: both continue", begins, ends)
			}
			for other.putBack(); step < steps; {
				next()
			}
			if got := mustDo(t, master, "CONFIG", "GET", minReplicas); got != before {
				t.Errorf("steps %d to %d: left behind %s", begins, ends, got)
			}
		}
	}
}

func (s *switchover) beforeEachVisit(do func()) {
	dial := s.p.nodes.Dial
	var turn sync.Mutex // a slow dial is joined by another
	s.p.nodes.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		turn.Lock()
		defer turn.Unlock()
		do()
		return dial(ctx, network, addr)
	}
}

// What an operator sets just before the fence, or while a replica is preferred, stays.
func TestSwitchoverKeepsAnOperatorsSettings(t *testing.T) {
	st, master, replica := realNodes(t)
	listReplica(st.sentinels[0], replica.Addr, map[string]string{"slave-priority": "1"})
	s := planned(t, st, master.Addr)
	s.heir, s.via = replica.Addr, st.sentinels[0].Addr()
	if err := s.prefer(t.Context()); err != nil {
		t.Fatal(err)
	}
	mustDo(t, replica, "CONFIG", "SET", priorityOfNode, 0)
	s.Say = func(line string) {
		if strings.Contains(line, "should holdfast be killed") {
			mustDo(t, master, "CONFIG", "SET", minReplicas, 1)
		}
	}
	if err := s.fenceWriters(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.putBack()
	if got := mustDo(t, replica, "CONFIG", "GET", priorityOfNode); got != "[replica-priority 0]" {
		t.Error(got)
	}
	if got := mustDo(t, master, "CONFIG", "GET", minReplicas); got != "[min-replicas-to-write 1]" {
		t.Error(got)
	}
}

// Sentinel promotes a replica that was not waited for, and that lacks writes.
func TestSwitchoverDoesNotDemoteBelowItsOffset(t *testing.T) {
	st, master, replica := realNodes(t)
	s := planned(t, st, master.Addr)
	mustDo(t, master, "SET", "both", "have it")
	eventually(t, "it is replicated", func() bool { return mustDo(t, replica, "DBSIZE") != "0" })
	mustDo(t, replica, "REPLICAOF", "NO", "ONE")
	mustDo(t, master, "SET", "one", "has it")
	s.master = position{addr: master.Addr, runID: s.old.RunID}
	if err := s.awaitOffsets(t.Context()); err != nil {
		t.Fatal(err)
	}
	st.sentinels[0].Switch("mymaster", replica.Addr, 2)
	eventually(t, "the replica is served", func() bool { return s.agreed() == replica.Addr })
	said := ""
	s.Say = func(line string) { said += line }
	s.demote(t.Context())
	if role, err := master.Role(t.Context()); role != "master" || !strings.Contains(said, "bytes less") {
		t.Errorf("%s, %v: %s", role, err, said)
	}
}
