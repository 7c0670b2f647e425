package chaos

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// Fault is a failure scenario that a run injects.
type Fault struct {
	Name  string // selects the fault in the -faults flag
	Title string
	// Strict means that no data node fails, so no acknowledged write may be missing and no error is
	// tolerated. Otherwise, writes that the failing master had acknowledged but not replicated may
	// be lost, and writes that it did not reply to may return UNCERTAIN.
	Strict bool
	// RollsBack means that the failover is undone after the promotion. An endpoint that writes to a
	// promoted node before the Sentinels agree on it (release: promoted) may lose the writes that
	// it sent before it could detect the rollback.
	RollsBack bool
	// DemotesNewMaster means that the failover is undone after a Sentinel has announced it. An
	// endpoint may lose the writes that it sent in between, with either release.
	DemotesNewMaster bool
	// MinoritySide means that the endpoint is on the minority side of a partition, where writes are
	// lost with the old master. A partition cannot be detected immediately, so losing writes sent
	// before the endpoint fenced is tolerated. Losing any later write is not.
	MinoritySide bool
	// FreezesEndpoint means that the endpoint gets no CPU time during the failover. When it
	// resumes, it cannot tell whether the replies waiting for it were sent before the promotion.
	FreezesEndpoint bool
	// Confirmed means that replicas confirm each write, so none may be lost although the master fails.
	Confirmed bool
	// MustLose marks the control of such a fault. Unless its runs lose some write, the fault proves nothing.
	MustLose bool
	// KeepsData means that the failing master keeps its data, so no acknowledged write may be lost.
	KeepsData bool
	// NeedsNamespaces means that the fault partitions the network, which requires root.
	NeedsNamespaces bool
	// HoldfastOnly means that the fault applies to no other endpoint.
	HoldfastOnly bool
	// UsesVIP means that two endpoints share a virtual address.
	UsesVIP bool
	// MovesVIP means that the virtual address moves to another node, which closes all connections.
	MovesVIP bool
	// MaxWriteGap limits Report.WriteGap. 0 means no limit, because the gap depends on the machine.
	MaxWriteGap time.Duration
	// MaxPause limits both Report.WriteGap and Report.MaxLatency. 0 means no limit.
	MaxPause time.Duration
	// MaxFollowDelay limits Report.FollowDelay. 0 means no limit.
	MaxFollowDelay time.Duration
	// MaxMeanErrors limits the mean of Report.Uncertain over all runs. 0 means no limit. With a limit,
	// MinErrorFreePercent of the runs must have none.
	MaxMeanErrors, MinErrorFreePercent int
	// OnRequest means that the fault is left out of "all", because it takes long.
	OnRequest bool
	// NeedsTwoReplicas means that the fault does not apply to a cluster of two nodes.
	NeedsTwoReplicas bool
	// GoalPromoted and GoalConfirmed are the target write gaps for each failover.release setting,
	// or 0 if there is none. Any time during which the new master is unreachable is added.
	GoalPromoted, GoalConfirmed time.Duration

	downAfter    time.Duration // the Sentinels' down-after-milliseconds; 0 means 1 s
	maxInterval  time.Duration // between the rounds of a fault that is repeated; see repeat.go
	writersOnly  bool          // the other kinds of clients are left out
	directWriter bool          // an additional client bypasses the endpoint
	serverArgs   []string      // extra arguments for the data nodes
	holdfast     holdfastSettings
	expiringKeys bool                              // an additional client sets keys that expire
	sentinelConf []string                          // extra lines for the Sentinels' configuration
	setUp        func(context.Context, *Env) error // optional; runs before the endpoint starts
	inject       func(context.Context, *injector) error

	lag           func() time.Duration // returns the lag of one replica; nil means none
	addClients    func(*workload)      // if set, it adds the only clients
	writersOnEach bool                 // each holdfast has every kind of writer, and no other clients
}

// HasRounds reports whether a run injects the fault Variant.Failovers times.
func (f Fault) HasRounds() bool { return f.maxInterval != 0 }

