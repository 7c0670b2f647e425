package main

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"holdfast/internal/testkit/respclient"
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

var errAborted = errors.New("EXEC returned null")

// takeAndReleaseLock sends what LockTake and LockRelease of StackExchange.Redis send.
func takeAndReleaseLock(c *respclient.Conn, key string) error {
	if err := exchange(c, "SET "+key+" token NX\r\n", "+OK\r\n"); err != nil {
		return err
	}
	if err := exchange(c, "WATCH "+key+"\r\nGET "+key+"\r\n", "+OK\r\n", respclient.Bulk("token")); err != nil {
		return err
	}
	if err := exchange(c, "MULTI\r\nDEL "+key+"\r\nEXEC\r\n", "+OK\r\n", "+QUEUED\r\n"); err != nil {
		return err
	}
	switch got, err := c.Frame(); got {
	case "*1\r\n:1\r\n":
		return nil
	case "*-1\r\n":
		return cmp.Or(exchange(c, "DEL "+key+"\r\n", ":1\r\n"), errAborted)
	default:
		return fmt.Errorf("EXEC: got %q and error %v", got, err)
	}
}

// switchOverUnderLocks runs a switchover while eight clients take and release locks, and one keeps
// its WATCH. It checks the reported count, and returns how many releases failed.
func (env *switchoverEnv) switchOverUnderLocks() int32 {
	t := env.t
	idle := env.dial(t).Conn
	if err := exchange(idle, "WATCH k\r\n", "+OK\r\n"); err != nil {
		t.Fatal(err)
	}
	var stop atomic.Bool
	var aborted atomic.Int32
	var wg sync.WaitGroup
	for i := range 8 {
		c := env.dial(t).Conn
		wg.Go(func() {
			for !stop.Load() {
				if err := takeAndReleaseLock(c, fmt.Sprint("lock:", i)); err == errAborted {
					aborted.Add(1)
				} else if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	code, output := env.switchover()
	stop.Store(true)
	wg.Wait()
	if want := fmt.Sprintf("aborted transactions: %d\n", 1+aborted.Load()); code != exitOK || !strings.Contains(output, want) {
		t.Fatalf("exit code %d, want 0 and %q", code, want)
	}
	if err := exchange(idle, "MULTI\r\nDEL k\r\nEXEC\r\n", "+OK\r\n", "+QUEUED\r\n", "*-1\r\n"); err != nil {
		t.Error(err)
	}
	return aborted.Load()
}

// Busy clients release all their locks. A client that keeps its WATCH does not stop the switchover,
// and is reported.
func TestSwitchoverLetsWatchTransactionsFinish(t *testing.T) {
	env := startSwitchoverEnv(t, "")
	// A loaded machine can stall a client for longer than it is awaited. Without that wait, some
	// releases fail in nearly every switchover.
	for range 3 {
		if env.switchOverUnderLocks() == 0 {
			return
		}
	}
	t.Error("each switchover aborted the transaction of a busy client")
}
