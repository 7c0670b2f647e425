package health

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/localaddr"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// testGrace is how long clients are held in these tests.
const testGrace = 30 * time.Second

func fixedGrace(time.Duration) time.Duration { return testGrace }

// fitnessFixture is an evaluator and its inputs, which are initially healthy.
type fitnessFixture struct {
	*fixture
	t          *testing.T
	evaluator  evaluator
	now        time.Time
	localAddrs localaddr.List
	loopErr    *error

	masterUnreachable bool
}

func newFitnessFixture(t *testing.T) *fitnessFixture {
	return &fitnessFixture{fixture: healthyFixture(), t: t, evaluator: evaluator{grace: fixedGrace, addresses: []netip.Addr{netip.MustParseAddr("10.0.0.100")}}, now: noon}
}

// expectAfter advances the clock by d and checks the result. want is "" for fully fit, "?" for no
// result yet, or else a substring of "standing: reason". The master keeps replying unless
// masterUnreachable is set.
func (fx *fitnessFixture) expectAfter(d time.Duration, want string) vip.Fitness {
	fx.t.Helper()
	fx.now = fx.now.Add(d)
	if !fx.masterUnreachable {
		fx.master().Reached = fx.now
	}
	v, ok := fx.evaluator.evaluate(fx.now, fx.loopErr, fx.sentinel, fx.proxy, fx.localAddrs)
	switch {
	case !ok:
		if want != "?" {
			fx.t.Errorf("no result, want %q", want)
		}
	case want == "":
		if v.Standing != vip.Able || v.Why != "" {
			fx.t.Errorf("fitness = %+v, want able", v)
		}
	default:
		if got := v.Standing.String() + ": " + v.Why; v.Standing == vip.Able || !strings.Contains(got, want) {
			fx.t.Errorf("fitness = %s, want %q", got, want)
		}
	}
	return v
}

func (fx *fitnessFixture) setState(s sentinel.State, reason string) {
	fx.master().View.State, fx.master().Reason = s, reason
}

// During a failover the node's Standing is "helpless" (no master is available), which alone does
// not move an address. Waits is cleared once clients are refused instead of held.
func TestFitnessWaitsUntilHoldExpires(t *testing.T) {
	fx := newFitnessFixture(t)
	fx.expectAfter(0, "")
	fx.setState(sentinel.Doubt, "connection refused")
	if v := fx.expectAfter(time.Second, "helpless: Redis master mymaster is unavailable (state doubt): connection refused"); !v.Waits {
		t.Errorf("at the start of the hold: %+v, want Waits", v)
	}
	fx.setState(sentinel.Fenced, "a Sentinel is leading a failover")
	if v := fx.expectAfter(testGrace-time.Millisecond, "helpless"); !v.Waits {
		t.Errorf("just before the hold expires: %+v, want Waits", v)
	}
	if v := fx.expectAfter(time.Millisecond, "helpless"); v.Waits {
		t.Errorf("after the hold has expired: %+v, want Waits cleared", v)
	}
	fx.setState(sentinel.Serving, "")
	if v := fx.expectAfter(time.Second, ""); !v.Proved.Equal(fx.now) {
		t.Errorf("fitness = %+v, want Proved to be the current time", v)
	}
}

// TestEachProblemLowersFitness checks each condition that lowers a node's standing, and the resulting standing.
func TestEachProblemLowersFitness(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*fitnessFixture)
		want   string
	}{
		"few Sentinels": {func(fx *fitnessFixture) { fx.master().SightedSentinels = 1 }, "lesser: Redis master mymaster: too few Sentinels are reachable (1 of 3, need 2)"},
		"few Sentinels and no master": {func(fx *fitnessFixture) {
			fx.master().SightedSentinels = 1
			fx.setState(sentinel.Doubt, "refused")
		}, "barred: Redis master mymaster is unavailable (state doubt) and too few Sentinels are reachable (1 of 3"},
		"minority side of a partition": {func(fx *fitnessFixture) { fx.master().CutOff = "0 of 1 replicas left" }, "barred: Redis master mymaster: 0 of 1 replicas left"},
		"master unreachable": {func(fx *fitnessFixture) {
			fx.masterUnreachable = true
			fx.master().Reached = fx.now.Add(-maxProbeAge)
			fx.master().LastProbe = "no reply yet"
		}, "helpless: Redis master mymaster is unreachable from this node: no reply yet"},
		"probe unanswered": {func(fx *fitnessFixture) { fx.master().Suspected = fx.now.Add(-probeReplyTimeout) }, "helpless: Redis master mymaster is unreachable from this node"},
		"refused login": {func(fx *fitnessFixture) {
			fx.master().LoginRefused, fx.master().LastProbe = true, "holdfast's own login is refused"
		},
			"lesser: Redis master mymaster: holdfast's own login is refused"},
		"clients cannot be connected": {func(fx *fitnessFixture) {
			fx.proxy.Masters[0].Barred, fx.proxy.Masters[0].Trouble = true, "login refused"
		},
			"helpless: cannot connect clients to Redis master mymaster: login refused"},
		"listener not bound": {func(fx *fitnessFixture) { fx.proxy.Listeners[0].Bound, fx.proxy.Listeners[0].Error = false, "in use" },
			"closed: cannot listen on 0.0.0.0:6379: in use"},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newFitnessFixture(t)
			fx.expectAfter(0, "")
			c.change(fx)
			if suffix, barred := strings.CutPrefix(c.want, "barred"); barred {
				fx.expectAfter(time.Millisecond, "helpless"+suffix) // tolerated during partitionGrace
				fx.expectAfter(time.Second-time.Millisecond, "helpless"+suffix)
			}
			fx.expectAfter(time.Millisecond, c.want)
			fx.fixture, fx.masterUnreachable = healthyFixture(), false
			fx.expectAfter(0, "")
		})
	}
}

