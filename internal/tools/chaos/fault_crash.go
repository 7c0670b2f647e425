package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// This file has the crashes in which holdfast requests the failover.

const (
	sentinelDefaultDownAfter  = 30 * time.Second
	sentinelDefaultInfoPeriod = 10 * time.Second
	restartDelay              = 100 * time.Millisecond // of a supervisor such as systemd
	lagBytes                  = 4096                   // how much a lagging replica lacks, at least
)

// setUpDisklessSync restores Redis' default, with which a master waits five seconds before it sends
// a full copy. redistest turns it off, so that a cluster starts quickly.
func setUpDisklessSync(ctx context.Context, env *Env) error {
	for _, n := range env.Nodes {
		if _, err := n.Do(ctx, "CONFIG", "SET", "repl-diskless-sync", "yes"); err != nil {
			return err
		}
		if _, err := n.Do(ctx, "CONFIG", "REWRITE"); err != nil {
			return err
		}
	}
	return nil
}

// crash is a kill of the master.
type crash struct {
	lag     bool // one replica lacks writes that the others have; otherwise all are level
	restart bool // the master comes back empty after restartDelay
}

func (c crash) inject(ctx context.Context, inj *injector) error {
	old, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	kill := inj.killWithLevelReplicas
	if c.lag {
		kill = inj.killWithLaggingReplica
	}
	if err := kill(ctx, old); err != nil {
		return err
	}
	inj.wantFailovers++
	if c.restart {
		if err := rig.Sleep(ctx, inj.killedAt+restartDelay-inj.elapsed()); err != nil {
			return err
		}
		inj.recordEvent("restarted %s without data", old.Name)
		if err := old.Restart(ctx, redistest.WipeData); err != nil {
			return err
		}
	}
	if err := inj.recordReplicatedWrites(ctx, old); err != nil {
		return err
	}
	// If a restarted node remains the master, the run must go on to count the lost writes.
	if !c.restart {
		_, err = inj.awaitNewMaster(ctx, old)
	}
	return err
}

func (inj *injector) kill(master *redistest.Node) {
	master.Kill()
	inj.killedAt = inj.elapsed()
	inj.recordEvent("killed %s", master.Name)
}

// killWithLevelReplicas kills the master when its replicas have the same offset. A master writes to
// them one after the other, so it is frozen while they are compared.
func (inj *injector) killWithLevelReplicas(ctx context.Context, master *redistest.Node) error {
	return retry(ctx, func() error {
		if err := master.Freeze(); err != nil {
			return err
		}
		offsets, err := replicaOffsets(ctx, nodesExcept(inj.Nodes, master))
		if err == nil && slices.Min(offsets) != slices.Max(offsets) {
			err = fmt.Errorf("the replicas are at offsets %v", offsets)
		}
		if err != nil {
			return errors.Join(err, master.Thaw())
		}
		inj.kill(master)
		return nil
	})
}

// killWithLaggingReplica stages the worst case for a requested failover. Just after the Sentinels
// have polled the replicas, the one that they rank first stops replicating, and then the master
// dies. For the next ten seconds they would promote a replica that lacks writes.
func (inj *injector) killWithLaggingReplica(ctx context.Context, master *redistest.Node) error {
	if err := inj.refreshSentinelRecords(ctx); err != nil {
		return err
	}
	lagging, votes, err := inj.preferredReplica(ctx)
	if err != nil {
		return err
	}
	// With a wrong password, the replica keeps its master and offset but cannot reconnect.
	if _, err := lagging.Do(ctx, "CONFIG", "SET", "masterauth", "wrong"); err != nil {
		return err
	}
	if _, err := lagging.Do(ctx, "CLIENT", "KILL", "TYPE", "master"); err != nil {
		return err
	}
	inj.recordEvent("stopped replication to %s, which %d of %d Sentinels rank first", lagging.Name, votes, len(inj.Sentinels))
	err = retry(ctx, func() error {
		offsets, err := replicaOffsets(ctx, nodesExcept(inj.Nodes, master))
		if err == nil && slices.Max(offsets)-slices.Min(offsets) < lagBytes {
			err = fmt.Errorf("the replicas are at offsets %v", offsets)
		}
		return err
	})
	if err != nil {
		return err
	}
	inj.kill(master)
	_, err = lagging.Do(ctx, "CONFIG", "SET", "masterauth", "")
	return err
}

func replicaOffsets(ctx context.Context, replicas []*redistest.Node) (offsets []int, err error) {
	for _, n := range replicas {
		offset, err := infoNumber(ctx, n, "replication", "slave_repl_offset")
		if err != nil {
			return nil, err
		}
		offsets = append(offsets, offset)
	}
	return offsets, nil
}

// refreshSentinelRecords makes all Sentinels poll the nodes now. That saves waiting up to ten
// seconds until they do.
func (inj *injector) refreshSentinelRecords(ctx context.Context) error {
	if err := inj.setInfoPeriod(ctx, time.Millisecond); err != nil {
		return err
	}
	start := time.Now()
	err := retry(ctx, func() error {
		for _, s := range inj.Sentinels {
			age := time.Since(start)
			records, err := inj.SentinelReplicas(ctx, s)
			if err != nil {
				return err
			}
			for _, r := range records {
				if recordNumber(r, "info-refresh") >= age.Milliseconds() {
					return fmt.Errorf("%s has not polled %s", s.Name, r["name"])
				}
			}
		}
		return nil
	})
	return errors.Join(err, inj.setInfoPeriod(ctx, sentinelDefaultInfoPeriod))
}

func (inj *injector) setInfoPeriod(ctx context.Context, period time.Duration) error {
	for _, s := range inj.Sentinels {
		if _, err := s.Do(ctx, "SENTINEL", "DEBUG", "INFO-PERIOD", period.Milliseconds()); err != nil {
			return err
		}
	}
	return nil
}

// preferredReplica returns the replica that most Sentinels would promote, and their number.
func (inj *injector) preferredReplica(ctx context.Context) (preferred *redistest.Node, votes int, err error) {
	count := make(map[string]int)
	for _, s := range inj.Sentinels {
		records, err := inj.SentinelReplicas(ctx, s)
		if err != nil {
			return nil, 0, err
		}
		addr := firstRanked(records)["name"]
		if count[addr]++; count[addr] > votes {
			preferred, votes = inj.NodeAt(addr), count[addr]
		}
	}
	return preferred, votes, nil
}

// firstRanked returns the record that Sentinel selects among replicas of equal priority: the one
// with the highest offset, and then the lowest run ID.
func firstRanked(records []map[string]string) map[string]string {
	return slices.MinFunc(records, func(a, b map[string]string) int {
		if d := recordNumber(b, "slave-repl-offset") - recordNumber(a, "slave-repl-offset"); d != 0 {
			return int(d)
		}
		return strings.Compare(a["runid"], b["runid"])
	})
}

// recordNumber returns a numeric field of a Sentinel's record, or 0 if there is none.
func recordNumber(record map[string]string, field string) int64 {
	n, _ := strconv.ParseInt(record[field], 10, 64)
	return n
}
