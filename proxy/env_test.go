package proxy

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"go.uber.org/goleak"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel"
)

// testTimeout limits every wait in a test. It is not a performance target: the awaited event
// normally happens immediately.
const testTimeout = 20 * time.Second

// defaultListenerMode is the listener mode of tests that do not choose one. The suite runs them
// again with HOLDFAST_TEST_MODE=dedicated.
var defaultListenerMode = config.Mode(cmp.Or(os.Getenv("HOLDFAST_TEST_MODE"), "shared"))

const masterName = "mymaster"

// testEnv is a running proxy that learns its master from one scripted Sentinel, or from the real
// Sentinels of a cluster. The test provides the nodes, real or scripted.
type testEnv struct {
	t                testing.TB
	ctx              context.Context
	sentinel         *redistest.ScriptedSentinel // nil with a real cluster
	group            *sentinel.Group
	tracker          *sentinel.Tracker
	proxy            *Proxy
	addr             string // address of the first listener
	epoch            uint64
	cfg              *config.Config
	inheritedSockets map[string]*os.File // listening sockets of a predecessor
	stop             func()              // starts the drain and waits for Run to return
	clients          []*client
	scriptedNodes    []*redistest.ScriptedNode // disconnected at cleanup, because their handlers may hang
}

// newTestEnv starts a proxy in front of master and waits until it is serving. At the end of the
// test, the proxy's accounting must balance and nothing may have leaked.
func newTestEnv(t testing.TB, master string, overrides ...func(*config.Config)) *testEnv {
	t.Helper()
	scripted := redistest.NewScriptedSentinel(t)
	scripted.Update(func(st *redistest.SentinelState) {
		st.Masters[masterName] = &redistest.MasterState{Addr: master, Epoch: 1, Quorum: 1, Fields: map[string]string{}}
	})
	env := newTestEnvWithSentinels(t, []string{scripted.Addr()}, overrides...)
	env.sentinel, env.epoch = scripted, 1
	env.waitUntilServing(master)
	if err := scripted.AwaitSubscriber(env.ctx, "*"); err != nil { // Otherwise the proxy could miss the first event.
		t.Fatal(err)
	}
	return env
}

// newTestEnvWithSentinels starts a proxy that follows the given Sentinels.
func newTestEnvWithSentinels(t testing.TB, sentinels []string, overrides ...func(*config.Config)) *testEnv {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 15*testTimeout)
	t.Cleanup(cancel)
	env := &testEnv{t: t, ctx: ctx}
	cfg := config.Default()
	cfg.Sentinel.Addresses = sentinels
	cfg.Sentinel.PollInterval = config.Duration(100 * time.Millisecond)
	cfg.Limits.Loops = 1
	cfg.Drain.Timeout = config.Duration(2 * time.Second)
	lc := config.DefaultListener()
	lc.Address, lc.Master, lc.Mode = "127.0.0.1:0", masterName, ""
	suite.Uses(t, suite.TLS)
	if tlsEverywhere {
		lc.TLS = serverTLS()
		cfg.Redis.TLS, cfg.Sentinel.TLS = upstreamTLS(t), upstreamTLS(t)
	}
	cfg.Listeners = []config.Listener{lc}
	for _, override := range overrides {
		override(&cfg)
	}
	for i := range cfg.Listeners {
		if l := &cfg.Listeners[i]; l.Mode == "" {
			l.Mode = defaultListenerMode
			suite.Uses(t, suite.Mode)
		}
	}
	env.start(&cfg)
	return env
}

