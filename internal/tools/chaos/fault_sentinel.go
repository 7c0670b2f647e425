package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
)

// This file has the faults in which Sentinels give wrong, late or no information, or revert a
// failover.

// sentinelDeathSlack is how long an endpoint on an overloaded machine may take to notice that a
// Sentinel has died. Its connections to that Sentinel close immediately.
const sentinelDeathSlack = 250 * time.Millisecond

// injectLeaderCrash makes the failover leader crash as soon as it learns of the promotion. The
// other Sentinels never learn of it and turn the promoted node back into a replica.
func injectLeaderCrash(ctx context.Context, inj *injector) error {
	leader := inj.Sentinels[0]
	if _, err := leader.Do(ctx, "SENTINEL", "SIMULATE-FAILURE", "crash-after-promotion"); err != nil {
		return err
	}
	if _, err := leader.Do(ctx, "SENTINEL", "FAILOVER", inj.MasterName()); err != nil {
		return err
	}
	inj.recordEvent("requested a failover from %s, which will crash after the promotion", leader.Name)
	return retry(ctx, func() error {
		if leader.Alive() {
			return errors.New(leader.Name + " is still alive")
		}
		inj.recordEvent("%s died", leader.Name)
		inj.fenceDeadline = inj.elapsed() + sentinelDeathSlack
		return nil
	})
}

// sentinelPollWait gives an endpoint enough time to query a Sentinel and act on its reply. Each
// Sentinel is polled every second, and an unreachable one is retried soon.
const sentinelPollWait = 5 * time.Second

// injectForeignSentinel starts another application's Sentinel at an address that the endpoint
// knows, then runs a planned failover.
func injectForeignSentinel(ctx context.Context, inj *injector) error {
	foreignSentinel := inj.foreign.Sentinels[0]
	if err := foreignSentinel.Restart(ctx, redistest.KeepData); err != nil {
		return err
	}
	inj.recordEvent("another application's Sentinel reports master %s with epoch %d", inj.foreign.Nodes[0].Addr, foreignEpoch)
	if err := rig.Sleep(ctx, sentinelPollWait); err != nil {
		return err
	}
	_, err := inj.failover(ctx)
	return err
}

// requestFailover asks leader for a planned failover, retrying until it accepts.
func (inj *injector) requestFailover(ctx context.Context, leader *redistest.Node) error {
	err := retry(ctx, func() error {
		_, err := leader.Do(ctx, "SENTINEL", "FAILOVER", inj.MasterName())
		return err
	})
	inj.recordEvent("asked %s to lead a failover", leader.Name)
	return err
}

// injectFailoverPerSentinel makes each Sentinel lead one failover. This covers both the Sentinel
// that the endpoint queries and the one whose events it receives.
func injectFailoverPerSentinel(ctx context.Context, inj *injector) error {
	for _, leader := range inj.Sentinels {
		old, err := inj.awaitVerifiedMaster(ctx)
		if err != nil {
			return err
		}
		if err := inj.awaitSyncedReplica(ctx, old); err != nil {
			return err
		}
		if err := inj.requestFailover(ctx, leader); err != nil {
			return err
		}
		if _, err := inj.awaitNewMaster(ctx, old); err != nil {
			return err
		}
	}
	return nil
}

// staleRoleDelay is how long a Sentinel keeps seeing a node as master after demoting it, minus the
// time that a failover needs to promote the node again. Sentinel refreshes a node's role every ten
// seconds.
const staleRoleDelay = 9350 * time.Millisecond

// injectRevertedFailover fails over, then fails back to the first master just before the Sentinel
// that demoted it refreshes its role. To that Sentinel the node appears to have been a master for
// ten seconds, so it demotes the node again before the leader announces the promotion.
func injectRevertedFailover(ctx context.Context, inj *injector) error {
	old, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	current, err := inj.failover(ctx)
	if err != nil {
		return err
	}
	for _, n := range nodesExcept(nodesExcept(inj.Nodes, old), current) {
		if _, err := n.Do(ctx, "CONFIG", "SET", "replica-priority", "0"); err != nil {
			return err
		}
	}
	demotedBy, err := inj.awaitDemotion(ctx, old, 0)
	if err != nil {
		return err
	}
	inj.recordEvent("%s demoted %s", demotedBy.Name, old.Name)
	if err := rig.Sleep(ctx, staleRoleDelay); err != nil {
		return err
	}
	if err := inj.requestFailover(ctx, nodesExcept(inj.Sentinels, demotedBy)[0]); err != nil {
		return err
	}
	if demotedBy, err = inj.awaitDemotion(ctx, old, 1); err == nil {
		inj.recordEvent("%s demoted %s again", demotedBy.Name, old.Name)
	}
	return err
}

