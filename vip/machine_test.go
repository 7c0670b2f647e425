package vip

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/suite"
)

// The timers of RFC 3768 6.1 and RFC 9568 6.1.
func TestSkewAndMasterDownIntervalMatchRFC(t *testing.T) {
	for _, c := range []struct {
		version, priority        int
		interval                 time.Duration
		skew, masterDownInterval time.Duration
	}{
		{2, 1, time.Second, 996093750, 3996093750},
		{2, 100, time.Second, 609375 * time.Microsecond, 3609375 * time.Microsecond},
		{2, 254, time.Second, 7812500, 3007812500},
		{2, 255, time.Second, 3906250, 3003906250},
		{2, 100, 255 * time.Second, 609375 * time.Microsecond, 765609375 * time.Microsecond},
		{3, 1, centisecond, 9960937, 39960937},
		{3, 100, centisecond, 6093750, 36093750},
		{3, 254, centisecond, 78125, 30078125},
		{3, 1, time.Second, 996093750, 3996093750},
		{3, 100, time.Second, 609375 * time.Microsecond, 3609375 * time.Microsecond},
		{3, 254, time.Second, 7812500, 3007812500},
		{3, 1, 4095 * centisecond, 40790039062, 163640039062},
		{3, 100, 4095 * centisecond, 24953906250, 147803906250},
		{3, 254, 4095 * centisecond, 319921875, 123169921875},
	} {
		v := config.DefaultVIP()
		v.Version, v.Priority, v.AdvertInterval = c.version, c.priority, config.Duration(c.interval)
		m := newMachine(v, letterAddr("B"), time.Time{})
		if skew, down := m.skewTime(), m.masterDownInterval(); skew != c.skew || down != c.masterDownInterval {
			t.Errorf("version %d, priority %d, %v: skew %v, Master_Down %v, want %v, %v",
				c.version, c.priority, c.interval, skew, down, c.skew, c.masterDownInterval)
		}
	}
}

// For any inputs in any order, the actions are consistent:
//
//   - A master's advert follows a lease refresh.
//   - The last state reported is the machine's state.
//   - The addresses are present exactly while the machine is master.
//   - The next deadline eventually moves into the future.
func TestRandomInputsKeepInvariants(t *testing.T) {
	suite.NoRace(t)
	seeds := uint64(2000)
	if testing.Short() {
		seeds = 200
	}
	for seed := range seeds {
		r := rand.New(rand.NewPCG(seed, 0))
		s := newScenario(t)
		s.vip.Priority = []int{1, 100, 254, 255}[r.IntN(4)]
		if s.vip.Priority != priorityOwner {
			s.vip.Preempt = r.IntN(2) == 0
			s.vip.PreemptDelay = config.Duration(r.IntN(2)) * config.Duration(5*time.Second)
		}
		if s.vip.Version = 2 + r.IntN(2); s.vip.Version == 3 {
			s.vip.AdvertInterval = config.Duration(centisecond) * config.Duration(1+r.IntN(200))
		}
		s.m = newMachine(s.vip, letterAddr("B"), s.now)
		owns := false
		for range 300 {
			before := s.m.state
			actions := s.randomInput(r)
			owns = checkActions(t, seed, s.m, before, owns, actions)
			for n := 0; ; n++ {
				next := s.m.nextDeadline()
				if next.IsZero() || next.After(s.now) {
					break
				}
				if n > 3 {
					t.Fatalf("seed %d: deadline is stuck at %v", seed, next)
				}
				before = s.m.state
				owns = checkActions(t, seed, s.m, before, owns, s.m.tick(s.now))
			}
		}
	}
}

// randomInput advances the time and applies a random input.
func (s *scenario) randomInput(r *rand.Rand) []action {
	s.now = s.now.Add(time.Duration(r.Int64N(int64(s.m.advertInterval()) * 2)))
	if r.IntN(50) == 0 {
		s.now = s.now.Add(time.Duration(r.Int64N(int64(time.Minute))))
	}
	switch r.IntN(15) {
	case 0:
		return s.m.onFitness(s.now, Fitness{
			Standing: []Standing{Barred, Closed, Helpless, Lesser, Able, Able, Able, Able}[r.IntN(8)],
			Waits:    r.IntN(2) == 0, Proved: s.now.Add(-time.Duration(r.IntN(2)) * time.Second), Why: "test", LocalMaster: r.IntN(2) == 0,
		})
	case 1:
		return s.m.onLinkState(s.now, []string{"", "", "down"}[r.IntN(3)])
	case 2:
		return s.m.onAddrAdded(s.now, s.vip.Addresses[0])
	case 3:
		return s.m.onAddrRemoved(s.now, s.vip.Addresses[0])
	case 4:
		return s.m.onStall(s.now, time.Second)
	case 5:
		return s.m.onActionFailed(s.now, errors.New("no room"))
	case 6:
		if r.IntN(20) == 0 {
			return s.m.shutdown(s.now)
		}
		fallthrough
	case 7, 8, 9:
		a := advert{version: s.vip.Version, interval: s.m.advertInterval(), priority: []int{0, 1, 99, 100, 101, 254, 255}[r.IntN(7)]}
		if s.vip.Version == 3 {
			a.interval = centisecond * time.Duration(1+r.IntN(4095))
		}
		return s.m.onAdvert(s.now, letterAddr([]string{"A", "C"}[r.IntN(2)]), a)
	}
	return s.m.tick(s.now)
}

