package chaos

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"holdfast/internal/redistest"
	"holdfast/internal/rig"
)

// The faults of Sentinels: what they say is wrong, comes late or not at all, or is
// taken back.

// sentinelDeathSlack is how long an endpoint may take to see that a Sentinel has died, on a
// machine with more work than cores: its connections to it end at once.
const sentinelDeathSlack = 250 * time.Millisecond

// injectLeaderCrash makes the Sentinel that leads the failover die at the moment when it
// learns of the promotion, so that no other Sentinel ever hears of it. They turn
// the promoted node back into a replica.
func injectLeaderCrash(ctx context.Context, s *injector) error {
	leader := s.Sentinels[0]
	if _, err := leader.Do(ctx, "SENTINEL", "SIMULATE-FAILURE", "crash-after-promotion"); err != nil {
		return err
	}
	if _, err := leader.Do(ctx, "SENTINEL", "FAILOVER", s.Name()); err != nil {
		return err
	}
	s.recordEvent("asked %s for a failover that it will not survive", leader.Name)
	return retry(ctx, func() error {
		if leader.Alive() {
			return errors.New(leader.Name + " is still alive")
		}
		s.recordEvent("%s died", leader.Name)
		s.fenceDeadline = s.elapsed() + sentinelDeathSlack
		return nil
	})
}

// sentinelPollWait is how long an endpoint has to hear, and to believe, what a Sentinel says:
// each one is asked every second, and one that did not answer is tried again soon.
const sentinelPollWait = 5 * time.Second

// injectForeignSentinel has another application's Sentinel come up at its address.
func injectForeignSentinel(ctx context.Context, s *injector) error {
	foreignSentinel := s.foreign.Sentinels[0]
	if err := foreignSentinel.Restart(ctx, redistest.Keep); err != nil {
		return err
	}
	s.recordEvent("another application's Sentinel names %s under epoch %d", s.foreign.Nodes[0].Addr, foreignEpoch)
	if err := rig.Sleep(ctx, sentinelPollWait); err != nil {
		return err
	}
	_, err := s.failover(ctx)
	return err
}

// requestFailover has a Sentinel lead a planned failover, as soon as it will.
func (s *injector) requestFailover(ctx context.Context, leader *redistest.Node) error {
	err := retry(ctx, func() error {
		_, err := leader.Do(ctx, "SENTINEL", "FAILOVER", s.Name())
		return err
	})
	s.recordEvent("asked %s for a failover", leader.Name)
	return err
}

// injectFailoverPerSentinel has every Sentinel lead one, so that the one that the endpoint asks does, and
// the one whose events it hears.
func injectFailoverPerSentinel(ctx context.Context, s *injector) error {
	for _, leader := range s.Sentinels {
		old, err := s.awaitVerifiedMaster(ctx)
		if err != nil {
			return err
		}
		if err := s.awaitSyncedReplica(ctx, old); err != nil {
			return err
		}
		if err := s.requestFailover(ctx, leader); err != nil {
			return err
		}
		if _, err := s.awaitNewMaster(ctx, old); err != nil {
			return err
		}
	}
	return nil
}

// staleRoleDelay is how long after it has demoted an old master a Sentinel still takes it for
// one, less what a failover takes to promote it again: it asks for its role every ten
// seconds.
const staleRoleDelay = 9350 * time.Millisecond

// injectRevertedFailover fails over to the old master of the failover before, at a time when the
// Sentinel that has demoted it is about to look again. That one finds a master, as it
// believes since ten seconds, and demotes it, before the leader has said that it was
// promoted.
func injectRevertedFailover(ctx context.Context, s *injector) error {
	old, err := s.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	current, err := s.failover(ctx)
	if err != nil {
		return err
	}
	for _, n := range nodesExcept(nodesExcept(s.Nodes, old), current) {
		if _, err := n.Do(ctx, "CONFIG", "SET", "replica-priority", "0"); err != nil {
			return err
		}
	}
	demotedBy, err := s.awaitDemotion(ctx, old, 0)
	if err != nil {
		return err
	}
	s.recordEvent("%s has demoted %s", demotedBy.Name, old.Name)
	if err := rig.Sleep(ctx, staleRoleDelay); err != nil {
		return err
	}
	if err := s.requestFailover(ctx, nodesExcept(s.Sentinels, demotedBy)[0]); err != nil {
		return err
	}
	if demotedBy, err = s.awaitDemotion(ctx, old, 1); err == nil {
		s.recordEvent("%s has demoted %s again", demotedBy.Name, old.Name)
	}
	return err
}

// awaitDemotion waits until Sentinels have demoted a node more often than so many times, and
// returns the last that did.
func (s *injector) awaitDemotion(ctx context.Context, n *redistest.Node, times int) (demotedBy *redistest.Node, err error) {
	err = retry(ctx, func() error {
		count := 0
		for _, sentinel := range s.Sentinels {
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
