package sentinel

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// A Sentinel keeps trying to promote the replica that it has selected for failover-timeout, by
// default three minutes. What the old master accepts in that time is lost if it succeeds.

var errAbortRefused = errors.New("SENTINEL RESET was refused")

// settleFailover is called when no new master was announced in time. It returns nil once the leader
// has announced one or can no longer do so. It aborts the failover if the selected replica does not
// reply, or when ctx is done.
func (s *switchover) settleFailover(ctx context.Context) error {
	// A silent replica may still run its promotion, which only another Sentinel would revert. And a
	// master that is about to stop gains nothing from keeping its role.
	waitsForSilent := s.Force || len(s.t.snapshot.Load().Sentinels.Reachable) < 2
	for first := true; ; first = false {
		var dead, silent bool
		if s.selected != "" {
			p := s.p.probe(ctx, s.selected)
			dead, silent = p.ConnRefused, p.RepliedAt().IsZero()
		}
		isLast := ctx.Err() != nil
		abort := isLast || dead || silent && !waitsForSilent
		err := s.g.withSentinel(context.Background(), s.via, func(c *node.Conn) error { return s.settleOn(c, abort) })
		switch {
		case err == nil, errors.Is(err, syscall.ECONNREFUSED), s.t.View().Master != s.oldView.Master: // a Sentinel that restarts forgets its failover
			return nil
		case isLast, dead && !s.LateDemotion && errors.Is(err, errAbortRefused):
			return fmt.Errorf("the Sentinel at %s may still promote a replica (%w)", s.via, err)
		case first:
			s.progressf("still holding commands, because the Sentinel at %s may yet promote a replica (%v)", s.via, err)
		}
		sleep(ctx, retryInterval, nil)
	}
}

// settleOn returns nil if the leader at c has no promotion ahead of it.
func (s *switchover) settleOn(c *node.Conn, abort bool) error {
	reply, err := c.Do("SENTINEL", "MASTER", s.Master)
	if err != nil {
		return err
	}
	fields, err := reply.Fields()
	if err != nil {
		return err
	}
	switch state := fields["failover-state"]; {
	case state == "", state == "none", state == "reconf_slaves", state == "update_config":
		return nil
	case !abort:
		return errors.New("failover-state " + state)
	}
	// Sentinel has no other command that ends a failover. It discovers the nodes again within ten seconds.
	if _, err := c.Do("SENTINEL", "RESET", globEscaper.Replace(s.Master)); node.Refused(err) {
		return fmt.Errorf("%w: %w", errAbortRefused, err)
	} else if err != nil {
		return fmt.Errorf("SENTINEL RESET: %w", err)
	}
	s.progressf("aborted the failover with SENTINEL RESET on %s", s.via)
	return nil
}

var globEscaper = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// undoDemotion ends a switchover whose failover has failed, and returns its error.
func (s *switchover) undoDemotion() error {
	if err := s.restoreRole(); err != nil {
		return err
	}
	s.restoreSettings() // so that no client waits for the probes
	return fmt.Errorf("no Sentinel announced a new master in time; %s is the master again%s", s.oldView.Master, s.describePromoted(context.Background()))
}

// finishWithoutAbort continues as with a late demotion. As a replica, the old master would copy a
// successor that restarts empty, and no Sentinel would ever promote it.
func (s *switchover) finishWithoutAbort(ctx context.Context) error {
	if s.notified && ctx.Err() == nil {
		s.notifyOthers(ctx)
	}
	if err := s.restoreRole(); err != nil {
		return err
	}
	s.recordExpiredFence()
	s.progressf("%s is a master again, because holdfast may not abort the failover", s.oldView.Master)
	return s.finishLate(ctx, time.Now())
}

// restoreRole makes the old master a master again.
func (s *switchover) restoreRole() error {
	restarted := false
	err := retry(func(ctx context.Context) error {
		err := s.p.withOldMaster(ctx, s.oldMasterDemotion(""), func(c *node.Conn) error {
			_, err := c.Do(nameIn(s.master.Version, "REPLICAOF"), "NO", "ONE")
			return err
		})
		if restarted = errors.Is(err, errRestarted); restarted {
			return nil
		}
		return err
	})
	switch {
	case restarted:
		return fmt.Errorf("no Sentinel announced a new master in time, and %s has restarted", s.oldView.Master)
	case err != nil:
		return fmt.Errorf("no Sentinel announced a new master in time, and %s may still be a replica (%w); "+
			"wait for the Sentinels to fail over or, if they still name it as master, run %s NO ONE on it", s.oldView.Master, err, nameIn(s.master.Version, "REPLICAOF"))
	}
	return nil
}

// describePromoted names the candidates that a failed failover has left as masters.
func (s *switchover) describePromoted(ctx context.Context) (text string) {
	for _, c := range s.candidates {
		if s.p.probe(ctx, c.Addr).Status == machine.StatusMaster {
			text += fmt.Sprintf("; %s was promoted, and needs %s by hand if SENTINEL RESET has made the Sentinels forget it", c.Addr, nameIn(s.master.Version, "REPLICAOF"))
		}
	}
	return text
}
