//go:build linux

package main

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"holdfast/internal/testkit/redistest"
)

// The relay of -distance is a process of its own. The generator blocks in system calls that Go's
// scheduler does not see, and would delay its goroutines.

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
