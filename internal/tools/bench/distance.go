//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"holdfast/internal/testkit/redistest"
)

// The relay that adds a class's distance is a process of its own. The generator blocks in system
// calls that Go's scheduler does not see, and would delay its goroutines.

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

// startRelay starts a relay to Redis, and returns its port.
func (bed *testbed) startRelay(ctx context.Context, distance time.Duration) (port int, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	addrPath := filepath.Join(bed.dir, "relay.addr")
	p, err := bed.startProcess([]string{self, "-relay", fmt.Sprint(bed.redisPort), "-relay-addr", addrPath, "-distance", distance.String()})
	if err != nil {
		return 0, err
	}
	err = p.Await(ctx, func() error {
		text, _ := os.ReadFile(addrPath) // a missing file fails to parse
		addr, err := netip.ParseAddrPort(string(text))
		port = int(addr.Port())
		return err
	})
	return port, err
}

// serveRelay relays to a port on loopback until ctx is done. It writes its own address to addrPath.
func serveRelay(ctx context.Context, port, addrPath string, distance time.Duration) error {
	relay, err := redistest.NewRelay("127.0.0.1:"+port, distance)
	if err != nil {
		return err
	}
	defer relay.Close()
	if err := os.WriteFile(addrPath, []byte(relay.Addr()), 0o600); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}
