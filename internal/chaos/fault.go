package chaos

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"holdfast/internal/redistest"
	"holdfast/internal/rig"
)

// Fault is one thing that goes wrong.
type Fault struct {
	Name  string // f1, f2, ...
	Title string
	// Strict: no node fails, so nothing that was acknowledged may be missing and no
	// error is excused. Otherwise what the dying master had acknowledged and not yet
	// replicated is excused, and a write that it left unanswered is UNCERTAIN.
	Strict bool
	// RollsBack: the failover is undone after the promotion, so that who writes to a
	// promoted node before the Sentinels agree on it (release: promoted) may lose what
	// was sent until there was a sign of that.
	RollsBack bool
	// MinoritySide: the endpoint is on the wrong side of a partition. What it wrote there is
	// lost with its master, and nobody can know of the partition at once: writes sent
	// before it fenced itself off are excused, and not one that was sent later.
	MinoritySide bool
	// FreezesEndpoint: the endpoint has no core at the wrong moment. To what it had sent before it
	// finds answers of which nobody knows whether they came before the promotion.
	FreezesEndpoint bool
	// NeedsNamespaces: needs a network that can be cut, and so root.
	NeedsNamespaces bool
	// HoldfastOnly: only a holdfast can be put to it.
	HoldfastOnly bool
	// UsesVIP: two endpoints share a virtual address.
	UsesVIP bool
	// MovesVIP: the address moves to another node, which ends all connections.
	MovesVIP bool
	// MaxWriteGap bounds the kept gap; 0: nothing does, for that is a machine's matter.
	MaxWriteGap time.Duration
	// The kept gap to reach with each release, as far as there is one. The time in
	// which the new master cannot be reached comes on top.
	GoalPromoted, GoalConfirmed time.Duration

	sentinelConf []string                          // lines for the Sentinels' configuration
	setUp        func(context.Context, *Env) error // before the endpoint starts; nil: nothing
	inject       func(context.Context, *injector) error
}

// The kept gap to reach after a planned failover, and after one that the
// Sentinels have to notice first.
const (
	plannedGoalPromoted, plannedGoalConfirmed = 200 * time.Millisecond, 1300 * time.Millisecond
	crashGoalPromoted, crashGoalConfirmed     = 1500 * time.Millisecond, 2400 * time.Millisecond
)

// Faults are all there are, in order.
var Faults = []Fault{
	{Name: "f0", Title: "no fault", Strict: true, inject: injectNothing},
	{Name: "f1", Title: "planned failover", Strict: true, GoalPromoted: plannedGoalPromoted, GoalConfirmed: plannedGoalConfirmed, inject: injectPlannedFailover},
	{Name: "switchover", Title: "planned by `holdfast switchover`", Strict: true, HoldfastOnly: true, GoalPromoted: 250 * time.Millisecond, inject: injectSwitchover},
	{Name: "f2", Title: "master killed", GoalPromoted: crashGoalPromoted, GoalConfirmed: crashGoalConfirmed, inject: injectMasterKill},
	{Name: "f3", Title: "master frozen, thawed 1 s after the switch", GoalPromoted: crashGoalPromoted, GoalConfirmed: crashGoalConfirmed, inject: injectMasterFreeze},
	{Name: "f4", Title: "master killed, back empty and alone after the switch", GoalPromoted: crashGoalPromoted, GoalConfirmed: crashGoalConfirmed, inject: injectEmptyRestart},
	{Name: "f5", Title: "master killed while one Sentinel is frozen", inject: injectKillWithFrozenSentinel},
	{Name: "f5n", Title: "partition: {master, one Sentinel} from the rest", NeedsNamespaces: true, inject: injectMasterPartition},
	{Name: "f6", Title: "all Sentinels killed for 6 s", Strict: true, inject: injectSentinelOutage},
	{Name: "f7", Title: "ten planned failovers in a row", Strict: true, GoalPromoted: plannedGoalPromoted, GoalConfirmed: plannedGoalConfirmed, inject: injectRepeatedFailovers},
	{Name: "f8", Title: "partition: {endpoint, master, one Sentinel} from the rest", MinoritySide: true, NeedsNamespaces: true, inject: injectMinorityPartition},
	{Name: "f9", Title: "planned, new master unreachable for 3 s", Strict: true, NeedsNamespaces: true,
		GoalPromoted: goalAfterHeal, GoalConfirmed: goalAfterHeal, inject: injectUnreachableMaster},
	{Name: "f10", Title: "planned, leader dies before it announces the promotion", Strict: true, RollsBack: true, inject: injectLeaderCrash},
	{Name: "stranger", Title: "another application's Sentinel speaks up, then a planned failover", Strict: true,
		GoalPromoted: plannedGoalPromoted, GoalConfirmed: plannedGoalConfirmed, setUp: setUpForeignCluster, inject: injectForeignSentinel},
	{Name: "balancer", Title: "planned by each Sentinel in turn, all behind one address", Strict: true,
		GoalPromoted: plannedGoalPromoted, GoalConfirmed: plannedGoalConfirmed, setUp: setUpSentinelBalancer, inject: injectFailoverPerSentinel},
	{Name: "events", Title: "planned, the Sentinels' events are forbidden", Strict: true,
		GoalPromoted: plannedGoalPromoted, GoalConfirmed: plannedGoalConfirmed, sentinelConf: noEventsACL, setUp: setUpRestrictedUser, inject: injectPlannedFailover},
	{Name: "starved", Title: "planned, and the endpoint has no core until after the promotion", Strict: true, FreezesEndpoint: true, HoldfastOnly: true, inject: injectEndpointFreeze},
	{Name: "undone", Title: "planned, a Sentinel that is behind takes it back", Strict: true, inject: injectRevertedFailover},
	{Name: "owner", Title: "the owner of the virtual address cut off from the master", Strict: true, NeedsNamespaces: true, HoldfastOnly: true, UsesVIP: true,
		MovesVIP: true, MaxWriteGap: 2 * time.Second, setUp: setUpVIP, inject: injectVIPOwnerPartition},
	{Name: "quorum", Title: "two of three Sentinels killed for 6 s, with a virtual address", Strict: true, NeedsNamespaces: true, HoldfastOnly: true, UsesVIP: true,
		setUp: setUpVIP, inject: injectQuorumLoss},
}