// Only listeners on the virtual addresses, and their masters, affect fitness.
func TestFitnessIgnoresListenersOnOtherAddresses(t *testing.T) {
	fx := newFitnessFixture(t)
	other := fx.sentinel.Masters[0]
	other.View.Name, other.View.State = "other", sentinel.Doubt
	fx.sentinel.Masters = append(fx.sentinel.Masters, other)
	fx.proxy.Listeners = append(fx.proxy.Listeners, proxy.ListenerStats{Address: "10.0.0.5:6380", Master: "other"})
	fx.expectAfter(0, "")
	fx.proxy.Listeners[1].Address = "10.0.0.100:6380"
	fx.expectAfter(0, "closed: cannot listen on 10.0.0.100:6380")
	fx.proxy.Listeners[1].Bound = true
	fx.expectAfter(0, "helpless: Redis master other is unavailable")
}

// A starting node is not reported as unfit until it has had time to become fit.
func TestNodeIsNotUnfitDuringStartupGrace(t *testing.T) {
	fx := newFitnessFixture(t)
	fx.sentinel.Masters[0].View.State = sentinel.Unknown
	fx.expectAfter(0, "?")
	fx.expectAfter(startupGrace-time.Millisecond, "?")
	fx.expectAfter(time.Millisecond, "(state unknown)")
	fx = newFitnessFixture(t)
	fx.proxy.Listeners[0].Bound = false
	fx.expectAfter(0, "?")
	fx.proxy.Listeners[0].Bound = true
	fx.expectAfter(time.Millisecond, "")
	fx.proxy.Listeners[0].Bound = false
	fx.expectAfter(time.Millisecond, "cannot listen on")
}

// The master's machine stays preferred until another machine becomes master.
func TestLocalMasterStaysSetUntilFailover(t *testing.T) {
	fx := newFitnessFixture(t)
	if v := fx.expectAfter(0, ""); v.LocalMaster {
		t.Error("LocalMaster = true for a remote master")
	}
	fx.localAddrs = localaddr.List{netip.MustParseAddr("10.0.0.2")}
	if v := fx.expectAfter(time.Second, ""); !v.LocalMaster {
		t.Error("LocalMaster = false for a local master")
	}
	fx.setState(sentinel.Doubt, "connection refused")
	fx.master().View.Master = ""
	if v := fx.expectAfter(time.Second, "helpless"); !v.LocalMaster {
		t.Error("LocalMaster = false before another node became master")
	}
	fx.setState(sentinel.Serving, "")
	fx.master().View.Master = "10.0.0.1:6379"
	if v := fx.expectAfter(time.Second, ""); v.LocalMaster {
		t.Error("LocalMaster = true after a failover to a remote node")
	}
	other := fx.sentinel.Masters[0]
	other.View.Name, other.View.Master = "other", "10.0.0.2:6380"
	other.Reached = fx.now.Add(time.Second)
	fx.sentinel.Masters = append(fx.sentinel.Masters, other)
	fx.proxy.Listeners = append(fx.proxy.Listeners, proxy.ListenerStats{Address: "0.0.0.0:6380", Master: "other", Bound: true})
	if v := fx.expectAfter(time.Second, ""); v.LocalMaster {
		t.Error("LocalMaster = true although one of two masters is remote")
	}
}

// A stuck event loop makes the node unfit, even if everything else is healthy.
func TestUnfitWhileALoopIsStuck(t *testing.T) {
	fx := newFitnessFixture(t)
	fx.expectAfter(0, "")
	loopErr := errors.New("loop 1 of 2 does not answer")
	fx.loopErr = &loopErr
	fx.expectAfter(time.Second, "loop 1 of 2 does not answer")
	fx.loopErr = nil
	fx.expectAfter(time.Second, "")
}

// The event loops are checked repeatedly, and only the latest result counts.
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
				t.Errorf("after a check returned %v, loopErr = %v", want, got)
			}
		}
		<-time.After(loopCheckInterval) // start another check, which blocks
		synctest.Wait()
		cancel()
		synctest.Wait()
		if f.loopErr.Load() != nil {
			t.Error("cancellation was treated as a stuck loop")
		}
	})
}

