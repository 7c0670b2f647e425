package node

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// fakeConn is a net.Conn that records whether it was closed.
type fakeConn struct {
	net.Conn
	closed atomic.Bool
}

func (c *fakeConn) Close() error { c.closed.Store(true); return nil }

// Packets to the node are dropped until it becomes reachable. Dials started before then hang, and
// dials started afterwards succeed immediately.
func TestDialSucceedsSoonAfterNodeBecomesReachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, reachableAfter := time.Now(), 3050*time.Millisecond
		var active, peak atomic.Int32
		s := Servers{Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			peak.Store(max(peak.Load(), active.Add(1)))
			defer active.Add(-1)
			if time.Since(began) >= reachableAfter {
				return new(fakeConn), nil
			}
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		conn, err := s.dialStaggered(t.Context(), "a")
		if err != nil || conn == nil {
			t.Fatal(err)
		}
		if late := time.Since(began) - reachableAfter; late > dialRetryInterval {
			t.Errorf("connected %v after the node became reachable, want at most dialRetryInterval", late)
		}
		if n := peak.Load(); n > int32(dialAttemptTimeout/dialRetryInterval)+1 {
			t.Errorf("too many concurrent attempts: %d", n)
		}
	})
}

// Dialing stops at the first result, even an error, or when the context is done.
func TestDialStopsOnErrorOrContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusing := Servers{Dial: func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }}
		if _, err := refusing.dialStaggered(t.Context(), "a"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial to a refusing node = %v, want ECONNREFUSED", err)
		}
		silent := Servers{Dial: func(ctx context.Context, _, _ string) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() }}
		ctx, cancel := context.WithTimeout(t.Context(), 5*dialAttemptTimeout/2)
		defer cancel()
		if _, err := silent.dialStaggered(ctx, "a"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("dial to an unresponsive node = %v, want DeadlineExceeded", err)
		}
	})
}

// If three attempts succeed at the same time, one connection is returned and the others are closed.
func TestDialClosesExtraConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conns := make(chan *fakeConn, 3)
		release := make(chan struct{})
		s := Servers{Dial: func(context.Context, string, string) (net.Conn, error) {
			c := new(fakeConn)
			if conns <- c; len(conns) == cap(conns) {
				close(release)
			}
			<-release
			return c, nil
		}}
		conn, err := s.dialStaggered(t.Context(), "a")
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		for range cap(conns) {
			if c := <-conns; c.closed.Load() != (c != conn) {
				t.Error("the returned connection is closed, or an extra one is still open")
			}
		}
	})
}
