package proxy

import (
	"context"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// What stands behind a socket that is full, above all when TLS has been made of it:
// it is written once, in its order and to its end, or known not to have been.

// withExclusiveUpstream runs f with the only upstream that is a session's own.
func (env *world) withExclusiveUpstream(f func(u *upstream, s *session)) {
	env.t.Helper()
	env.onLoop(env.p.loops[0], func(l *loop) {
		if s := l.only(); s != nil && s.upstream != nil && s.upstream.shared == nil {
			f(s.upstream, s)
		}
	})
}

// TestHalfCloseWaitsForFullUpstreamSocket: a client has closed its side, and what it sent is
// executed to the last before its node is told of that.
func TestHalfCloseWaitsForFullUpstreamSocket(t *testing.T) {
	env, a, _ := twoNodes(t)
	gate := env.shut(a, "BLPOP", func(c *redistest.Conn, _ []string) { c.WriteNull() })
	c := env.dial()
	c.cmd("BLPOP", "x", "0")
	env.await(a, "BLPOP")
	env.withExclusiveUpstream(func(u *upstream, _ *session) {
		syscall.SetsockoptInt(u.fd, syscall.SOL_SOCKET, syscall.SO_SNDBUF, 4096)
	})
	set := string(command.Encode("SET", "k", strings.Repeat("v", 55000)))
	c.send(set + set + line("QUIT"))
	eventually(t, "the socket to be full", func() (full bool) {
		env.withExclusiveUpstream(func(u *upstream, s *session) { full = u.writeBlocked && s.in.stalled })
		return full
	})
	c.shutWrite()
	eventually(t, "the end to be seen", func() (seen bool) {
		env.withExclusiveUpstream(func(_ *upstream, s *session) { seen = s.in.peerClosed })
		return seen
	})
	gate.open()
	c.expect("$-1\r\n", ok, ok, ok)
	c.expectEnd()
}

// TestPartlyFailedWriteIsNotResent: what left before is not sent again.
func TestPartlyFailedWriteIsNotResent(t *testing.T) {
	a := redistest.NewScriptedNode(t)
	var calls atomic.Int64
	a.Handle("INCR", func(c *redistest.Conn, _ []string) {
		if n := calls.Add(1); n > 1 {
			c.WriteInt(int(n))
			return
		}
		c.Reset()
	})
	env := newWorld(t, a.Addr())
	env.nodes = append(env.nodes, a)
	set := string(command.Encode("SET", "k", strings.Repeat("v", 55000)))
	for range 60 {
		calls.Store(0)
		c := env.dial()
		c.want(pong, "PING")
		loopBlocked, sent := make(chan struct{}), make(chan struct{})
		env.p.loops[0].post(func(*loop) { close(loopBlocked); <-sent })
		<-loopBlocked
		c.send(line("INCR n") + set + set) // it is found all at once
		close(sent)
		if got, _ := c.next(); calls.Load() > 1 && !strings.HasPrefix(got, "-UNCERTAIN ") {
			t.Fatalf("INCR was executed %d times, and answered %q", calls.Load(), got)
		}
		c.close()
	}
}

// TestUnwrittenCommandsGoToNextMaster: what was not written is not under way, and is
// executed by the next master.
func TestUnwrittenCommandsGoToNextMaster(t *testing.T) {
	onlyShared(t)
	env, a, b := twoNodes(t, longFence)
	b.Handle("SET", redistest.OK)
	gate := env.shut(a, "SET", redistest.OK)
	all, _ := env.crowd()
	env.fence()
	gate.open()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := env.p.WaitIdle(ctx, masterName); err != nil {
		t.Error(err)
	}
	env.move(b.Addr())
	for _, c := range all {
		c.expect(ok)
	}
}

// TestIdleClientNeedsNoUpstream, in the clear or not: not for a master, not for an
// upstream, and not for the time to finish.
func TestIdleClientNeedsNoUpstream(t *testing.T) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		env, _, _ := twoNodes(t, longFence, overTLS, longDrain, func(cfg *config.Config) { cfg.Listeners[0].Mode = mode })
		before := env.p.Stats().Upstreams
		env.dial()
		eventually(t, "the client", func() bool { return env.p.Stats().Listeners[0].Clients == 1 })
		env.onLoop(env.p.loops[0], func(*loop) {})
		if n := env.p.Stats().Upstreams; n != before {
			t.Errorf("%s: %d upstreams for a client that has said nothing", mode, n-before)
		}
		env.fence()
		env.dial()
		eventually(t, "another", func() bool { return env.p.Stats().Listeners[0].Clients == 2 })
		env.onLoop(env.p.loops[0], func(*loop) {})
		if n := env.p.Stats().Masters[0].Waiting; n != 0 {
			t.Errorf("%s: %d clients wait that have said nothing", mode, n)
		}
		start := time.Now()
		env.stop()
		if st := env.counters(); st.Closed["drain"] != 2 {
			t.Errorf("%s: after %v: %v", mode, time.Since(start), st.Closed)
		}
	}
}
