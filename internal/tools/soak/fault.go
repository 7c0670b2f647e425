package soak

import (
	"context"
	"errors"
	"fmt"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// numUsers is the number of ACL users that clients log in as. Each user has its own keys. ACLs are
// not replicated, so the users are created on every node.
const numUsers = 4

func userName(i int) string { return fmt.Sprint("user", i) }
func password(i int) string { return fmt.Sprint("password-of-", i) }

func createUsers(ctx context.Context, c *redistest.Cluster) error {
	for _, n := range c.Nodes {
		for i := 1; i <= numUsers; i++ {
			if _, err := n.Do(ctx, "ACL", "SETUSER", userName(i), "on", ">"+password(i), fmt.Sprintf("~u%d:*", i), "&*", "+@all"); err != nil {
				return err
			}
		}
	}
	return nil
}

// faultGracePeriod is how long after a fault a client may still see its effects, not counting the
// client's own pauses.
const faultGracePeriod = 3 * time.Second

// injectFaults injects faults until ctx is done. Between planned failovers, the master closes all
// connections, freezes briefly so that its sockets fill up, or pauses writes. A write pause does
// not count as a fault, so no errors are tolerated during it.
func (r *runState) injectFaults(ctx context.Context, c *redistest.Cluster, rep *Report) {
	for n := 0; rig.Sleep(ctx, r.FaultInterval) == nil; n++ {
		var err error
		switch n % 5 {
		case 1:
			rep.Kills++
			r.killEdges.Add(1)
			err = r.withFaultWindow(ctx, c, r.killConnections)
			r.killEdges.Add(1)
		case 2:
			rep.Stalls++
			err = r.pauseWrites(ctx, c)
		case 4:
			rep.Stalls++
			err = r.withFaultWindow(ctx, c, r.freezeMaster)
		default:
			rep.Failovers++
			err = r.withFaultWindow(ctx, c, r.failover)
		}
		if err != nil && ctx.Err() == nil {
			fmt.Fprintf(r.Out, "cannot inject a fault: %v\n", err)
		}
	}
}

// reloadLoop reloads holdfast repeatedly until ctx is done.
func (r *runState) reloadLoop(ctx context.Context, reload func(context.Context) error) {
	for rig.Sleep(ctx, r.ReloadInterval) == nil {
		since := r.snapshotFaults()
		switch err := reload(ctx); {
		case err == nil:
			r.reloads.Add(1)
		case ctx.Err() != nil:
		case r.noFaultSince(since):
			r.recordMismatch(fmt.Sprintf("reload failed: %v", err))
		default:
			fmt.Fprintf(r.Out, "reload failed: %v\n", err)
		}
	}
}

// withFaultWindow injects a fault and marks the period in which clients may see its effects.
func (r *runState) withFaultWindow(ctx context.Context, c *redistest.Cluster, fault func(context.Context, *redistest.Cluster) error) error {
	r.faultEdges.Add(1)
	defer r.faultEdges.Add(1)
	err := fault(ctx, c)
	return errors.Join(err, rig.Sleep(ctx, faultGracePeriod+2*r.ReloadInterval))
}

// stallDuration is how long the master stalls: long enough for the proxy to route other clients
// around a stalled upstream, and too short for the Sentinels to notice.
const stallDuration = 200 * time.Millisecond

func (r *runState) pauseWrites(ctx context.Context, c *redistest.Cluster) error {
	master, err := c.Master(ctx)
	if err != nil {
		return err
	}
	_, err = master.Do(ctx, "CLIENT", "PAUSE", stallDuration.Milliseconds(), "WRITE")
	return err
}

func (r *runState) freezeMaster(ctx context.Context, c *redistest.Cluster) error {
	master, err := c.Master(ctx)
	if err != nil {
		return err
	}
	if err := master.Freeze(); err != nil {
		return err
	}
	err = rig.Sleep(ctx, stallDuration)
	return errors.Join(err, master.Thaw())
}

func (r *runState) killConnections(ctx context.Context, c *redistest.Cluster) error {
	master, err := c.Master(ctx)
	if err != nil {
		return err
	}
	_, err = master.Do(ctx, "CLIENT", "KILL", "TYPE", "normal")
	return err
}

// failover runs a planned failover and waits until the cluster has recovered, because a cluster
// that is still reconfiguring could lose the next writes.
func (r *runState) failover(ctx context.Context, c *redistest.Cluster) error {
	old, err := c.Master(ctx)
	if err != nil {
		return err
	}
	if err := c.Failover(ctx); err != nil {
		return err
	}
	if _, err := c.AwaitMaster(ctx, func(n *redistest.Node) bool { return n != old }); err != nil {
		return err
	}
	return c.AwaitReady(ctx)
}

// faultSnapshot records the fault counters at the start of an operation. noFaultSince reports
// whether no fault has been active since then. noKillSince does the same for faults that close
// connections.
type faultSnapshot struct{ faults, kills int64 }

func (r *runState) snapshotFaults() faultSnapshot {
	return faultSnapshot{r.faultEdges.Load(), r.killEdges.Load()}
}
func (r *runState) noFaultSince(since faultSnapshot) bool {
	return since.faults%2 == 0 && r.faultEdges.Load() == since.faults
}
func (r *runState) noKillSince(since faultSnapshot) bool {
	return since.kills%2 == 0 && r.killEdges.Load() == since.kills
}