// Target write gaps for a planned failover, and for a crash that the Sentinels must detect first.
const (
	plannedGoalPromoted, plannedGoalConfirmed = 200 * time.Millisecond, 1300 * time.Millisecond
	crashGoalPromoted, crashGoalConfirmed     = 1500 * time.Millisecond, 2400 * time.Millisecond
)

// Faults lists all faults in table order.
var Faults = []Fault{
	{Name: "f0", Title: "no fault", Strict: true, inject: injectNothing},
	{Name: "f1", Title: "planned failover", Strict: true, GoalPromoted: plannedGoalPromoted, GoalConfirmed: plannedGoalConfirmed, inject: injectPlannedFailover},
	{Name: "switchover", Title: "planned failover with `holdfast switchover`", Strict: true, HoldfastOnly: true, GoalPromoted: 250 * time.Millisecond, inject: injectSwitchover},
	{Name: "f2", Title: "master killed", GoalPromoted: crashGoalPromoted, GoalConfirmed: crashGoalConfirmed, inject: injectMasterKill},
	{Name: "f3", Title: "master frozen, resumed 1 s after the failover", GoalPromoted: crashGoalPromoted, GoalConfirmed: crashGoalConfirmed, inject: injectMasterFreeze},
	{Name: "f4", Title: "master killed, restarted empty and standalone after the failover", GoalPromoted: crashGoalPromoted, GoalConfirmed: crashGoalConfirmed, inject: injectEmptyRestart},
	{Name: "f5", Title: "master killed while one Sentinel is frozen", inject: injectKillWithFrozenSentinel},
	{Name: "f5n", Title: "partition: {master, one Sentinel} from the rest", NeedsNamespaces: true, inject: injectMasterPartition},
	{Name: "f6", Title: "all Sentinels killed for 6 s", Strict: true, inject: injectSentinelOutage},
	{Name: "f7", Title: "ten planned failovers in a row", Strict: true, GoalPromoted: plannedGoalPromoted, GoalConfirmed: plannedGoalConfirmed, inject: injectRepeatedFailovers},
	{Name: "f8", Title: "partition: {endpoint, master, one Sentinel} from the rest", MinoritySide: true, NeedsNamespaces: true, inject: injectMinorityPartition},
	{Name: "f9", Title: "planned failover, new master unreachable for 3 s", Strict: true, NeedsNamespaces: true,
		GoalPromoted: goalAfterHeal, GoalConfirmed: goalAfterHeal, inject: injectUnreachableMaster},
	{Name: "f10", Title: "planned failover, leader dies before it announces the promotion", Strict: true, RollsBack: true, inject: injectLeaderCrash},
	{Name: "stranger", Title: "another application's Sentinel comes online, then a planned failover", Strict: true,
		GoalPromoted: plannedGoalPromoted, GoalConfirmed: plannedGoalConfirmed, setUp: setUpForeignCluster, inject: injectForeignSentinel},
	{Name: "balancer", Title: "planned failover by each Sentinel in turn, all behind one address", Strict: true,
		GoalPromoted: plannedGoalPromoted, GoalConfirmed: plannedGoalConfirmed, setUp: setUpSentinelBalancer, inject: injectFailoverPerSentinel},
	{Name: "events", Title: "planned failover, an ACL denies access to Sentinel events", Strict: true,
		GoalPromoted: plannedGoalPromoted, GoalConfirmed: plannedGoalConfirmed, sentinelConf: noEventsACL, setUp: setUpRestrictedUser, inject: injectPlannedFailover},
	{Name: "starved", Title: "planned failover, endpoint frozen until after the promotion", Strict: true, FreezesEndpoint: true, HoldfastOnly: true, inject: injectEndpointFreeze},
	{Name: "undone", Title: "planned failover, reverted by a Sentinel with stale state", Strict: true, NeedsTwoReplicas: true, inject: injectRevertedFailover},
	{Name: "owner", Title: "owner of the virtual address partitioned from the master", Strict: true, NeedsNamespaces: true, HoldfastOnly: true, UsesVIP: true,
		MovesVIP: true, MaxWriteGap: 2 * time.Second, setUp: setUpVIP, inject: injectVIPOwnerPartition},
	{Name: "quorum", Title: "two of three Sentinels killed for 6 s, with a virtual address", Strict: true, NeedsNamespaces: true, HoldfastOnly: true, UsesVIP: true,
		setUp: setUpVIP, inject: injectQuorumLoss},
	{Name: "switchovers", Title: "switchovers in a row, while keys expire", Strict: true, HoldfastOnly: true, MaxPause: 1500 * time.Millisecond,
		expiringKeys: true, inject: injectSwitchovers},
	withLaggingSwitchover(Fault{Name: "switchovers-lag", Title: "switchovers by three holdfasts in turn, replicas 300 ms behind", inject: injectLaggingSwitchovers}, 3),
	initiatorKill{step: "lease:"}.fault("kill-lease"),
	initiatorKill{step: "fenced:"}.fault("kill-fenced"),
	initiatorKill{step: "drained:"}.fault("kill-drained"),
	initiatorKill{step: "notified:"}.fault("kill-notified"),
	initiatorKill{step: "paused:"}.fault("kill-paused"),
	initiatorKill{step: "replicated:"}.fault("kill-replicated"),
	initiatorKill{step: "sent SENTINEL FAILOVER", failsOver: true}.fault("kill-sent"),
	initiatorKill{step: "demoted:", failsOver: true}.fault("kill-demoted"),
	initiatorKill{step: "commands were held", failsOver: true}.fault("kill-serving"),
	{Name: "large", Title: "switchover with 2 GB and acknowledge: 1", Strict: true, HoldfastOnly: true, OnRequest: true, MaxFollowDelay: 3 * time.Second,
		downAfter: sentinelDefaultDownAfter, serverArgs: []string{"--enable-debug-command", "local"}, holdfast: holdfastSettings{acknowledge: "1"},
		expiringKeys: true, setUp: setUpLargeDataSet, inject: injectMeasuredSwitchover},
	{Name: "crash", Title: "master killed, replicas level, down-after 30 s", HoldfastOnly: true, MaxPause: 1500 * time.Millisecond,
		downAfter: sentinelDefaultDownAfter, holdfast: holdfastSettings{onCrash: "request"}, setUp: setUpDisklessSync, inject: crash{}.inject},
	{Name: "crash-lag", Title: "master killed, one replica lags, three holdfasts", HoldfastOnly: true, NeedsTwoReplicas: true, MaxPause: 12 * time.Second,
		downAfter: sentinelDefaultDownAfter, holdfast: holdfastSettings{onCrash: "request", extraInstances: 2}, setUp: setUpDisklessSync, inject: crash{lag: true}.inject},
	{Name: "restart", Title: "master restarted empty after 0.1 s, replicas level", HoldfastOnly: true,
		downAfter: sentinelDefaultDownAfter, holdfast: holdfastSettings{onCrash: "request"}, setUp: setUpDisklessSync, inject: crash{restart: true}.inject},
	{Name: "restart-lag", Title: "master restarted empty after 0.1 s, one replica lags", HoldfastOnly: true, OnRequest: true, NeedsTwoReplicas: true,
		downAfter: sentinelDefaultDownAfter, holdfast: holdfastSettings{onCrash: "request"}, setUp: setUpDisklessSync, inject: crash{lag: true, restart: true}.inject},
	{Name: "crash-slow", Title: "master killed, one replica lags, the other replies every 0.3 s", HoldfastOnly: true, OnRequest: true, NeedsTwoReplicas: true, MaxPause: 12 * time.Second,
		downAfter: sentinelDefaultDownAfter, serverArgs: []string{"--enable-debug-command", "local"}, holdfast: holdfastSettings{onCrash: "request"}, setUp: setUpDisklessSync, inject: injectCrashWithSlowReplica},
	withPersistentMaster(Fault{Name: "unlinked", Title: "master restarted cleanly, replicas without a link", inject: injectUnlinkedRestart}),
	withPersistentMaster(Fault{Name: "firewall", Title: "a firewall rejects holdfast, replicas without a link", NeedsNamespaces: true, inject: injectFirewall}),
	withPersistentMaster(Fault{Name: "direct", Title: "master restarted cleanly, one client bypasses holdfast", directWriter: true, inject: injectCleanRestart}),
	{Name: "no-master", Title: "planned failover, new master demoted just after its announcement", Strict: true, DemotesNewMaster: true, HoldfastOnly: true, OnRequest: true,
		MaxPause: 15 * time.Second, downAfter: 5 * time.Second, holdfast: holdfastSettings{onCrash: "request"}, setUp: setUpDisklessSync, inject: injectDemotedMaster},
	{Name: "failovers", Title: "planned failovers 1 to 30 s apart, checked after each", Strict: true, OnRequest: true,
		maxInterval: 30 * time.Second, inject: injectPlannedFailover},
	powerFailure("power", "master"),
	powerFailure("power-1", "1"),
	powerFailure("power-all", "all"),
	silence{}.fault(),
	silence{multiplexed: true}.fault(),
	silence{dead: true}.fault(),
	silence{dead: true, multiplexed: true}.fault(),
	silence{idle: true}.fault(),
	silence{multiplexed: true, idle: true}.fault(),
	silence{dead: true, idle: true}.fault(),
	silence{dead: true, multiplexed: true, idle: true}.fault(),
}