func injectNothing(_ context.Context, s *injector) error {
	s.recordEvent("nothing happens")
	return nil
}

func injectPlannedFailover(ctx context.Context, s *injector) error {
	_, err := s.failover(ctx)
	return err
}

// injectSwitchover has the endpoint itself do it.
func injectSwitchover(ctx context.Context, s *injector) error {
	old, err := s.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	if s.endpoint.Switchover == nil {
		return errors.New("this endpoint has no switchover of its own")
	}
	s.recordEvent("told the endpoint to switch over from %s", old.Name)
	if err := s.endpoint.Switchover(ctx); err != nil {
		return err
	}
	s.recordEvent("it says that it did")
	_, err = s.awaitNewMaster(ctx, old)
	return err
}

// failover asks for one and waits for the switch.
func (s *injector) failover(ctx context.Context) (master *redistest.Node, err error) {
	old, err := s.awaitVerifiedMaster(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.Failover(ctx); err != nil {
		return nil, err
	}
	s.recordEvent("asked for a failover from %s", old.Name)
	return s.awaitNewMaster(ctx, old)
}

// killMaster kills the master and waits for the switch.
func (s *injector) killMaster(ctx context.Context) (old *redistest.Node, err error) {
	if old, err = s.awaitVerifiedMaster(ctx); err != nil {
		return nil, err
	}
	old.Kill()
	s.recordEvent("killed %s", old.Name)
	_, err = s.awaitNewMaster(ctx, old)
	return old, err
}

func injectMasterKill(ctx context.Context, s *injector) error {
	_, err := s.killMaster(ctx)
	return err
}

func injectMasterFreeze(ctx context.Context, s *injector) error {
	old, err := s.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	if err := old.Freeze(); err != nil {
		return err
	}
	s.recordEvent("froze %s", old.Name)
	_, err = s.awaitNewMaster(ctx, old)
	if err == nil {
		err = rig.Sleep(ctx, time.Second)
	}
	s.recordEvent("thawed %s", old.Name)
	return errors.Join(err, old.Thaw())
}

func injectEmptyRestart(ctx context.Context, s *injector) error {
	old, err := s.killMaster(ctx)
	if err == nil {
		err = rig.Sleep(ctx, 200*time.Millisecond)
	}
	if err == nil {
		s.recordEvent("started %s again, empty", old.Name)
		err = old.Restart(ctx, redistest.Empty)
	}
	return err
}

func injectEndpointFreeze(ctx context.Context, s *injector) error {
	return s.failoverWithFrozenEndpoint(ctx, rand.N(200*time.Millisecond), func() error { return nil })
}

// failoverWithFrozenEndpoint has the endpoint stand still from some time after a failover was asked for until
// after the promotion, and something done before it goes on: what it does first then, it
// does without knowing what has happened.
func (s *injector) failoverWithFrozenEndpoint(ctx context.Context, after time.Duration, beforeThaw func() error) error {
	old, err := s.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	if err := s.Failover(ctx); err != nil {
		return err
	}
	if err := rig.Sleep(ctx, after); err != nil {
		return err
	}
	if err := s.endpoint.Process.Freeze(); err != nil {
		return err
	}
	s.recordEvent("froze the endpoint %v after the failover was asked for", after)
	if err = s.awaitPromotion(ctx, old); err == nil {
		err = beforeThaw()
	}
	s.recordEvent("thawed it")
	if err = errors.Join(err, s.endpoint.Process.Thaw()); err != nil {
		return err
	}
	_, err = s.awaitNewMaster(ctx, old)
	return err
}

func injectKillWithFrozenSentinel(ctx context.Context, s *injector) error {
	first := s.Sentinels[0]
	if err := first.Freeze(); err != nil {
		return err
	}
	s.recordEvent("froze %s", first.Name)
	_, err := s.killMaster(ctx)
	if err == nil {
		err = rig.Sleep(ctx, time.Second)
	}
	s.recordEvent("thawed %s", first.Name)
	return errors.Join(err, first.Thaw())
}

func injectMasterPartition(ctx context.Context, s *injector) error {
	return s.isolateMaster(ctx)
}

func injectMinorityPartition(ctx context.Context, s *injector) error {
	return s.isolateMaster(ctx, s.Endpoint())
}

// healAfter is how long a partition lasts beyond the switch on its other side.
const healAfter = 5 * time.Second

// isolateMaster cuts the master, the first Sentinel and these hosts off.
func (s *injector) isolateMaster(ctx context.Context, extraHosts ...*redistest.Host) error {
	old, err := s.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	if err := s.Partition(append(extraHosts, redistest.Hosts(old, s.Sentinels[0])...), nil); err != nil {
		return err
	}
	s.recordEvent("cut %s off", old.Name)
	_, err = s.awaitNewMaster(ctx, old)
	if err == nil {
		err = rig.Sleep(ctx, healAfter)
	}
	s.recordEvent("healed the partition")
	return errors.Join(err, s.Heal())
}

func injectSentinelOutage(ctx context.Context, s *injector) error {
	return s.killAndRestartSentinels(ctx, s.Sentinels)
}

// killAndRestartSentinels kills Sentinels for six seconds.
func (s *injector) killAndRestartSentinels(ctx context.Context, sentinels []*redistest.Node) error {
	for _, n := range sentinels {
		n.Kill()
	}
	s.recordEvent("killed %d Sentinels", len(sentinels))
	err := rig.Sleep(ctx, 6*time.Second)
	for _, n := range sentinels {
		if err == nil {
			err = n.Restart(ctx, redistest.Keep)
		}
	}
	s.recordEvent("started them again")
	return err
}

// injectRepeatedFailovers does not wait until the cluster is whole again, but only until there is
// somebody to fail over to: often the old master is not demoted yet.
func injectRepeatedFailovers(ctx context.Context, s *injector) error {
	for range 10 {
		master, err := s.failover(ctx)
		if err != nil {
			return err
		}
		if err := s.awaitSyncedReplica(ctx, master); err != nil {
			return err
		}
	}
	return nil
}

// goalAfterHeal is how long the endpoint may take to find the new master once it
// can be reached again.
const goalAfterHeal = 200 * time.Millisecond

func injectUnreachableMaster(ctx context.Context, s *injector) error {
	master, err := s.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	endpoint := []*redistest.Host{s.Endpoint()}
	if err := s.Partition(endpoint, redistest.Hosts(nodesExcept(s.Nodes, master)...)); err != nil {
		return err
	}
	s.recordEvent("cut the endpoint off from all replicas")
	_, err = s.failover(ctx)
	if err == nil {
		err = rig.Sleep(ctx, 3*time.Second)
	}
	err = errors.Join(err, s.Heal())
	s.recordEvent("healed the partition")
	s.healedAt = s.elapsed()
	return err
}
