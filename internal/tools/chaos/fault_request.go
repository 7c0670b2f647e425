package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"sync"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
)

// This file has the faults in which a requested failover could be worse than waiting. The master
// keeps its data, so their control, -on-crash wait, loses nothing.

// withPersistentMaster completes such a fault.
func withPersistentMaster(f Fault) Fault {
	f.HoldfastOnly, f.OnRequest, f.KeepsData, f.writersOnly = true, true, true, true
	f.downAfter, f.serverArgs = sentinelDefaultDownAfter, []string{"--appendonly", "yes"}
	f.holdfast = holdfastSettings{onCrash: "request", extraInstances: 1}
	return f
}

const (
	unlinkedTime = 2 * time.Second // longer than the interval of holdfast's probes
	refusalTime  = time.Second     // ample for a request
)

// withoutLinks calls fail when the replicas have been without their link for unlinkedTime.
func (inj *injector) withoutLinks(ctx context.Context, fail func(master *redistest.Node) error) error {
	master, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	onReplicas := func(args ...any) (err error) {
		for _, n := range nodesExcept(inj.Nodes, master) {
			// Sentinel closes the connection if it reconfigures the node meanwhile.
			err = errors.Join(err, retry(ctx, func() error { _, err := n.Do(ctx, args...); return err }))
		}
		return err
	}
	if err := onReplicas("CONFIG", "SET", "masterauth", "wrong"); err != nil {
		return err
	}
	if _, err := master.Do(ctx, "CLIENT", "KILL", "TYPE", "replica"); err != nil { // all at once, so that they stay level
		return err
	}
	inj.recordEvent("stopped replication")
	return errors.Join(rig.Sleep(ctx, unlinkedTime), fail(master), onReplicas("CONFIG", "SET", "masterauth", ""))
}

// restartCleanly stops the master, and starts it with all its data after the delay.
func (inj *injector) restartCleanly(ctx context.Context, master *redistest.Node, delay time.Duration) error {
	master.Stop()
	inj.killedAt = inj.elapsed()
	inj.recordEvent("stopped %s", master.Name)
	if err := rig.Sleep(ctx, delay); err != nil {
		return err
	}
	inj.recordEvent("restarted %s", master.Name)
	return master.Restart(ctx, redistest.KeepData)
}

func injectUnlinkedRestart(ctx context.Context, inj *injector) error {
	return inj.withoutLinks(ctx, func(master *redistest.Node) error { return inj.restartCleanly(ctx, master, refusalTime) })
}

// injectFirewall rejects the endpoint's connections to the master, in the endpoint's namespace.
func injectFirewall(ctx context.Context, inj *injector) error {
	if inj.Endpoint() == nil {
		return errors.New("the endpoint has no network namespace")
	}
	return inj.withoutLinks(ctx, func(master *redistest.Node) error {
		changeRule := func(action string) error {
			return inj.Endpoint().InNamespace(func() error {
				out, err := exec.CommandContext(ctx, "iptables", action, "OUTPUT", "-d", master.Host.Addr(), "-p", "tcp", "-j", "REJECT", "--reject-with", "tcp-reset").CombinedOutput()
				if err != nil {
					return fmt.Errorf("iptables: %w: %s", err, out)
				}
				return nil
			})
		}
		inj.recordEvent("a firewall rejects the endpoint's connections to %s", master.Name)
		return errors.Join(changeRule("-A"), rig.Sleep(ctx, 2*refusalTime), changeRule("-D"))
	})
}

func injectCleanRestart(ctx context.Context, inj *injector) error {
	master, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	return inj.restartCleanly(ctx, master, restartDelay+rand.N(2*restartDelay))
}

// slowReplyTime is how long the slow replica is busy between its replies.
const slowReplyTime = "0.3"

// injectCrashWithSlowReplica is crash-lag, with the best replica busy until it is promoted.
func injectCrashWithSlowReplica(ctx context.Context, inj *injector) error {
	old, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	if err := inj.killWithLaggingReplica(ctx, old); err != nil {
		return err
	}
	inj.wantFailovers++
	if err := inj.recordReplicatedWrites(ctx, old); err != nil {
		return err
	}
	replicas := nodesExcept(inj.Nodes, old)
	offsets, err := replicaOffsets(ctx, replicas)
	if err != nil {
		return err
	}
	best := replicas[0]
	if offsets[1] > offsets[0] {
		best = replicas[1]
	}
	c, err := respclient.Dial(best.Addr, recoveryTimeout)
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	var last reply
	wg.Go(func() { // until the connection is closed, which the promotion does too
		for err := error(nil); err == nil && !last.IsError(); {
			last, err = c.Do("DEBUG", "SLEEP", slowReplyTime)
		}
	})
	inj.recordEvent("%s replies every %s s", best.Name, slowReplyTime)
	_, err = inj.awaitNewMaster(ctx, old)
	c.Close()
	if wg.Wait(); last.IsError() {
		return fmt.Errorf("DEBUG SLEEP: %s", last)
	}
	return err
}