func injectNothing(_ context.Context, inj *injector) error {
	inj.recordEvent("no fault injected")
	return nil
}

func injectPlannedFailover(ctx context.Context, inj *injector) error {
	_, err := inj.failover(ctx)
	return err
}

// failover requests a planned failover and waits for the new master.
func (inj *injector) failover(ctx context.Context) (master *redistest.Node, err error) {
	old, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return nil, err
	}
	if err := inj.Failover(ctx); err != nil {
		return nil, err
	}
	inj.recordEvent("requested a failover from %s", old.Name)
	return inj.awaitNewMaster(ctx, old)
}

// killMaster kills the master and waits for the new one.
func (inj *injector) killMaster(ctx context.Context) (old *redistest.Node, err error) {
	if old, err = inj.awaitVerifiedMaster(ctx); err != nil {
		return nil, err
	}
	old.Kill()
	inj.recordEvent("killed %s", old.Name)
	_, err = inj.awaitNewMaster(ctx, old)
	return old, err
}

func injectMasterKill(ctx context.Context, inj *injector) error {
	_, err := inj.killMaster(ctx)
	return err
}

func injectMasterFreeze(ctx context.Context, inj *injector) error {
	old, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	if err := old.Freeze(); err != nil {
		return err
	}
	inj.recordEvent("froze %s", old.Name)
	_, err = inj.awaitNewMaster(ctx, old)
	if err == nil {
		err = rig.Sleep(ctx, time.Second)
	}
	inj.recordEvent("resumed %s", old.Name)
	return errors.Join(err, old.Thaw())
}

