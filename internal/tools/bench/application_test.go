//go:build linux

package main

import (
	"bytes"
	"strings"
	"testing"
	"time"
)

// startDirect starts a testbed for a class, and returns it with the endpoint that has no proxy.
func startDirect(t *testing.T, c class) (*testbed, *instance) {
	t.Helper()
	needRedis(t)
	bed, err := newTestbed(t.Context(), "redis-server", []class{c}, c.distance)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bed.close)
	direct, err := bed.startEndpoint(t.Context(), endpoint{name: epDirect})
	if err != nil {
		t.Fatal(err)
	}
	return bed, direct
}

func TestCommandsAreSentInTurn(t *testing.T) {
	s := newTestClass("GET EVALSHA MULTI", 64, 30).newScript()
	batch := string(s.batch(s.steps-4, 30))
	for _, name := range []string{"GET", "EVALSHA", "MULTI", "INCR", "EXPIRE", "EXEC"} {
		if n := strings.Count(batch, "\r\n"+name+"\r\n"); n != 10 {
			t.Errorf("%d times %s in a batch across the last step, want 10", n, name)
		}
	}
}

func TestCounterRepliesIgnoreOnlyTheCount(t *testing.T) {
	const queued = "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n"
	for _, c := range []struct {
		command, reply string
		want           bool
	}{
		{scriptCommand, ":10000000000001\r\n", true},
		{scriptCommand, ":10000000987654\r\n", true},
		{scriptCommand, ":10010000000001\r\n", false}, // another key
		{scriptCommand, "-NOSCRIPT No matching script\r\n", false},
		{transactionCommand, queued + ":10000000000042\r\n:1\r\n", true},
		{transactionCommand, queued + ":10000000000042\r\n:0\r\n", false},
	} {
		load := newTestClass(c.command, 64, 1)
		if done, ok := load.newScript().match(&replyCursor{}, []byte(c.reply), 1); (ok && done == 1) != c.want {
			t.Errorf("match(%q) = %d, %v", c.reply, done, ok)
		}
		_, want := load.exchange(0)
		if err := expectReply(bytes.NewBufferString(c.reply), want); (err == nil) != c.want {
			t.Errorf("expectReply(%q) = %v", c.reply, err)
		}
	}
}

func TestLoginWaitsForEachReply(t *testing.T) {
	selected, err := selectClasses("far-connect")
	if err != nil {
		t.Fatal(err)
	}
	c := selected[0]
	bed, direct := startDirect(t, c)
	res := measureUntilProgress(t, 30*time.Millisecond, func(window time.Duration) (loadResult, error) {
		return bed.measureBusy(t.Context(), direct, c, window)
	})
	if limit := int64(c.conns) * int64(res.usage.wall/c.distance+2); res.errors > 0 || res.commands == 0 || res.commands > limit {
		t.Errorf("%d commands, want at most %d; error %q", res.commands, limit, res.firstError)
	}
	get, _ := c.exchange(2)
	if err := roundTrip(direct.dialTarget(c), connTimeout, get, []byte("$-1\r\n")); err != nil {
		t.Errorf("GET without SELECT: %v", err)
	}
}