// start starts the Sentinel group and the proxy. Both are stopped and checked at the end of the
// test.
func (env *testEnv) start(cfg *config.Config) {
	t := env.t
	t.Helper()
	ignoreExisting, descriptors := goleak.IgnoreCurrent(), openDescriptors(t)
	log := zerolog.Nop()
	if _, isFuzz := t.(*testing.F); testing.Verbose() && !isFuzz {
		log = zerolog.New(zerolog.NewTestWriter(t)).Level(zerolog.DebugLevel)
	}
	group := sentinel.New(cfg.Sentinel, cfg.Failover, cfg.Masters(), cfg.Redis.TLS, log)
	env.group, env.tracker = group, group.Tracker(masterName)
	p, err := New(cfg, group, log)
	if err != nil {
		t.Fatal(err)
	}
	env.proxy, env.cfg = p, cfg
	p.Inherit(env.inheritedSockets)
	if _, isBenchmark := t.(*testing.B); !isBenchmark {
		p.afterRound = func(l *loop) {
			if err := l.check(); err != nil {
				t.Error(err)
			}
		}
	}
	groupCtx, stopGroup := context.WithCancel(context.Background())
	proxyCtx, stopProxy := context.WithCancel(context.Background())
	var groupWG, proxyWG sync.WaitGroup
	groupWG.Go(func() { group.Run(groupCtx) })
	proxyWG.Go(func() { p.Run(proxyCtx) })
	env.stop = func() {
		stopProxy()
		proxyWG.Wait()
	}
	t.Cleanup(func() {
		for _, c := range env.clients {
			c.nc.Close()
		}
		env.stop()
		stopGroup()
		groupWG.Wait()
		env.checkStateAfterShutdown()
		for _, n := range env.scriptedNodes {
			n.CloseConns()
		}
		if env.inheritedSockets == nil { // With predecessors still running, the first environment checks all for leaks.
			env.checkNoLeaks(ignoreExisting, descriptors)
		}
	})
	t.Cleanup(env.checkAccounting) // This runs first; the cleanup above runs even if it fails fatally.
	eventually(t, "the listeners to be bound", func() bool {
		for i, st := range p.Stats().Listeners {
			switch {
			case !st.Bound && st.Error == "":
				return false
			case st.Bound && cfg.Listeners[i].TLS.On():
				tlsListenerAddrs.Store(st.Address, true)
				t.Cleanup(func() { tlsListenerAddrs.Delete(st.Address) })
			}
		}
		env.addr = p.Stats().Listeners[0].Address
		return true
	})
}

// eventually polls cond until it is true, and fails the test after testTimeout. Tests must wait
// either this way or on an event's own channel.
func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(testTimeout); !cond(); <-tick.C {
		if time.Now().After(deadline) {
			t.Fatalf("timed out after %v waiting for %s", testTimeout, what)
		}
	}
}

// skipIfShort skips, in short mode, a test that takes seconds on any machine because of holdfast's
// own timeouts.
func skipIfShort(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
}

func openDescriptors(t testing.TB) map[string]string {
	t.Helper()
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	open := map[string]string{}
	for _, e := range entries {
		if target, err := os.Readlink("/proc/self/fd/" + e.Name()); err == nil {
			open[e.Name()] = target
		}
	}
	return open
}

// checkNoLeaks fails the test if the proxy has leaked a goroutine or a descriptor. It retries
// because the scripted servers must first notice that their connections are closed, which on a busy
// machine takes longer than the half second that goleak waits.
func (env *testEnv) checkNoLeaks(ignoreExisting goleak.Option, descriptors map[string]string) {
	t := env.t
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(testTimeout); ; <-tick.C {
		goroutines := goleak.Find(ignoreExisting)
		var leaked []string
		for fd, target := range openDescriptors(t) {
			if descriptors[fd] == "" {
				leaked = append(leaked, fd+" "+target)
			}
		}
		if goroutines == nil && len(leaked) == 0 {
			return
		}
		if time.Now().After(deadline) {
			t.Errorf("%d leaked descriptors: %q; leaked goroutines: %v", len(leaked), leaked, goroutines)
			return
		}
	}
}

// waitForView waits for a View for which match is true, and returns it.
func (env *testEnv) waitForView(what string, match func(*sentinel.View) bool) *sentinel.View {
	env.t.Helper()
	for deadline := time.After(testTimeout); ; {
		v := env.tracker.View()
		if match(v) {
			return v
		}
		select {
		case <-v.Superseded():
		case <-deadline:
			env.t.Fatalf("timed out waiting for the View to be %s; last View: %+v", what, v)
		}
	}
}

