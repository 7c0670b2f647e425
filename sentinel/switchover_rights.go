package sentinel

import (
	"context"
	"fmt"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/rights"
	"holdfast/node"
)

// checkLeader checks that the chosen Sentinel has a quorum, and lets holdfast ask for the failover.
func (s *switchover) checkLeader(ctx context.Context) error {
	command := "CKQUORUM"
	err := s.g.withSentinel(ctx, s.via, func(c *node.Conn) error {
		if _, err := c.Do("SENTINEL", command, s.Master); err != nil {
			return err
		}
		if rights.IsForbidden(rights.CheckSentinel(c, "RESET")) {
			s.progressf("warning: without +sentinel|reset on %s, holdfast cannot abort a failover that is stuck, and a later promotion could lose writes", s.via)
		}
		command = "FAILOVER"
		return rights.CheckSentinel(c, "FAILOVER")
	})
	switch {
	case rights.IsForbidden(err):
		return fmt.Errorf("holdfast's user (sentinel.username) may not send SENTINEL %s to %s: %w", command, s.via, err)
	case err != nil:
		return fmt.Errorf("the Sentinel at %s cannot run the failover: %w", s.via, err)
	}
	return nil
}

// checkOldMasterLogin checks that the old master could replicate from each possible successor.
func (s *switchover) checkOldMasterLogin(ctx context.Context) error {
	err := s.tryOldMasterLogin(ctx)
	switch {
	case err == nil:
	case s.Force:
		s.progressf("warning: %v", err)
	default:
		return fmt.Errorf("%w; correct that, or use --force if the old master is about to stop", err)
	}
	return nil
}

func (s *switchover) tryOldMasterLogin(ctx context.Context) error {
	var login config.Login
	var known bool
	err := s.withConn(ctx, s.master.Addr, func(c *node.Conn) error {
		replies, err := c.Pipeline(nodeinfo.ConfigCommands("masteruser", "masterauth")...)
		settings, refusal := nodeinfo.ReadConfig(replies...)
		if refusal == nil {
			login, known = rights.ReplicaLogin(settings)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot read the masterauth of %w", err)
	}
	if !known {
		s.progressf("cannot tell in advance whether %s can follow its successor: holdfast may not read its masterauth (CONFIG GET)", s.master.Addr)
		return nil
	}
	for _, candidate := range s.candidates {
		if s.target != "" && candidate.Addr != s.target {
			continue
		}
		err := rights.CheckReplicaLogin(ctx, s.p.nodes, candidate.Addr, login, s.p.timeout)
		if err == nil {
			err = s.p.withConn(ctx, candidate.Addr, func(c *node.Conn) error { return rights.CheckReplication(c, login) })
		}
		if node.Refused(err) {
			return fmt.Errorf("the old master %s could not follow %s, which refuses its masteruser or masterauth (%w)", s.master.Addr, candidate.Addr, err)
		} else if err != nil {
			return fmt.Errorf("cannot test the masterauth of %s on %s: %w", s.master.Addr, candidate.Addr, err)
		}
	}
	return nil
}