func injectEmptyRestart(ctx context.Context, inj *injector) error {
	old, err := inj.killMaster(ctx)
	if err == nil {
		err = rig.Sleep(ctx, 200*time.Millisecond)
	}
	if err == nil {
		inj.recordEvent("restarted %s without data", old.Name)
		err = old.Restart(ctx, redistest.WipeData)
	}
	return err
}

func injectEndpointFreeze(ctx context.Context, inj *injector) error {
	return inj.failoverWithFrozenEndpoint(ctx, rand.N(200*time.Millisecond), func() error { return nil })
}

// failoverWithFrozenEndpoint requests a failover and freezes the endpoint after the given delay.
// Once a replica is promoted, it calls beforeThaw and resumes the endpoint, which then starts
// working with a stale view of the cluster.
func (inj *injector) failoverWithFrozenEndpoint(ctx context.Context, delay time.Duration, beforeThaw func() error) error {
	old, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	if err := inj.Failover(ctx); err != nil {
		return err
	}
	if err := rig.Sleep(ctx, delay); err != nil {
		return err
	}
	if err := inj.endpoint.Process.Freeze(); err != nil {
		return err
	}
	inj.recordEvent("froze the endpoint %v after requesting the failover", delay)
	if err = inj.awaitPromotion(ctx, old); err == nil {
		err = beforeThaw()
	}
	inj.recordEvent("resumed the endpoint")
	if err = errors.Join(err, inj.endpoint.Process.Thaw()); err != nil {
		return err
	}
	_, err = inj.awaitNewMaster(ctx, old)
	return err
}

