//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"holdfast/internal/testkit/redistest"
)

// atDistance returns the classes with the distance of -distance instead of their own.
func atDistance(selected []class, distance time.Duration) ([]class, error) {
	moved := slices.Clone(selected)
	for i, c := range moved {
		if c.withReplicas {
			return nil, errors.New("-distance needs -classes without replicas")
		}
		moved[i].distance = distance
	}
	return moved, nil
}

// groupByDistance returns the classes that can share a testbed, in order of first appearance.
func groupByDistance(selected []class) (groups [][]class) {
	for _, c := range selected {
		i := slices.IndexFunc(groups, func(group []class) bool { return group[0].distance == c.distance })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], c)
	}
	return groups
}

// startRelay starts a relay to Redis, and returns its port. It is a process of its own, because both
// it and the generator block in system calls that Go's scheduler does not see.
func (bed *testbed) startRelay(ctx context.Context, distance time.Duration) (port int, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	if port, err = redistest.FreePort(); err != nil {
		return 0, err
	}
	p, err := bed.startProcess([]string{self, "-relay", fmt.Sprint(port), "-relay-to", fmt.Sprint(bed.redisPort), "-distance", distance.String()})
	if err != nil {
		return 0, err
	}
	return port, p.Await(ctx, func() error {
		return roundTrip(dialTarget{port: port}, time.Second+distance, encode("PING"), []byte("+PONG\r\n"))
	})
}