// awaitDemotion waits until the Sentinels have demoted node n more than the given number of times.
// It returns the last Sentinel in the list that did so.
func (inj *injector) awaitDemotion(ctx context.Context, n *redistest.Node, times int) (demotedBy *redistest.Node, err error) {
	err = retry(ctx, func() error {
		count := 0
		for _, sentinel := range inj.Sentinels {
			if c := strings.Count(sentinel.Log(), "+convert-to-slave slave "+n.Addr+" "); c > 0 {
				count, demotedBy = count+c, sentinel
			}
		}
		if count <= times {
			return fmt.Errorf("no Sentinel has demoted %s", n.Name)
		}
		return nil
	})
	return demotedBy, err
}

// injectDemotedMaster leaves the Sentinels naming a replica as their master. This happens if a
// Sentinel with stale state, as in injectRevertedFailover, demotes the new master after the leader
// has seen the promotion and before its announcement arrives. That lasts less than 100 ms, so this
// function sends the Sentinel's commands itself.
func injectDemotedMaster(ctx context.Context, inj *injector) error {
	old, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	promoted, err := inj.failoverUntilPromoted(ctx, inj.Sentinels[0])
	if err != nil {
		return err
	}
	if err := demoteLikeSentinel(ctx, promoted, old); err != nil {
		return err
	}
	inj.fenceDeadline = inj.elapsed()
	inj.recordEvent("made %s a replica of %s again", promoted.Name, old.Name)
	inj.wantFailovers = 2
	return inj.recordReplicatedWrites(ctx, promoted)
}

// failoverUntilPromoted requests a failover, and returns the new master as soon as leader has seen
// its promotion.
func (inj *injector) failoverUntilPromoted(ctx context.Context, leader *redistest.Node) (*redistest.Node, error) {
	nc, err := leader.Host.DialContext(ctx, "tcp", leader.Addr)
	if err != nil {
		return nil, err
	}
	events := respclient.New(nc, failoverTimeout)
	defer events.Close()
	if _, err := events.Do("SUBSCRIBE", "+promoted-slave"); err != nil {
		return nil, err
	}
	if err := inj.requestFailover(ctx, leader); err != nil {
		return nil, err
	}
	event, err := events.Next()
	if err != nil {
		return nil, fmt.Errorf("wait for +promoted-slave: %w", err)
	}
	for _, n := range inj.Nodes {
		if len(event.Elems) == 3 && strings.HasPrefix(event.Elems[2].Text, "slave "+n.Addr+" ") {
			return n, nil
		}
	}
	return nil, fmt.Errorf("%s sent %s, which names no node", leader.Name, event)
}

// demoteLikeSentinel sends n the transaction of +convert-to-slave.
func demoteLikeSentinel(ctx context.Context, n, master *redistest.Node) error {
	nc, err := n.Host.DialContext(ctx, "tcp", n.Addr)
	if err != nil {
		return err
	}
	c := respclient.New(nc, dataTimeout)
	defer c.Close()
	host, port, _ := net.SplitHostPort(master.Addr)
	commands := [][]string{{"MULTI"}, {"SLAVEOF", host, port}, {"CONFIG", "REWRITE"},
		{"CLIENT", "KILL", "TYPE", "normal"}, {"CLIENT", "KILL", "TYPE", "pubsub"}, {"EXEC"}}
	for _, command := range commands {
		c.Queue(command...)
	}
	if err := c.Flush(); err != nil {
		return err
	}
	for _, command := range commands {
		r, err := c.Receive()
		if err == nil && r.IsError() {
			err = errors.New(r.Text)
		}
		if err != nil {
			return fmt.Errorf("demote %s: %s: %w", n.Name, command[0], err)
		}
	}
	return nil
}