func injectKillWithFrozenSentinel(ctx context.Context, inj *injector) error {
	first := inj.Sentinels[0]
	if err := first.Freeze(); err != nil {
		return err
	}
	inj.recordEvent("froze %s", first.Name)
	_, err := inj.killMaster(ctx)
	if err == nil {
		err = rig.Sleep(ctx, time.Second)
	}
	inj.recordEvent("resumed %s", first.Name)
	return errors.Join(err, first.Thaw())
}

func injectMasterPartition(ctx context.Context, inj *injector) error {
	return inj.isolateMaster(ctx)
}

func injectMinorityPartition(ctx context.Context, inj *injector) error {
	return inj.isolateMaster(ctx, inj.Endpoint())
}

// healAfter is how long a partition lasts after the majority side has failed over.
const healAfter = 5 * time.Second

// isolateMaster partitions the master, the first Sentinel and extraHosts from the rest.
func (inj *injector) isolateMaster(ctx context.Context, extraHosts ...*redistest.Host) error {
	old, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	if err := inj.Partition(append(extraHosts, redistest.Hosts(old, inj.Sentinels[0])...), nil); err != nil {
		return err
	}
	inj.recordEvent("partitioned %s from the majority", old.Name)
	_, err = inj.awaitNewMaster(ctx, old)
	if err == nil {
		err = rig.Sleep(ctx, healAfter)
	}
	inj.recordEvent("healed the partition")
	return errors.Join(err, inj.Heal())
}

func injectSentinelOutage(ctx context.Context, inj *injector) error {
	return inj.killAndRestartSentinels(ctx, inj.Sentinels)
}

// killAndRestartSentinels kills the given Sentinels and restarts them after six seconds.
func (inj *injector) killAndRestartSentinels(ctx context.Context, sentinels []*redistest.Node) error {
	for _, n := range sentinels {
		n.Kill()
	}
	inj.recordEvent("killed %d Sentinels", len(sentinels))
	err := rig.Sleep(ctx, 6*time.Second)
	for _, n := range sentinels {
		if err == nil {
			err = n.Restart(ctx, redistest.KeepData)
		}
	}
	inj.recordEvent("restarted the Sentinels")
	return err
}

// injectRepeatedFailovers starts each failover as soon as a replica is in sync, without waiting for
// full recovery. Often the previous master has not been demoted yet.
func injectRepeatedFailovers(ctx context.Context, inj *injector) error {
	for range 10 {
		master, err := inj.failover(ctx)
		if err != nil {
			return err
		}
		if err := inj.awaitSyncedReplica(ctx, master); err != nil {
			return err
		}
	}
	return nil
}

// goalAfterHeal is how long the endpoint may take to find the new master once it is reachable
// again.
const goalAfterHeal = 200 * time.Millisecond

func injectUnreachableMaster(ctx context.Context, inj *injector) error {
	master, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	endpoint := []*redistest.Host{inj.Endpoint()}
	if err := inj.Partition(endpoint, redistest.Hosts(nodesExcept(inj.Nodes, master)...)); err != nil {
		return err
	}
	inj.recordEvent("partitioned the endpoint from all replicas")
	_, err = inj.failover(ctx)
	if err == nil {
		err = rig.Sleep(ctx, 3*time.Second)
	}
	err = errors.Join(err, inj.Heal())
	inj.recordEvent("healed the partition")
	inj.healedAt = inj.elapsed()
	return err
}
