//go:build linux

package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/redis/go-redis/v9"
)

// measureReplicaShare runs measure, and adds the share of reads that replicas have answered. It is
// derived from the master's own statistics, so it does not depend on what an endpoint reports, and a
// read that is repeated on the master does not count.
func (bed *testbed) measureReplicaShare(ctx context.Context, measure func() (loadResult, error)) (loadResult, error) {
	master := redis.NewClient(&redis.Options{Addr: fmt.Sprintf("127.0.0.1:%d", bed.redisPort)})
	defer master.Close()
	before, err := master.Info(ctx, "commandstats").Result()
	if err != nil {
		return loadResult{}, fmt.Errorf("redis: %w", err)
	}
	res, err := measure()
	if err != nil {
		return res, err
	}
	after, err := master.Info(ctx, "commandstats").Result()
	if err != nil {
		return res, fmt.Errorf("redis: %w", err)
	}
	res.replicaReads = replicaShare(before, after, res.warmUpCommands+res.totalCommands)
	return res, nil
}

// replicaShare returns the percentage of GETs that the master did not execute, or nil if there were
// none. before and after are its INFO commandstats around the given number of GETs and SETs.
func replicaShare(before, after string, commands int64) *float64 {
	executed := func(name string) int64 { return commandCalls(after, name) - commandCalls(before, name) }
	reads := commands - executed("set")
	if reads <= 0 {
		return nil
	}
	return new(100 * float64(reads-executed("get")) / float64(reads))
}

// commandCalls returns the calls of a command in INFO commandstats, which omits unused commands.
func commandCalls(info, name string) (calls int64) {
	_, rest, _ := strings.Cut(info, "cmdstat_"+name+":calls=")
	_, _ = fmt.Sscanf(rest, "%d", &calls)
	return calls
}
