package proxy

import (
	"context"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
)

// These tests cover data that is queued for a full upstream socket, especially data that is already
// encrypted. It must be written once, in order and completely, or be known not to have been
// written.

// runOnExclusiveUpstream calls f on the loop with the only session and its upstream, if that
// upstream is exclusive.
func (env *testEnv) runOnExclusiveUpstream(f func(u *upstream, s *session)) {
	env.t.Helper()
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		if s := l.onlySession(); s != nil && s.upstream != nil && s.upstream.shared == nil {
			f(s.upstream, s)
		}
	})
}

// When a client half-closes, all its commands must reach the node before the upstream is
// half-closed.
func TestHalfCloseWaitsForFullUpstreamSocket(t *testing.T) {
	env, a, _ := newTwoNodeEnv(t)
	env.ignoreSilence()
	gate := env.gateCommand(a, "MODULE.SLOW", func(c *redistest.Conn, _ []string) { c.WriteNull() })
	c := env.dial()
	c.doExpect(pong, "PING")
	c.sendCommand("MODULE.SLOW") // it may block, but unlike BLPOP it does not keep later commands in holdfast
	env.awaitCommand(a, "MODULE.SLOW")
	env.runOnExclusiveUpstream(func(u *upstream, _ *session) {
		syscall.SetsockoptInt(u.fd, syscall.SOL_SOCKET, syscall.SO_SNDBUF, 4096)
	})
	set := string(command.Encode("SET", "k", strings.Repeat("v", 55000)))
	c.send(set + set + encodeCommand("QUIT"))
	eventually(t, "the socket to be full", func() (full bool) {
		env.runOnExclusiveUpstream(func(u *upstream, s *session) { full = u.writeBlocked && s.in.stalled })
		return full
	})
	c.closeWrite()
	eventually(t, "the half-close to be detected", func() (seen bool) {
		env.runOnExclusiveUpstream(func(_ *upstream, s *session) { seen = s.in.peerClosed })
		return seen
	})
	gate.open()
	c.expect("$-1\r\n", ok, ok, ok)
	c.expectClosed()
}

// When a write to the node fails partway, the commands that were already sent are not resent.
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
	env := newTestEnv(t, a.Addr())
	env.scriptedNodes = append(env.scriptedNodes, a)
	set := string(command.Encode("SET", "k", strings.Repeat("v", 55000)))
	for range 60 {
		calls.Store(0)
		c := env.dial()
		c.doExpect(pong, "PING")
		loopBlocked, sent := make(chan struct{}), make(chan struct{})
		env.proxy.loops[0].post(func(*loop) { close(loopBlocked); <-sent })
		<-loopBlocked
		c.send(encodeCommand("INCR n") + set + set) // the loop reads all of it at once
		close(sent)
		if got, _ := c.tryRead(); calls.Load() > 1 && !strings.HasPrefix(got, "-UNCERTAIN ") {
			t.Fatalf("INCR was executed %d times; reply = %q", calls.Load(), got)
		}
		c.close()
	}
}

// Commands that a full socket has not accepted when the master is fenced do not count as in flight.
// The next master executes them.
func TestUnwrittenCommandsGoToNextMaster(t *testing.T) {
	skipUnlessShared(t)
	env, a, b := newTwoNodeEnv(t, withLongFence)
	b.Handle("SET", redistest.OK)
	gate := env.gateCommand(a, "SET", redistest.OK)
	all, _ := env.fillSharedUpstream()
	env.fenceMaster()
	gate.open()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if err := env.proxy.WaitIdle(ctx, masterName); err != nil {
		t.Error(err)
	}
	env.switchMaster(b.Addr())
	for _, c := range all {
		c.expect(ok)
	}
}

// A client that has completed the TLS handshake but sent no command gets no upstream, is not held
// and does not delay the drain.
func TestIdleClientNeedsNoUpstream(t *testing.T) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		env, _, _ := newTwoNodeEnv(t, withLongFence, withListenerTLS, withLongDrainTimeout, func(cfg *config.Config) { cfg.Listeners[0].Mode = mode })
		before := env.proxy.Stats().Upstreams
		env.dial()
		eventually(t, "the first client to connect", func() bool { return env.proxy.Stats().Listeners[0].Clients == 1 })
		env.runOnLoop(env.proxy.loops[0], func(*loop) {})
		if n := env.proxy.Stats().Upstreams; n != before {
			t.Errorf("%s: an idle client opened %d upstreams, want 0", mode, n-before)
		}
		env.fenceMaster()
		env.dial()
		eventually(t, "the second client to connect", func() bool { return env.proxy.Stats().Listeners[0].Clients == 2 })
		env.runOnLoop(env.proxy.loops[0], func(*loop) {})
		if n := env.proxy.Stats().Masters[0].Waiting; n != 0 {
			t.Errorf("%s: %d idle clients are held, want 0", mode, n)
		}
		start := time.Now()
		env.stop()
		if st := env.counters(); st.Closed["drain"] != 2 {
			t.Errorf("%s: drain took %v; Closed = %v, want drain: 2", mode, time.Since(start), st.Closed)
		}
	}
}
