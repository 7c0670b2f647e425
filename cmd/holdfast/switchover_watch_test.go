package main

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/internal/respclient"
)

// exchange sends inline commands together, and compares their replies with want.
func exchange(c *respclient.Conn, commands string, want ...string) error {
	if err := c.SendRaw(commands); err != nil {
		return err
	}
	for _, frame := range want {
		if got, err := c.Frame(); err != nil || got != frame {
			return fmt.Errorf("%q: got %q and error %v, want %q", commands, got, err, frame)
		}
	}
	return nil
}

// takeAndReleaseLock sends what LockTake and LockRelease of StackExchange.Redis send.
func takeAndReleaseLock(c *respclient.Conn, key string) error {
	if err := exchange(c, "SET "+key+" token NX\r\n", "+OK\r\n"); err != nil {
		return err
	}
	if err := exchange(c, "WATCH "+key+"\r\nGET "+key+"\r\n", "+OK\r\n", respclient.Bulk("token")); err != nil {
		return err
	}
	return exchange(c, "MULTI\r\nDEL "+key+"\r\nEXEC\r\n", "+OK\r\n", "+QUEUED\r\n", "*1\r\n:1\r\n")
}

// Busy clients release all their locks. A client that keeps its WATCH does not stop the switchover,
// and is reported.
func TestSwitchoverLetsWatchTransactionsFinish(t *testing.T) {
	env := startSwitchoverEnv(t, "")
	dial := func() *respclient.Conn {
		c, err := respclient.Dial(env.address, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	idle := dial()
	if err := exchange(idle, "WATCH k\r\n", "+OK\r\n"); err != nil {
		t.Fatal(err)
	}
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	for i := range 8 {
		c := dial()
		wg.Go(func() {
			for !stop.Load() {
				if err := takeAndReleaseLock(c, fmt.Sprint("lock:", i)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	if code, output := env.switchover(); code != exitOK || !strings.Contains(output, "aborted transactions: 1\n") {
		t.Errorf("exit code %d, output: %s", code, output)
	}
	if err := exchange(idle, "MULTI\r\nDEL k\r\nEXEC\r\n", "+OK\r\n", "+QUEUED\r\n", "*-1\r\n"); err != nil {
		t.Error(err)
	}
}