// waitForServingView waits until the tracker's View is serving with addr as the master. The loops
// may not have it yet.
func (env *testEnv) waitForServingView(addr string) *sentinel.View {
	env.t.Helper()
	return env.waitForView("serving "+addr, func(v *sentinel.View) bool { return v.Serving() && v.Master == addr })
}

// waitUntilServing waits until holdfast serves addr, so that the next command is not held.
func (env *testEnv) waitUntilServing(addr string) {
	env.t.Helper()
	v := env.waitForServingView(addr)
	env.waitForViewApplied()
	if seedSpares {
		env.addSpares(v)
	}
}

// switchMaster has the Sentinel announce a new master, as after a failover led by another Sentinel,
// and waits until holdfast serves it.
func (env *testEnv) switchMaster(to string) {
	env.t.Helper()
	env.announceMaster(to)
	env.waitUntilServing(to)
}

// announceMaster has the Sentinel announce a new master under the next epoch.
func (env *testEnv) announceMaster(to string) {
	env.epoch++
	env.setFailoverState("")
	env.sentinel.SwitchMaster(masterName, to, env.epoch)
}

// fenceMaster has the Sentinel lead a failover up to the selection of a replica, and waits until
// the View is fenced.
func (env *testEnv) fenceMaster() {
	env.t.Helper()
	env.setFailoverState("select_slave")
	host, port, _ := strings.Cut(env.masterAddr(), ":")
	payload := "master " + masterName + " " + host + " " + port
	env.sentinel.Publish("+new-epoch", fmt.Sprint(env.epoch+1))
	env.sentinel.Publish("+try-failover", payload)
	env.sentinel.Publish("+elected-leader", payload)
	env.sentinel.Publish("+failover-state-select-slave", payload)
	env.waitForView("fenced", func(v *sentinel.View) bool { return v.State == sentinel.Fenced })
}

// abortFailover ends the failover started by fenceMaster without a promotion.
func (env *testEnv) abortFailover() {
	env.t.Helper()
	master := env.masterAddr()
	env.setFailoverState("")
	host, port, _ := strings.Cut(master, ":")
	env.sentinel.Publish("-failover-abort-no-good-slave", "master "+masterName+" "+host+" "+port)
	env.waitUntilServing(master)
}

func (env *testEnv) setFailoverState(state string) {
	env.sentinel.Update(func(st *redistest.SentinelState) {
		m := st.Masters[masterName]
		delete(m.Fields, "failover-state")
		m.Flags = "master"
		if state != "" {
			m.Fields["failover-state"] = state
			m.Flags = "master,failover_in_progress"
		}
	})
}

// masterAddr returns the master's address according to the Sentinel.
func (env *testEnv) masterAddr() (addr string) {
	env.sentinel.Update(func(st *redistest.SentinelState) { addr = st.Masters[masterName].Addr })
	return addr
}

// runOnLoop runs f on the loop's goroutine and waits for it.
func (env *testEnv) runOnLoop(l *loop, f func(*loop)) {
	env.t.Helper()
	done := make(chan struct{})
	if !l.post(func(l *loop) { f(l); close(done) }) {
		return
	}
	select {
	case <-done:
	case <-time.After(testTimeout):
		env.t.Fatal("the loop did not run the posted task")
	}
}

// syncLoops waits until every loop has finished its current work. A client may receive a reply
// before the loop has counted it.
func (env *testEnv) syncLoops() {
	env.t.Helper()
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(*loop) {})
	}
}

// counters returns the counters of the first master.
func (env *testEnv) counters() Counters {
	env.t.Helper()
	env.syncLoops()
	return env.proxy.Stats().Masters[0].Counters
}

// waitForViewApplied waits until all loops have applied the current View of the first listener.
func (env *testEnv) waitForViewApplied() {
	env.t.Helper()
	for _, l := range env.proxy.loops {
		eventually(env.t, "the loop to apply the View", func() (applied bool) {
			env.runOnLoop(l, func(l *loop) { applied = l.backends[0].view == l.backends[0].master.tracker.View() })
			return applied
		})
	}
}
