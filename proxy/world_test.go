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
	"holdfast/internal/redistest"
	"holdfast/internal/suite"
	"holdfast/sentinel"
)

// patience bounds everything that a test waits for. It is no measure: what is
// waited for normally happens at once.
const patience = 20 * time.Second

// mode is the mode of the listeners of all tests that do not choose one. The
// suite runs them once more with HOLDFAST_TEST_MODE=dedicated.
var mode = config.Mode(cmp.Or(os.Getenv("HOLDFAST_TEST_MODE"), "shared"))

const masterName = "mymaster"

// world is a proxy that one scripted Sentinel tells who is master, or the real
// ones of a cluster. The nodes are the test's own, real or scripted.
type world struct {
	t        testing.TB
	ctx      context.Context
	sentinel *redistest.ScriptedSentinel // nil in front of a real cluster
	group    *sentinel.Group
	tracker  *sentinel.Tracker
	p        *Proxy
	addr     string // of the first listener
	epoch    uint64
	cfg      *config.Config
	inherits map[string]*os.File // listening sockets of a predecessor
	stop     func()              // begins the drain; Run has returned when it has
	clients  []*client
	nodes    []*redistest.ScriptedNode // cut at the end, because they may hang
}

// newWorld starts it in front of master and waits until that is served. At the
// test's end the books of the proxy must balance and nothing of it may be left.
func newWorld(t testing.TB, master string, overrides ...func(*config.Config)) *world {
	t.Helper()
	scripted := redistest.NewScriptedSentinel(t)
	scripted.Update(func(st *redistest.SentinelState) {
		st.Masters[masterName] = &redistest.MasterState{Addr: master, Epoch: 1, Quorum: 1, Fields: map[string]string{}}
	})
	env := watch(t, []string{scripted.Addr()}, overrides...)
	env.sentinel, env.epoch = scripted, 1
	env.serving(master)
	if err := scripted.AwaitSubscriber(env.ctx, "*"); err != nil { // else the first event may come too early
		t.Fatal(err)
	}
	return env
}

// watch starts a proxy that follows these Sentinels.
func watch(t testing.TB, sentinels []string, overrides ...func(*config.Config)) *world {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 15*patience)
	t.Cleanup(cancel)
	env := &world{t: t, ctx: ctx}
	cfg := config.Default()
	cfg.Sentinel.Addresses = sentinels
	cfg.Sentinel.PollInterval = config.Duration(100 * time.Millisecond)
	cfg.Limits.Loops = 1
	cfg.Drain.Timeout = config.Duration(2 * time.Second)
	lc := config.DefaultListener()
	lc.Address, lc.Master, lc.Mode = "127.0.0.1:0", masterName, ""
	suite.Uses(t, suite.TLS)
	if secured {
		lc.TLS = serverTLS()
		cfg.Redis.TLS, cfg.Sentinel.TLS = towards(t), towards(t)
	}
	cfg.Listeners = []config.Listener{lc}
	for _, override := range overrides {
		override(&cfg)
	}
	for i := range cfg.Listeners {
		if l := &cfg.Listeners[i]; l.Mode == "" {
			l.Mode = mode
			suite.Uses(t, suite.Mode)
		}
	}
	env.run(&cfg)
	return env
}

// run starts the Sentinel group and the proxy, and has both ended and checked at
// the test's end.
func (env *world) run(cfg *config.Config) {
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
	env.p, env.cfg = p, cfg
	p.Inherit(env.inherits)
	if _, isBenchmark := t.(*testing.B); !isBenchmark {
		p.afterRound = env.stateIsThere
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
		for _, n := range env.nodes {
			n.CloseConns()
		}
		if env.inherits == nil { // its predecessors still end, and the first looks for all
			env.checkNoLeaks(ignoreExisting, descriptors)
		}
	})
	t.Cleanup(env.conserved) // is called first; if it fails for good the above is still done
	eventually(t, "the listeners to be bound", func() bool {
		for i, st := range p.Stats().Listeners {
			switch {
			case !st.Bound && st.Error == "":
				return false
			case st.Bound && cfg.Listeners[i].TLS.On():
				fronts.Store(st.Address, true)
				t.Cleanup(func() { fronts.Delete(st.Address) })
			}
		}
		env.addr = p.Stats().Listeners[0].Address
		return true
	})
}

