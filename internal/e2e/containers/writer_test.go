//go:build containers && linux

package containers

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
)

// writer adds one number after another to a set, and reconnects if it must.
type writer struct {
	addr     string
	password string

	mu           sync.Mutex
	acknowledged []string
	errorReplies []string
	disconnects  int
}

const writtenKey = "written"

// startWriter returns once writes succeed.
func startWriter(t *testing.T, addr, password string) *writer {
	t.Helper()
	w := &writer{addr: addr, password: password}
	eventually(t, func() error { _, err := w.do("SCARD", writtenKey); return err })
	var wg sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	wg.Go(func() { w.run(ctx) })
	t.Cleanup(func() { stop(); wg.Wait() })
	w.awaitWrites(t)
	return w
}

func (w *writer) dial() (*respclient.Conn, error) {
	// The address of a stopped container does not refuse connections.
	nc, err := net.DialTimeout("tcp", w.addr, 2*time.Second)
	if err != nil {
		return nil, err
	}
	conn := respclient.New(nc, time.Minute)
	if w.password != "" {
		if _, err = conn.Do("AUTH", w.password); err != nil {
			conn.Close()
		}
	}
	return conn, err
}

// do sends one command on a new connection. An error reply is an error.
func (w *writer) do(args ...string) (respclient.Reply, error) {
	conn, err := w.dial()
	if err != nil {
		return respclient.Reply{}, err
	}
	defer conn.Close()
	reply, err := conn.Do(args...)
	if err == nil && reply.IsError() {
		err = fmt.Errorf("%v: %s", args, reply.Text)
	}
	return reply, err
}

func (w *writer) run(ctx context.Context) {
	for n := 0; rig.Sleep(ctx, 50*time.Millisecond) == nil; {
		conn, err := w.dial()
		if err != nil {
			continue
		}
		stop := context.AfterFunc(ctx, func() { conn.Close() })
		for err == nil {
			n++
			var reply respclient.Reply
			reply, err = conn.Do("SADD", writtenKey, strconv.Itoa(n))
			w.record(strconv.Itoa(n), reply, err)
			_ = rig.Sleep(ctx, 2*time.Millisecond) // a cancellation also closes the connection
		}
		stop()
		conn.Close()
	}
}

func (w *writer) record(number string, reply respclient.Reply, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case err != nil:
		w.disconnects++
	case reply.IsError():
		w.errorReplies = append(w.errorReplies, reply.Text)
	default:
		w.acknowledged = append(w.acknowledged, number)
	}
}

// written returns the numbers that have been acknowledged so far.
func (w *writer) written() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.acknowledged)
}

// awaitWrites waits until more writes have been acknowledged.
func (w *writer) awaitWrites(t *testing.T) {
	t.Helper()
	want := len(w.written()) + 50
	eventually(t, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.acknowledged) < want {
			return fmt.Errorf("no writes are acknowledged; %d disconnects, errors %q", w.disconnects, slices.Compact(slices.Clone(w.errorReplies)))
		}
		return nil
	})
}

// replicated returns the numbers that have been acknowledged so far, once that many replicas have them.
func (w *writer) replicated(t *testing.T, replicas int) []string {
	t.Helper()
	written := w.written()
	eventually(t, func() error {
		conn, err := w.dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		// WAIT covers the stream up to this connection's last write.
		if _, err := conn.Do("INCR", "marker"); err != nil {
			return err
		}
		reply, err := conn.Do("WAIT", strconv.Itoa(replicas), "1000")
		if err == nil && (reply.IsError() || reply.Int() < int64(replicas)) {
			err = fmt.Errorf("WAIT returned %v, want %d", reply, replicas)
		}
		return err
	})
	return written
}

// checkStored checks that the master has these numbers.
func (w *writer) checkStored(t *testing.T, numbers []string) {
	t.Helper()
	reply, err := w.do(append([]string{"SMISMEMBER", writtenKey}, numbers...)...)
	if err != nil {
		t.Fatalf("%.200s", err)
	}
	found := 0
	for _, member := range reply.Elems {
		found += int(member.Int())
	}
	if found != len(numbers) {
		t.Errorf("%d of %d acknowledged writes are lost", len(numbers)-found, len(numbers))
	}
}

// checkUndisturbed checks that the writer was never disconnected, and got at most that many errors,
// all of them UNCERTAIN. A crash can leave the one write in flight unanswered.
func (w *writer) checkUndisturbed(t *testing.T, uncertain int) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	t.Logf("%d writes acknowledged, %d errors, %d disconnects", len(w.acknowledged), len(w.errorReplies), w.disconnects)
	other := slices.ContainsFunc(w.errorReplies, func(text string) bool { return !strings.HasPrefix(text, "UNCERTAIN") })
	if w.disconnects > 0 || other || len(w.errorReplies) > uncertain {
		t.Errorf("%d disconnects and the errors %q, want no disconnect and at most %d UNCERTAIN", w.disconnects, w.errorReplies, uncertain)
	}
}
