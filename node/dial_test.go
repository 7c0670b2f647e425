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

// fakeConn is a net.Conn that knows whether it was closed.
type fakeConn struct {
	net.Conn
	closed atomic.Bool
}

func (c *fakeConn) Close() error { c.closed.Store(true); return nil }

// TestDialSucceedsSoonAfterNodeBecomesReachable: packets to the node are lost until it comes into reach. A connection
// that was begun before that is of no use, and one begun after it is there at once.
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
			t.Errorf("%v late", late)
		}
		if n := peak.Load(); n > int32(dialAttemptTimeout/dialRetryInterval)+1 {
			t.Errorf("%d attempts at a time", n)
		}
	})
}

// TestDialStopsOnErrorOrContext: with the first answer, whatever it is, and with the context.
func TestDialStopsOnErrorOrContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusing := Servers{Dial: func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }}
		if _, err := refusing.dialStaggered(t.Context(), "a"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("%v from a node that refuses", err)
		}
		silent := Servers{Dial: func(ctx context.Context, _, _ string) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() }}
		ctx, cancel := context.WithTimeout(t.Context(), 5*dialAttemptTimeout/2)
		defer cancel()
		if _, err := silent.dialStaggered(ctx, "a"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v from a node that is silent", err)
		}
	})
}

// TestDialClosesExtraConnections: of three connections that are there at once, one is used and the
// others are closed.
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
				t.Error("one that is used is closed, or one that is not used is open")
			}
		}
	})
}
