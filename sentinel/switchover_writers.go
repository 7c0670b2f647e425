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
// refuses writes with NOREPLICAS. Other commands still work, so Sentinel notices nothing. Unlike
// a pause, it can last until a late demotion.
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

// readMinReplicas returns the old master's minReplicasSetting, provided that it can serve as a fence.
func (s *switchover) readMinReplicas(ctx context.Context) (string, error) {
	lag, err := s.configGet(ctx, s.oldView.Master, "min-replicas-max-lag")
	if err != nil {
		return "", fmt.Errorf("cannot fence writers: read min-replicas-max-lag: %w", err)
	}
	if lag == "0" {
		return "", fmt.Errorf("cannot fence writers: min-replicas-max-lag is 0 on %s, which disables %s", s.oldView.Master, minReplicasSetting)
	}
	value, err := s.configGet(ctx, s.oldView.Master, minReplicasSetting)
	if isFenceValue(value) {
		return "", s.otherFenceError(value)
	}
	return value, err
}

// fenceWriters makes the old master refuse writes from all clients until the setting is restored.
func (s *switchover) fenceWriters(ctx context.Context) error {
	original, err := s.readMinReplicas(ctx)
	if err != nil {
		return err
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

// restoreMinReplicas restores the original value if this switchover still owns the fence. A demotion
// by Sentinel or holdfast saves the fence in the node's configuration file, so the file is rewritten too.
func (s *switchover) restoreMinReplicas(owns func(current string) bool, original string) {
	s.restoreSetting(s.oldView.Master, minReplicasSetting, original, owns, func(current, role string) bool {
		return !isFenceValue(current) && (s.demotionSaved || current == original && role == "slave")
	})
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

// agreedMaster returns the master that is served, as the Sentinels announce it, or "" until they agree.
func (s *switchover) agreedMaster() string {
	st := s.t.snapshot.Load()
	return st.Sentinels.AgreedMaster(&st.View)
}