// eventually looks until it holds; a test that waits for something has no other
// way than an event's own channel or this.
func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(patience); !cond(); <-tick.C {
		if time.Now().After(deadline) {
			t.Fatalf("waited %v in vain for %s", patience, what)
		}
	}
}

// long is for a test that takes seconds on any machine, because holdfast waits so long.
func long(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for seconds")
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

// checkNoLeaks fails if the proxy has left a goroutine or a descriptor behind. The
// scripted servers learn from their sockets that it has gone; on a busy machine
// that takes longer than the half second in which goleak gives up.
func (env *world) checkNoLeaks(ignoreExisting goleak.Option, descriptors map[string]string) {
	t := env.t
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(patience); ; <-tick.C {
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
			t.Errorf("%d descriptors are left: %q; goroutines: %v", len(leaked), leaked, goroutines)
			return
		}
	}
}

// believe waits for a View that is as wanted.
func (env *world) believe(what string, match func(*sentinel.View) bool) *sentinel.View {
	env.t.Helper()
	for deadline := time.After(patience); ; {
		v := env.tracker.View()
		if match(v) {
			return v
		}
		select {
		case <-v.Superseded():
		case <-deadline:
			env.t.Fatalf("the View did not become %s: it is %+v", what, v)
		}
	}
}

// serving waits until addr is served.
func (env *world) serving(addr string) {
	env.t.Helper()
	v := env.believe("serving "+addr, func(v *sentinel.View) bool { return v.Serving() && v.Master == addr })
	if sparesAbout {
		env.leaveSpares(v)
	}
}

// move makes another node the master, as a Sentinel does that follows a
// failover, and waits until holdfast serves it.
func (env *world) move(to string) {
	env.t.Helper()
	env.name(to)
	env.serving(to)
}

// name has the Sentinel name another master under the next epoch.
func (env *world) name(to string) {
	env.epoch++
	env.setStage("")
	env.sentinel.SwitchMaster(masterName, to, env.epoch)
}

// fence lets the Sentinel lead a failover that is about to promote somebody.
func (env *world) fence() {
	env.t.Helper()
	env.setStage("select_slave")
	host, port, _ := strings.Cut(env.master(), ":")
	payload := "master " + masterName + " " + host + " " + port
	env.sentinel.Publish("+new-epoch", fmt.Sprint(env.epoch+1))
	env.sentinel.Publish("+try-failover", payload)
	env.sentinel.Publish("+elected-leader", payload)
	env.sentinel.Publish("+failover-state-select-slave", payload)
	env.believe("fenced", func(v *sentinel.View) bool { return v.State == sentinel.Fenced })
}

// abort ends that failover without a promotion.
func (env *world) abort() {
	env.t.Helper()
	master := env.master()
	env.setStage("")
	host, port, _ := strings.Cut(master, ":")
	env.sentinel.Publish("-failover-abort-no-good-slave", "master "+masterName+" "+host+" "+port)
	env.serving(master)
}

func (env *world) setStage(state string) {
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

// master is whom the Sentinel names.
func (env *world) master() (addr string) {
	env.sentinel.Update(func(st *redistest.SentinelState) { addr = st.Masters[masterName].Addr })
	return addr
}

// onLoop runs f on the loop's goroutine and waits for it.
func (env *world) onLoop(l *loop, f func(*loop)) {
	env.t.Helper()
	done := make(chan struct{})
	if !l.post(func(l *loop) { f(l); close(done) }) {
		return
	}
	select {
	case <-done:
	case <-time.After(patience):
		env.t.Fatal("a loop does not read its mail")
	}
}

// settled returns when the loops have finished what they are at: a client may have its reply before that
// is counted.
func (env *world) settled() {
	env.t.Helper()
	for _, l := range env.p.loops {
		env.onLoop(l, func(*loop) {})
	}
}

// counters are those of the only master.
func (env *world) counters() Counters {
	env.t.Helper()
	env.settled()
	return env.p.Stats().Masters[0].Counters
}

// applied waits until the first loop has the tracker's View.
func (env *world) applied() {
	env.t.Helper()
	eventually(env.t, "the loop to have the View", func() (applied bool) {
		env.onLoop(env.p.loops[0], func(l *loop) { applied = l.backends[0].view == env.tracker.View() })
		return applied
	})
}
