package main

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/suite"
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

// Eight clients take and release locks, and one keeps its WATCH, for which the switchover waits in vain.
// A loaded machine can stall the others for as long, so the simulator tests that they finish.
func TestSwitchoverWaitsForTransactionsAndReportsAbortedOnes(t *testing.T) {
	suite.Slow(t)
	env := startSwitchoverEnv(t, "")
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
	var fencedAfter int
	fmt.Sscan(regexp.MustCompile(`\d+ ms  fenced: `).FindString(output), &fencedAfter)
	if fencedAfter < 250 {
		t.Errorf("the master was fenced after %d ms, without the wait for the open transaction", fencedAfter)
	}
}
