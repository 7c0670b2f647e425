package sentinel

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"holdfast/internal/nodeinfo"
	"holdfast/internal/rights"
	"holdfast/node"
)

// checkSettings checks that holdfast can change the settings that the options need.
func (s *switchover) checkSettings(ctx context.Context) error {
	if s.FenceWriters {
		value, err := s.readMinReplicas(ctx)
		if err != nil {
			return err
		}
		if err := s.checkRights(ctx, s.master.Addr, []string{"CONFIG", "SET", minReplicasSetting, value}); err != nil {
			return fmt.Errorf("cannot fence writers: %w", err)
		}
	}
	if s.target == "" {
		return nil
	}
	value, err := s.configGet(ctx, s.target, prioritySetting)
	if err == nil && value != fmt.Sprint(targetPriority) {
		err = s.checkRights(ctx, s.target, []string{"CONFIG", "SET", prioritySetting, value})
	}
	if err != nil && !errors.Is(err, rights.ErrNoMulti) {
		return fmt.Errorf("cannot change %s on %w", prioritySetting, err)
	}
	return nil
}

func (s *switchover) checkRights(ctx context.Context, addr string, commands ...[]string) error {
	return s.withConn(ctx, addr, func(c *node.Conn) error { return rights.CheckCommands(c, commands...) })
}

// retry calls attempt until it succeeds, for up to restoreTimeout, even if the switchover was cancelled.
func retry(attempt func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), restoreTimeout)
	defer cancel()
	for {
		if err := attempt(ctx); err == nil || !sleep(ctx, retryInterval, nil) {
			return err
		}
	}
}

// restoreSetting restores a setting if owns accepts its present value. isSaved reports whether the
// node's configuration file must then be rewritten.
func (s *switchover) restoreSetting(addr, name, original string, owns func(current string) bool, isSaved func(current, role string) bool) {
	var current string
	err := retry(func(ctx context.Context) (err error) {
		if current, err = s.configGet(ctx, addr, name); err != nil || !owns(current) {
			return err
		}
		// If only the reply is lost, the next attempt may find the value of another switchover.
		replaced := current
		owns, current = func(later string) bool { return later == replaced }, original
		return s.configSet(ctx, addr, name, original)
	})
	if err != nil {
		s.progressf("NOT restored; run this manually on %s: CONFIG SET %s %s, then CONFIG REWRITE (%v)", addr, nameIn(s.master.Version, name), original, err)
		return
	}
	if p, _ := s.p.queryReplication(context.Background(), addr); isSaved(current, p.Role) {
		s.rewriteConfig(context.Background(), addr)
	}
	if current == original {
		s.progressf("restored: %s %s on %s", name, original, addr)
	} else {
		s.progressf("leaving %s at %s on %s: this switchover did not set that value", name, current, addr)
	}
}

func (s *switchover) configSet(ctx context.Context, addr, name, value string) error {
	return s.withConn(ctx, addr, func(c *node.Conn) error {
		_, err := c.Do("CONFIG", "SET", nameOn(c, name), value)
		return err
	})
}

func (s *switchover) configGet(ctx context.Context, addr, name string) (value string, err error) {
	err = s.withConn(ctx, addr, func(c *node.Conn) error {
		value, err = nodeinfo.ConfigGet(c, nameOn(c, name))
		return err
	})
	return value, err
}

// withConn is like prober.withConn, but adds the address to errors.
func (s *switchover) withConn(ctx context.Context, addr string, do func(*node.Conn) error) error {
	if err := s.p.withConn(ctx, addr, do); err != nil {
		return fmt.Errorf("%s: %w", addr, err)
	}
	return nil
}

// rewriteConfig sends CONFIG REWRITE to a node. It is not an error if the node has no configuration
// file.
func (s *switchover) rewriteConfig(ctx context.Context, addr string) {
	err := s.p.withConn(ctx, addr, func(c *node.Conn) error {
		_, err := c.Do("CONFIG", "REWRITE")
		return err
	})
	if err != nil && !strings.Contains(err.Error(), "without a config file") {
		s.progressf("the configuration file of %s may still contain a temporary setting from this switchover; run CONFIG REWRITE on that node (%v)", addr, err)
	}
}
