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

// noticing is how long an endpoint may take to see that a Sentinel has died, on a
// machine with more work than cores: its connections to it end at once.
const noticing = 250 * time.Millisecond

// leaderless makes the Sentinel that leads the failover die at the moment when it
// learns of the promotion, so that no other Sentinel ever hears of it. They turn
// the promoted node back into a replica.
func leaderless(ctx context.Context, s *scene) error {
	leader := s.Sentinels[0]
	if _, err := leader.Do(ctx, "SENTINEL", "SIMULATE-FAILURE", "crash-after-promotion"); err != nil {
		return err
	}
	if _, err := leader.Do(ctx, "SENTINEL", "FAILOVER", s.Name()); err != nil {
		return err
	}
	s.mark("asked %s for a failover that it will not survive", leader.Name)
	return retry(ctx, func() error {
		if leader.Alive() {
			return errors.New(leader.Name + " is still alive")
		}
		s.mark("%s died", leader.Name)
		s.fence = s.clock() + noticing
		return nil
	})
}

// belief is how long an endpoint has to hear, and to believe, what a Sentinel says:
// each one is asked every second, and one that did not answer is tried again soon.
const belief = 5 * time.Second

// misled has another application's Sentinel come up at its address.
func misled(ctx context.Context, s *scene) error {
	stranger := s.foreign.Sentinels[0]
	if err := stranger.Restart(ctx, redistest.Keep); err != nil {
		return err
	}
	s.mark("another application's Sentinel names %s under epoch %d", s.foreign.Nodes[0].Addr, newer)
	if err := rig.Sleep(ctx, belief); err != nil {
		return err
	}
	_, err := s.failover(ctx)
	return err
}

// ask has a Sentinel lead a planned failover, as soon as it will.
func (s *scene) ask(ctx context.Context, leader *redistest.Node) error {
	err := retry(ctx, func() error {
		_, err := leader.Do(ctx, "SENTINEL", "FAILOVER", s.Name())
		return err
	})
	s.mark("asked %s for a failover", leader.Name)
	return err
}

// inTurn has every Sentinel lead one, so that the one that the endpoint asks does, and
// the one whose events it hears.
func inTurn(ctx context.Context, s *scene) error {
	for _, leader := range s.Sentinels {
		old, err := s.reigning(ctx)
		if err != nil {
			return err
		}
		if err := s.successor(ctx, old); err != nil {
			return err
		}
		if err := s.ask(ctx, leader); err != nil {
			return err
		}
		if _, err := s.other(ctx, old); err != nil {
			return err
		}
	}
	return nil
}

// behind is how long after it has demoted an old master a Sentinel still takes it for
// one, less what a failover takes to promote it again: it asks for its role every ten
// seconds.
const behind = 9350 * time.Millisecond

// undone fails over to the old master of the failover before, at a time when the
// Sentinel that has demoted it is about to look again. That one finds a master, as it
// believes since ten seconds, and demotes it, before the leader has said that it was
// promoted.
func undone(ctx context.Context, s *scene) error {
	old, err := s.reigning(ctx)
	if err != nil {
		return err
	}
	now, err := s.failover(ctx)
	if err != nil {
		return err
	}
	for _, n := range rest(rest(s.Nodes, old), now) {
		if _, err := n.Do(ctx, "CONFIG", "SET", "replica-priority", "0"); err != nil {
			return err
		}
	}
	by, err := s.demoter(ctx, old, 0)
	if err != nil {
		return err
	}
	s.mark("%s has demoted %s", by.Name, old.Name)
	if err := rig.Sleep(ctx, behind); err != nil {
		return err
	}
	if err := s.ask(ctx, rest(s.Sentinels, by)[0]); err != nil {
		return err
	}
	if by, err = s.demoter(ctx, old, 1); err == nil {
		s.mark("%s has demoted %s again", by.Name, old.Name)
	}
	return err
}

// demoter waits until Sentinels have demoted a node more often than so many times, and
// returns the last that did.
func (s *scene) demoter(ctx context.Context, n *redistest.Node, times int) (by *redistest.Node, err error) {
	err = retry(ctx, func() error {
		count := 0
		for _, one := range s.Sentinels {
			if c := strings.Count(one.Log(), "+convert-to-slave slave "+n.Addr+" "); c > 0 {
				count, by = count+c, one
			}
		}
		if count <= times {
			return fmt.Errorf("no Sentinel has demoted %s", n.Name)
		}
		return nil
	})
	return by, err
}
