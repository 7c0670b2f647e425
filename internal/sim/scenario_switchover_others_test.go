//go:build sim

package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/config"
)

// keepSending sends commands to a holdfast whenever the previous ones are answered. check waits
// for one more round, and fails after an error or if key does not count the rounds.
func (s *scenario) keepSending(holdfast int, key string, commands ...string) (check func()) {
	c := s.dialAddress(s.holdfasts[holdfast].current.cfg.Listeners[0].Address)
	rounds, due, last, failure := 0, 0, -1, ""
	s.poll(func() bool {
		for ; len(c.frames) > 0; c.frames = c.frames[1:] {
			if due--; c.frames[0][0] == '-' {
				failure = c.frames[0]
			}
		}
		if due == 0 && rounds != last {
			c.send(commands...)
			rounds, due = rounds+1, len(commands)
		}
		return due == 0
	})
	return func() {
		last = rounds + 1
		s.await("the replies for "+key, func() bool { return due == 0 })
		s.require(failure == "", "%s got %q", key, failure)
		c.doExpect("GET "+key, bulkReply(fmt.Sprint(rounds)))
	}
}

func (s *scenario) delayReplicas(lag time.Duration) {
	for _, n := range s.nodes[1:] {
		s.setLag(n, lag, time.Minute)
	}
}

func TestSwitchoverGivesNoErrorOnAnyHoldfast(t *testing.T) {
	for name, setting := range map[string]option{
		"default":      func(*settings) {},
		"acknowledge":  withListener("acknowledge: 1"),
		"strong":       withListener("acknowledge: all, consistency: strong"),
		"unreplicated": withListener("max_unreplicated: 1s"),
		"promoted":     func(s *settings) { s.sections[0] = "failover: {release: promoted}" },
		"latency":      func(s *settings) { s.network.Latency = 10 * ms },
		"no notice":    func(s *settings) { s.sentinel.DenySet = true },
	} {
		for _, lag := range []time.Duration{0, 300 * ms} {
			t.Run(fmt.Sprint(name, "/", lag), func(t *testing.T) {
				runInBothModes(t, func(s *scenario) {
					s.delayReplicas(lag)
					var checks []func()
					for h := range s.holdfasts {
						a, b := fmt.Sprint("a", h), fmt.Sprint("b", h)
						checks = append(checks, s.keepSending(h, a, "INCR "+a, "GET "+a, "PUBLISH c m"), s.keepSending(h, b, "MULTI", "INCR "+b, "EXEC"))
						s.net.Sleep(lag / 2) // so that the pause finds some write unconfirmed
					}
					s.net.Sleep(time.Second)
					run := s.switchOver(false)
					s.require(run.err == nil, "the switchover failed: %v", run.err)
					for _, check := range checks {
						check()
					}
				}, withProcedures, withHoldfasts(2), setting)
			})
		}
	}
}

// A large command is not retained, so it could not be taken back from a paused master. The catch-up
// outlasts the first notice.
func TestOtherHoldfastHoldsLargeWriteDuringPause(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		s.delayReplicas(1500 * ms)
		check := s.keepSending(1, "n", "INCR n")
		c := s.dialAddress(s.holdfasts[1].current.cfg.Listeners[0].Address)
		run := s.startSwitchover(s.holdfasts[0], false)
		s.await("the pause", func() bool { return s.first.wasPaused(run.startedAt) })
		c.doExpect("SET large "+strings.Repeat("x", 300<<10), replyOK)
		s.await("the switchover", run.succeeded)
		check()
	}, withProcedures, withHoldfasts(2), func(s *settings) { s.sentinel.DownAfter = 30 * time.Second })
}

func TestNoticeEndsIfItsSenderDies(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		check, other := s.keepSending(1, "n", "INCR n"), s.holdfasts[1].current
		s.startSwitchover(s.holdfasts[0], false)
		s.await("the notice", func() bool { return !other.view().Serving() })
		start := s.notices[0].at
		s.killHoldfast(s.holdfasts[0], 0)
		s.await("its end", func() bool { return other.view().Serving() })
		s.expectTimeout(start, time.Second)
		check()
	}, withProcedures, withHoldfasts(2))
}

// A paused replica refuses a write at once, but postpones PUBLISH.
func TestPausedCommandBehindReadOnlyIsResent(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("INCR n", ":1")
		s.net.Sleep(tick)
		s.first.PauseWrites(10 * time.Second)
		s.first.ReplicaOf(s.second.Addr())
		c.send("INCR n", "PUBLISH c m", "INCR n")
		s.fenceMaster()
		s.finishFailover()
		c.expect(":2", ":0", ":3")
	})
}
