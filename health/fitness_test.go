package health

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// testGrace is how long a master may be unserved in these tests.
const testGrace = 30 * time.Second

func fixedGrace(time.Duration) time.Duration { return testGrace }

// fitnessFixture is a judge and what it is shown; all is well at first.
type fitnessFixture struct {
	*fixture
	t          *testing.T
	evaluator  evaluator
	now        time.Time
	localAddrs map[netip.Addr]bool
	loopErr    *error

	masterUnreachable bool
}

func newFitnessFixture(t *testing.T) *fitnessFixture {
	return &fitnessFixture{fixture: healthyFixture(), t: t, evaluator: evaluator{grace: fixedGrace, addresses: []netip.Addr{netip.MustParseAddr("10.0.0.100")}}, now: noon, localAddrs: map[netip.Addr]bool{}}
}

// expectAfter lets time pass and checks the verdict: "" is able, "?" that there is none
// yet, and else the standing and a part of the reason. The master answers all the
// while, if it is served.
func (fx *fitnessFixture) expectAfter(d time.Duration, want string) vip.Fitness {
	fx.t.Helper()
	fx.now = fx.now.Add(d)
	if !fx.masterUnreachable {
		fx.master().Reached = fx.now
	}
	v, ok := fx.evaluator.evaluate(fx.now, fx.loopErr, fx.sentinel.Masters, fx.proxy, fx.localAddrs)
	switch {
	case !ok:
		if want != "?" {
			fx.t.Errorf("no verdict, want %q", want)
		}
	case want == "":
		if v.Standing != vip.Able || v.Why != "" {
			fx.t.Errorf("%+v, want able", v)
		}
	default:
		if got := v.Standing.String() + ": " + v.Why; v.Standing == vip.Able || !strings.Contains(got, want) {
			fx.t.Errorf("%s, want %q", got, want)
		}
	}
	return v
}

func (fx *fitnessFixture) setState(s sentinel.State, reason string) {
	fx.master().View.State, fx.master().Reason = s, reason
}

// In a failover the node is helpless, which moves no address by itself; that clients
// are refused is told when they are.
func TestStandingDuringFailover(t *testing.T) {
	fx := newFitnessFixture(t)
	fx.expectAfter(0, "")
	fx.setState(sentinel.Doubt, "connection refused")
	if v := fx.expectAfter(time.Second, "helpless: master mymaster is not served (doubt): connection refused"); !v.Waits {
		t.Errorf("clients wait: %+v", v)
	}
	fx.setState(sentinel.Fenced, "a leader was elected")
	if v := fx.expectAfter(testGrace-time.Millisecond, "helpless"); !v.Waits {
		t.Errorf("clients wait still: %+v", v)
	}
	if v := fx.expectAfter(time.Millisecond, "helpless"); v.Waits {
		t.Errorf("clients are refused by now: %+v", v)
	}
	fx.setState(sentinel.Serving, "")
	if v := fx.expectAfter(time.Second, ""); !v.Proved.Equal(fx.now) {
		t.Errorf("%+v", v)
	}
}

// What may make another node the better one, and how much.
func TestStandings(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*fitnessFixture)
		want   string
	}{
		"few Sentinels": {func(fx *fitnessFixture) { fx.master().SightedSentinels = 1 }, "lesser: master mymaster: 1 of 3 Sentinels answer and 2 are needed"},
		"few Sentinels and no master": {func(fx *fitnessFixture) {
			fx.master().SightedSentinels = 1
			fx.setState(sentinel.Doubt, "refused")
		}, "barred: master mymaster is not served (doubt), and 1 of 3 Sentinels answer"},
		"smaller side": {func(fx *fitnessFixture) { fx.master().CutOff = "0 of 1 replicas left" }, "barred: master mymaster: 0 of 1 replicas left"},
		"unreached": {func(fx *fitnessFixture) {
			fx.masterUnreachable = true
			fx.master().Reached = fx.now.Add(-maxProbeAge)
			fx.master().LastProbe = "no answer"
		}, "helpless: master mymaster is not reached from this node: no answer"},
		"suspected": {func(fx *fitnessFixture) { fx.master().Suspected = fx.now.Add(-probeReplyTimeout) }, "helpless: master mymaster is not reached from this node"},
		"refused login": {func(fx *fitnessFixture) {
			fx.master().LoginRefused, fx.master().LastProbe = true, "holdfast's own login is refused"
		},
			"lesser: master mymaster: holdfast's own login is refused"},
		"barred clients": {func(fx *fitnessFixture) {
			fx.proxy.Masters[0].Barred, fx.proxy.Masters[0].Trouble = true, "login refused"
		},
			"helpless: master mymaster: clients cannot be attached: login refused"},
		"listener": {func(fx *fitnessFixture) { fx.proxy.Listeners[0].Bound, fx.proxy.Listeners[0].Error = false, "in use" },
			"closed: listener 0.0.0.0:6379 is not bound: in use"},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newFitnessFixture(t)
			fx.expectAfter(0, "")
			c.change(fx)
			if suffix, barred := strings.CutPrefix(c.want, "barred"); barred {
				fx.expectAfter(time.Millisecond, "helpless"+suffix) // it may be over in a moment
				fx.expectAfter(time.Second-time.Millisecond, "helpless"+suffix)
			}
			fx.expectAfter(time.Millisecond, c.want)
			fx.fixture, fx.masterUnreachable = healthyFixture(), false
			fx.expectAfter(0, "")
		})
	}
}