// checkActions verifies the actions of one input, and reports whether the addresses are on the
// interface afterwards.
func checkActions(t *testing.T, seed uint64, m *machine, before State, owns bool, actions []action) bool {
	t.Helper()
	entered := before
	leaseFresh := false
	for _, a := range actions {
		switch a.kind {
		case actionAddAddrs:
			owns, leaseFresh = true, true
		case actionRefreshLease:
			if !owns {
				t.Fatalf("seed %d: lease refreshed without the addresses: %v", seed, actions)
			}
			leaseFresh = true
		case actionRemoveAddrs:
			owns, leaseFresh = false, false
		case actionSendAdvert:
			last := a.advert.priority == priorityResign || !owns && before == Master
			if !last && !leaseFresh {
				t.Fatalf("seed %d: advert sent without a fresh lease: %v", seed, actions)
			}
		case actionAnnounce, actionCloseClients:
			if !owns {
				t.Fatalf("seed %d: announcing or closing clients without the addresses: %v", seed, actions)
			}
		case actionEnterState:
			entered = a.state
		}
	}
	if entered != m.state {
		t.Fatalf("seed %d: state is %v, but no action reported it: %v", seed, m.state, actions)
	}
	if owns != (m.state == Master) {
		t.Fatalf("seed %d: has addresses = %v in state %v: %v", seed, owns, m.state, actions)
	}
	if m.stopped && len(actions) > 0 && entered != Initialize {
		t.Fatalf("seed %d: actions after shutdown: %v", seed, actions)
	}
	return owns
}

func actionKinds(actions []action) (kinds []actionKind) {
	for _, a := range actions {
		kinds = append(kinds, a.kind)
	}
	return kinds
}

// With yield requests enabled, a backup asks a master of lower priority to yield before preempting
// it. It waits for yieldTimeout, unless the master resigns.
func TestBackupRequestsYieldBeforePreempting(t *testing.T) {
	for name, c := range map[string]struct {
		react func(m *machine, now time.Time) []action
		wait  time.Duration // expected time from react until the node is master
	}{
		"master yields": {func(m *machine, now time.Time) []action { return m.onTakeOver(now, "the master yielded") }, 0},
		"master resigns": {func(m *machine, now time.Time) []action {
			return m.onAdvert(now, letterAddr("A"), advert{priority: priorityResign})
		}, 300 * time.Millisecond},
		"master ignores the request": {func(*machine, time.Time) []action { return nil }, yieldTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScenario(t)
			s.vip.Priority = 200
			m, now := newMachine(s.vip, letterAddr("B"), s.now), s.now
			m.requestsYield = true
			m.onFitness(now, Fitness{Standing: Able, Proved: now})
			var actions []action
			for len(actions) == 0 {
				now = now.Add(100 * time.Millisecond)
				actions = append(m.onAdvert(now, letterAddr("A"), advert{priority: 100, interval: time.Second}), m.tick(now)...)
				if now.Sub(s.now) > 5*time.Second {
					t.Fatal("no yield request within 5s")
				}
			}
			if kinds := actionKinds(actions); !slices.Equal(kinds, []actionKind{actionRequestYield}) || m.state != Backup {
				t.Fatalf("actions, state = %v, %s; want only a yield request, backup", kinds, m.state)
			}
			c.react(m, now)
			for from := now; m.state != Master; m.tick(now) {
				if now = now.Add(10 * time.Millisecond); now.Sub(from) > c.wait+20*time.Millisecond {
					t.Fatalf("still not master after %v", now.Sub(from))
				}
			}
		})
	}
}

// The last advert of a master that yielded to this node may be read after the takeover. That node
// gets the addresses back only if it keeps advertising.
func TestLateAdvertFromPreviousMasterIsIgnored(t *testing.T) {
	s := newScenario(t)
	m, now := newMachine(s.vip, letterAddr("B"), s.now), s.now
	m.onFitness(now, Fitness{Standing: Able, Proved: now})
	last := advert{priority: 200, interval: time.Second}
	m.onAdvert(now, letterAddr("A"), last)
	m.onTakeOver(now, "the master yielded")
	if m.onAdvert(now.Add(50*time.Millisecond), letterAddr("A"), last); m.state != Master {
		t.Errorf("after the late advert: state = %s (%s), want master", m.state, m.reason)
	}
	if m.onAdvert(now.Add(time.Second), letterAddr("A"), last); m.state != Backup {
		t.Errorf("after a new advert: state = %s, want backup", m.state)
	}
}

// A master that yielded with Modest does not preempt a live master, but does take over from a
// silent one.
func TestModestYieldDisablesPreemption(t *testing.T) {
	s := newScenario(t)
	s.vip.Priority = 200
	for _, opts := range []YieldOptions{{Modest: true}, {Modest: true, Ending: true}, {}} {
		m, now := newMachine(s.vip, letterAddr("B"), s.now), s.now
		m.onFitness(now, Fitness{Standing: Able, Proved: now})
		now = m.nextDeadline()
		m.tick(now)
		actions := m.onYield(now, opts)
		want := []actionKind{actionRemoveAddrs, actionSendAdvert, actionEnterState}
		if opts.Ending {
			want = append([]actionKind{actionCloseClients}, want...)
		}
		if kinds := actionKinds(actions); !slices.Equal(kinds, want) || m.state != Backup {
			t.Errorf("%+v: unexpected actions %v or state %s after the yield", opts, kinds, m.state)
		}
		for range 100 {
			now = now.Add(100 * time.Millisecond)
			m.onAdvert(now, letterAddr("A"), advert{priority: 100, interval: time.Second})
		}
		if preempted := m.state == Master; preempted == opts.Modest {
			t.Errorf("%+v: state = %s with a live master of lower priority, want preemption only without Modest", opts, m.state)
		}
		now = m.nextDeadline()
		if m.tick(now); m.state != Master {
			t.Errorf("%+v: state = %s after the master went silent, want master", opts, m.state)
		}
	}
}
