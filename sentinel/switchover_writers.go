package sentinel

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// minReplicasSetting is the setting used to stop writers: a master with fewer connected replicas
// refuses writes with NOREPLICAS. Other commands still work, so Sentinel notices nothing. CLIENT
// PAUSE would also block Sentinel's own PUBLISH.
const minReplicasSetting = "min-replicas-to-write"

// minFenceValue is the lowest value that counts as a fence. A fence is a random number of at least
// this size, which no operator would configure. Redis cannot set the value conditionally, so it is
// used as a test-and-set lock. The switchover that replaced the operator's value owns the fence,
// even if the number later changes, and only the owner lifts it. A switchover that replaced another
// fence must not write that fence back, because its owner may have finished by then.
const minFenceValue = 1 << 20

func isFenceValue(value string) bool {
	n, _ := strconv.Atoi(value)
	return n >= minFenceValue
}

// fenceWriters makes the old master refuse writes from all clients until the setting is restored.
func (s *switchover) fenceWriters(ctx context.Context) error {
	lag, err := s.configGet(ctx, s.oldView.Master, "min-replicas-max-lag")
	if err != nil {
		return fmt.Errorf("cannot fence writers: read min-replicas-max-lag: %w", err)
	}
	if lag == "0" {
		return fmt.Errorf("cannot fence writers: min-replicas-max-lag is 0 on %s, which disables %s", s.oldView.Master, minReplicasSetting)
	}
	original, err := s.configGet(ctx, s.oldView.Master, minReplicasSetting)
	if err != nil {
		return err
	}
	if isFenceValue(original) {
		return s.otherFenceError(original)
	}
	s.progressf("if holdfast is killed now, restore the setting manually on %s: CONFIG SET %s %s, then CONFIG REWRITE", s.oldView.Master, nameIn(s.master.Version, minReplicasSetting), original)
	fenceValue := strconv.Itoa(minFenceValue + rand.IntN(minFenceValue))
	owns := func(current string) bool { return current == fenceValue } // the only possible check if the reply is lost
	s.undo = append(s.undo, func() { s.restoreMinReplicas(owns, original) })
	// Read the previous value in the same transaction, because another holdfast may have set its
	// fence in the meantime.
	replaced, err := s.swapMinReplicas(ctx, fenceValue)
	if err != nil {
		return err
	}
	if isFenceValue(replaced) {
		s.undo = s.undo[:len(s.undo)-1]
		return s.otherFenceError(replaced)
	}
	owns, original = isFenceValue, replaced
	s.progressf("all writers are fenced: %s rejects writes with NOREPLICAS (%s %s)", s.oldView.Master, minReplicasSetting, fenceValue)
	return nil
}

func (s *switchover) otherFenceError(value string) error {
	return fmt.Errorf("%s has %s %s, set by another switchover that is in progress or was killed; "+
		"if none is in progress, restore the setting with the CONFIG SET command from that switchover's output", s.oldView.Master, minReplicasSetting, value)
}