// Only what those who come to the addresses come to counts.
func TestFitnessIgnoresListenersOnOtherAddresses(t *testing.T) {
	fx := newFitnessFixture(t)
	other := fx.sentinel.Masters[0]
	other.View.Name, other.View.State = "other", sentinel.Doubt
	fx.sentinel.Masters = append(fx.sentinel.Masters, other)
	fx.proxy.Listeners = append(fx.proxy.Listeners, proxy.ListenerStats{Address: "10.0.0.5:6380", Master: "other"})
	fx.expectAfter(0, "")
	fx.proxy.Listeners[1].Address = "10.0.0.100:6380"
	fx.expectAfter(0, "closed: listener 10.0.0.100:6380 is not bound")
	fx.proxy.Listeners[1].Bound = true
	fx.expectAfter(0, "helpless: master other is not served")
}

// A node that starts is not said to be unfit before it had the time to be fit.
func TestStartupGrace(t *testing.T) {
	fx := newFitnessFixture(t)
	fx.sentinel.Masters[0].View.State = sentinel.Unknown
	fx.expectAfter(0, "?")
	fx.expectAfter(startupGrace-time.Millisecond, "?")
	fx.expectAfter(time.Millisecond, "(unknown)")
	fx = newFitnessFixture(t)
	fx.proxy.Listeners[0].Bound = false
	fx.expectAfter(0, "?")
	fx.proxy.Listeners[0].Bound = true
	fx.expectAfter(time.Millisecond, "")
	fx.proxy.Listeners[0].Bound = false
	fx.expectAfter(time.Millisecond, "is not bound")
}

// The node of the master keeps its preference until the master is elsewhere.
func TestLocalMaster(t *testing.T) {
	fx := newFitnessFixture(t)
	if v := fx.expectAfter(0, ""); v.LocalMaster {
		t.Error("the master is on another machine")
	}
	fx.localAddrs[netip.MustParseAddr("10.0.0.2")] = true
	if v := fx.expectAfter(time.Second, ""); !v.LocalMaster {
		t.Error("the master is here")
	}
	fx.setState(sentinel.Doubt, "connection refused")
	fx.master().View.Master = ""
	if v := fx.expectAfter(time.Second, "helpless"); !v.LocalMaster {
		t.Error("nobody else is master yet")
	}
	fx.setState(sentinel.Serving, "")
	fx.master().View.Master = "10.0.0.1:6379"
	if v := fx.expectAfter(time.Second, ""); v.LocalMaster {
		t.Error("the master is on another machine again")
	}
	other := fx.sentinel.Masters[0]
	other.View.Name, other.View.Master = "other", "10.0.0.2:6380"
	other.Reached = fx.now.Add(time.Second)
	fx.sentinel.Masters = append(fx.sentinel.Masters, other)
	fx.proxy.Listeners = append(fx.proxy.Listeners, proxy.ListenerStats{Address: "0.0.0.0:6380", Master: "other", Bound: true})
	if v := fx.expectAfter(time.Second, ""); v.LocalMaster {
		t.Error("one of two masters is on another machine")
	}
}

// A loop that does not answer serves nobody, however well all else is.
func TestUnfitWhileALoopIsStuck(t *testing.T) {
	fx := newFitnessFixture(t)
	fx.expectAfter(0, "")
	loopErr := errors.New("loop 1 of 2 does not answer")
	fx.loopErr = &loopErr
	fx.expectAfter(time.Second, "loop 1 of 2 does not answer")
	fx.loopErr = nil
	fx.expectAfter(time.Second, "")
}

// The loops are asked again and again, and what they say counts as long as they say it.
func TestWatchLoopsTracksLatestResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results := make(chan error)
		f := NewFitness(nil, fixedGrace, nil, nil, func(ctx context.Context) error {
			select {
			case err := <-results:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		}, nil, nil)
		ctx, cancel := context.WithCancel(t.Context())
		go f.watchLoops(ctx)
		for _, want := range []error{nil, errors.New("loop 1 of 1 does not answer"), nil} {
			results <- want
			synctest.Wait()
			if got := f.loopErr.Load(); (got == nil) != (want == nil) {
				t.Errorf("said %v: stuck is %v", want, got)
			}
		}
		<-time.After(loopCheckInterval) // it is asked again, and does not answer yet
		synctest.Wait()
		cancel()
		synctest.Wait()
		if f.loopErr.Load() != nil {
			t.Error("being called off is taken for a loop that is stuck")
		}
	})
}

// Who never was fit is said to be unfit, once, and why.
func TestUnfitNodeIsReportedOnce(t *testing.T) {
	group := sentinel.New(config.Sentinel{}, config.Failover{}, map[string]config.Login{"mymaster": {}}, config.ClientTLS{}, zerolog.New(io.Discard))
	notified := make(chan vip.Fitness, 10)
	alive := func(context.Context) error { return nil }
	instances := []config.VIP{{Name: "redis"}}
	listeners := []proxy.ListenerStats{{Address: "0.0.0.0:6379", Master: "mymaster", Bound: true}}
	f := NewFitness(instances, fixedGrace, group, func() proxy.Stats { return proxy.Stats{Listeners: listeners} }, alive, nil, func(_ string, v vip.Fitness) { notified <- v })
	startedAt := time.Now().Add(-startupGrace)
	f.evaluators[0].startedAt, f.evaluators[0].helplessSince = startedAt, startedAt
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); f.Run(ctx) }()
	if v := <-notified; v.Standing != vip.Barred || !strings.Contains(v.Why, "0 of 0 Sentinels answer and 1 are needed") {
		t.Errorf("%+v", v)
	}
	cancel()
	<-done
	if len(notified) > 0 {
		t.Errorf("told again: %+v", <-notified)
	}
	if !localAddresses()[netip.MustParseAddr("127.0.0.1")] {
		t.Error("the loopback address is not among the machine's own")
	}
}