// A node that never became fit is reported as unfit exactly once, with the reason.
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
	if v := <-notified; v.Standing != vip.Barred || !strings.Contains(v.Why, "no reachable Sentinel monitors it") {
		t.Errorf("fitness = %+v, want barred for lack of Sentinels", v)
	}
	cancel()
	<-done
	if len(notified) > 0 {
		t.Errorf("unexpected second notification: %+v", <-notified)
	}
}

// A port that another program has keeps the node out of the election, without the grace period of a
// partition.
func TestPortInUseBarsNode(t *testing.T) {
	const want = "barred: another program listens on the port of listener 0.0.0.0:6379"
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	_, inUse := net.Listen("tcp", other.Addr().String())
	setInUse := func(l *proxy.ListenerStats) { l.Bound, l.Error = false, inUse.Error() }

	fx := newFitnessFixture(t)
	fx.expectAfter(0, "")
	fx.proxy.Listeners = append(fx.proxy.Listeners, proxy.ListenerStats{Address: "10.0.0.5:6380", Master: "mymaster"})
	setInUse(&fx.proxy.Listeners[1])
	fx.expectAfter(time.Millisecond, "") // not on a virtual address
	setInUse(&fx.proxy.Listeners[0])
	fx.expectAfter(time.Millisecond, want)
	fx.proxy.Listeners[0].Bound = true
	fx.expectAfter(time.Millisecond, "")

	// After a reload that changes a listener's address, the old process has the port for a moment.
	fx = newFitnessFixture(t)
	setInUse(&fx.proxy.Listeners[0])
	fx.expectAfter(0, "?")
	fx.expectAfter(startupGrace, want)
}

// addLostMaster adds a master that is not served, and on which each Sentinel gives this report.
func (fx *fitnessFixture) addLostMaster(report sentinel.Report, known, sighted int) *sentinel.MasterStats {
	report.Name = "other"
	fx.sentinel.Sentinels = nil
	for range 3 {
		fx.sentinel.Sentinels = append(fx.sentinel.Sentinels, sentinel.SentinelStats{Connected: true, Masters: []sentinel.Report{report}})
	}
	fx.sentinel.Masters = append(fx.sentinel.Masters, sentinel.MasterStats{View: sentinel.View{Name: "other", State: sentinel.Doubt, Master: report.Address},
		KnownSentinels: known, SightedSentinels: sighted, NeededSentinels: known/2 + 1})
	fx.proxy.Listeners = append(fx.proxy.Listeners, proxy.ListenerStats{Address: "0.0.0.0:6380", Master: "other", Bound: true})
	return &fx.sentinel.Masters[1]
}

// Machines learn of a loss, and of its end, at different times. That must not cause a takeover.
func TestLostMasterCausesNoTakeover(t *testing.T) {
	fx := newFitnessFixture(t)
	fx.addLostMaster(sentinel.Report{Known: true, Address: "10.0.0.9:6379", Flags: "master,s_down"}, 3, 3)
	if v := fx.expectAfter(0, ""); !v.Proved.IsZero() {
		t.Errorf("a takeover is offered at once: %+v", v)
	}
	if v := fx.expectAfter(lossSettleTime, ""); !v.Proved.Equal(fx.now) {
		t.Errorf("no takeover is offered for the healthy master: %+v", v)
	}
	for _, s := range fx.sentinel.Sentinels {
		s.Masters[0].Flags = "master"
	}
	if v := fx.expectAfter(time.Second, ""); !v.Proved.IsZero() {
		t.Errorf("a takeover is offered without a master that has returned: %+v", v)
	}
	fx.expectAfter(lossSettleTime, "helpless: Redis master other")
}

func TestOnlyAMinorityIsBarred(t *testing.T) {
	fx := newFitnessFixture(t)
	fx.addLostMaster(sentinel.Report{}, 0, 0)
	fx.expectAfter(0, "")
	fx.master().CutOff = "0 of 1 replicas left"
	fx.expectAfter(time.Second, "helpless")
	fx.expectAfter(partitionGrace, "barred: Redis master mymaster")

	fx = newFitnessFixture(t) // the only master is misspelt
	fx.addLostMaster(sentinel.Report{}, 0, 0)
	fx.proxy.Listeners = fx.proxy.Listeners[1:]
	fx.expectAfter(0, "?")
	fx.expectAfter(startupGrace, "helpless: Redis master other")

	fx = newFitnessFixture(t) // the second master was stopped together with its own Sentinels
	fx.addLostMaster(sentinel.Report{}, 3, 0).CutOff = "0 of 1 replicas left"
	fx.expectAfter(0, "?")
	fx.expectAfter(startupGrace, "helpless: Redis master other")
}

func TestMisspeltMasterStaysLostWhileSentinelsAreDown(t *testing.T) {
	fx := newFitnessFixture(t)
	other := fx.addLostMaster(sentinel.Report{}, 0, 0)
	fx.expectAfter(0, "")
	fx.sentinel.Sentinels[1].Connected, fx.sentinel.Sentinels[2].Connected = false, false
	fx.expectAfter(time.Minute, "")
	other.KnownSentinels, other.SightedSentinels = 1, 1
	fx.expectAfter(time.Minute, "helpless: Redis master other")
}