// swapMinReplicas sets minReplicasSetting to value and returns the previous value, in one
// transaction.
func (s *switchover) swapMinReplicas(ctx context.Context, value string) (original string, err error) {
	err = s.withConn(ctx, s.oldView.Master, func(c *node.Conn) error {
		name := nameOn(c, minReplicasSetting)
		get, set := []string{"CONFIG", "GET", name}, []string{"CONFIG", "SET", name, value}
		replies, err := c.Transact(get, set)
		if node.Refused(err) && strings.HasPrefix(err.Error(), "OOM ") {
			// Redis 7.0 queues no command while it is over its maxmemory. It runs commands that
			// arrive together without serving another client in between.
			if replies, err = c.Pipeline(get, set); err == nil {
				err = replies[1].Err()
			}
		}
		if err != nil {
			return err
		}
		got, err := nodeinfo.ReadConfig(replies[0])
		original = got[name]
		return err
	})
	return original, err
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

// restoreMinReplicas restores the original value if this switchover still owns the fence. It
// retries for restoreTimeout, even if the switchover was cancelled. A demotion by Sentinel or
// holdfast saves the fence in the node's configuration file, so the file is rewritten too.
func (s *switchover) restoreMinReplicas(owns func(current string) bool, original string) {
	ctx, cancel := context.WithTimeout(context.Background(), restoreTimeout)
	defer cancel()
	for {
		current, err := s.configGet(ctx, s.oldView.Master, minReplicasSetting)
		if err == nil && !owns(current) {
			if s.demotionSaved && !isFenceValue(current) {
				s.rewriteConfig(ctx, s.oldView.Master)
			}
			s.reportNotRestored(s.oldView.Master, minReplicasSetting, current)
			return
		}
		if err == nil {
			// If only the reply is lost, the next attempt may find a new owner's fence.
			owns = func(later string) bool { return later == current }
			_, err = s.swapMinReplicas(ctx, original)
		}
		if err == nil {
			break
		}
		if !sleep(ctx, retryInterval, nil) {
			s.progressf("NOT restored; run this manually on %s: CONFIG SET %s %s, then CONFIG REWRITE (%v)", s.oldView.Master, nameIn(s.master.Version, minReplicasSetting), original, err)
			return
		}
	}
	if current, err := s.p.queryReplication(ctx, s.oldView.Master); s.demotionSaved || err == nil && current.Role != "master" {
		s.rewriteConfig(ctx, s.oldView.Master)
	}
	s.progressf("restored: %s %s on %s", minReplicasSetting, original, s.oldView.Master)
}

func (s *switchover) reportNotRestored(addr, name, value string) {
	s.progressf("leaving %s at %s on %s: this switchover did not set that value", name, value, addr)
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

// demote makes the old master a replica before its setting is restored, because it would otherwise
// accept writes that will be lost. If the Sentinels do not agree in time, the demotion is left to
// them.
func (s *switchover) demote(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	for {
		announced := s.agreedMaster()
		if announced != "" {
			result := s.p.demote(ctx, s.oldMasterDemotion(announced))
			if result.SkipReason != "" {
				s.progressf("leaving the demotion of %s to Sentinel: %s", s.oldView.Master, result.SkipReason)
				return
			}
			if result.Err == nil {
				s.reportDemotion(result)
				return
			}
		}
		if !sleep(ctx, 20*time.Millisecond, nil) {
			s.progressf("leaving the demotion of %s to Sentinel, which takes about 10 s; anything written to it until then will be lost", s.oldView.Master)
			return
		}
	}
}

// reportDemotion records and reports that the old master is a replica of the new one.
func (s *switchover) reportDemotion(result machine.DemotionResult) {
	s.demoted, s.demotionSaved = true, result.Demoted && result.SaveErr == nil
	s.progressf("%s is now a replica of %s", s.oldView.Master, result.AnnouncedMaster)
	if result.KillErr != nil {
		s.progressf("the clients of %s are still connected (CLIENT KILL failed): their writes get READONLY (%v)", s.oldView.Master, result.KillErr)
	}
	if result.SaveErr != nil {
		s.progressf("the demotion of %s is not saved (CONFIG REWRITE failed): it may restart as a master (%v)", s.oldView.Master, result.SaveErr)
	}
}

// agreedMaster returns the new master as the Sentinels announce it. It returns "" until all
// connected Sentinels agree and the leader has finished the failover (see
// Machine.nextDemotion).
func (s *switchover) agreedMaster() (announced string) {
	v := s.t.View()
	for _, stats := range s.sentinels() {
		for _, r := range stats.Masters {
			switch {
			case r.Name != s.Master || !r.Known || !stats.Connected:
			case !v.Serving() || !v.Proven || r.Address != v.Master || r.Epoch != v.Epoch || r.Stage != "":
				return ""
			default:
				announced = r.Announced
			}
		}
	}
	return announced
}
