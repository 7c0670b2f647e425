//go:build sim

package sim

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/sim/simnet"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// A scenario is a scripted test in simulated time. Its clients send any bytes, and the test checks
// their replies. The world checks the loops, the Views and the shutdown.

const (
	tick         = 20 * ms // how late holdfast's loops may notice a timeout
	roundTrips   = 2 * ms  // covers the few that a reply needs
	awaitLimit   = 20 * time.Second
	tracedOnFail = 200 // lines
)

type scenario struct {
	*world
	t        *testing.T
	first    *node // the master at the start
	second   *node // its replica
	paused   *sentinelmodel.Failover
	numConns int
}

// option changes the settings of a scenario.
type option func(*settings)

// withSection adds a section to holdfast's configuration.
func withSection(yaml string) option {
	return func(s *settings) { s.sections = append(s.sections, yaml) }
}

func withMaxWait(d time.Duration) option { return withSection(fmt.Sprintf("hold: {max_wait: %v}", d)) }

// withListener adds keys to the first listener.
func withListener(keys string) option {
	return func(s *settings) { s.listeners[0] += ", " + keys }
}

// scenarioSettings returns a master, a replica, and a Sentinel that starts no failover by itself.
func scenarioSettings(mode config.Mode) settings {
	return settings{
		network:  simnet.Options{Seed: 1, Latency: 50 * time.Microsecond},
		redis:    redismodel.Options{LoadTime: ms},
		sentinel: sentinelmodel.Options{Name: masterName, Quorum: 1, DownAfter: time.Hour, FailoverTimeout: time.Hour, Period: 100 * ms, HelloDelay: 20 * ms, ConvertAfter: 200 * ms},
		nodes:    2, sentinels: 1, holdfasts: 1, loops: 1, serveStaleData: true,
		sections:  []string{"failover: {fence_timeout: 1m}", "limits: {loops: ${LOOPS}}"},
		listeners: []string{"mode: " + string(mode)},
	}
}

// runInBothModes runs a scenario with a shared and with a dedicated listener.
func runInBothModes(t *testing.T, body func(*scenario), options ...option) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(mode), func(t *testing.T) { runScenario(t, mode, body, options...) })
	}
}

// scenarioEnd is the panic that ends a failed scenario. After t.FailNow, nothing would stop holdfast.
type scenarioEnd struct{}

// runScenario calls body once holdfast serves. It logs the end of the trace if the test fails.
func runScenario(t *testing.T, mode config.Mode, body func(*scenario), options ...option) {
	s := scenarioSettings(mode)
	for _, o := range options {
		o(&s)
	}
	var trace bytes.Buffer
	result := simulate(t, s, &trace, func(w *world) {
		defer func() {
			if r := recover(); r != nil && r != (scenarioEnd{}) {
				panic(r)
			}
		}()
		w.net.Sleep(2 * time.Second) // until the Sentinels and holdfast know the replicas
		body(&scenario{world: w, t: t, first: w.nodes[0], second: w.nodes[1]})
	})
	for _, v := range result.Violations {
		t.Errorf("at %v: %s: %s", v.At, v.Check, v.Text)
	}
	if t.Failed() {
		lines := slices.Collect(strings.Lines(trace.String()))
		t.Logf("end of the trace:\n%s", strings.Join(lines[max(0, len(lines)-tracedOnFail):], ""))
	}
}

// require ends the scenario unless ok is true.
func (s *scenario) require(ok bool, format string, args ...any) {
	s.t.Helper()
	if !ok {
		s.t.Errorf("at %v: %s", s.net.Now(), fmt.Sprintf(format, args...))
		s.net.Logf("test", "FAILED: "+format, args...)
		panic(scenarioEnd{})
	}
}

// await runs the simulation until done returns true. done must not run the simulation itself.
func (s *scenario) await(what string, done func() bool) {
	s.t.Helper()
	s.require(s.net.Await(awaitLimit, done), "waited %v for %s", awaitLimit, what)
}

// retry calls attempt once in each tick until it returns true.
func (s *scenario) retry(what string, attempt func() bool) {
	s.t.Helper()
	for end := s.net.Now() + awaitLimit; !attempt(); s.net.Sleep(tick) {
		s.require(s.net.Now() < end, "waited %v for %s", awaitLimit, what)
	}
}

// expectTimeout checks that the timeout that began at start has just expired.
func (s *scenario) expectTimeout(start, timeout time.Duration) {
	s.t.Helper()
	elapsed := s.net.Now() - start
	s.require(timeout <= elapsed && elapsed <= timeout+tick+roundTrips, "%v have passed, want %v and at most one tick", elapsed, timeout)
}

// call runs f, which may use holdfast and may block, and waits for it.
func (s *scenario) call(f func()) {
	s.t.Helper()
	done := false
	s.net.Go(func() {
		f()
		s.net.Do(func() { done = true })
	})
	s.await("a call into holdfast", func() bool { return done })
}

func (s *scenario) process() *process    { return s.holdfasts[0].current }
func (s *scenario) view() *sentinel.View { return s.process().view() }

func (s *scenario) stats() (st proxy.Stats) {
	s.call(func() { st = s.process().proxy.Stats() })
	return st
}

func (s *scenario) counters() proxy.MasterStats { return s.stats().Masters[0] }

// awaitView waits until the loops have a View that matches.
func (s *scenario) awaitView(what string, matches func(*sentinel.View) bool) {
	s.t.Helper()
	s.await("a View that is "+what, func() bool { return matches(s.view()) })
	s.net.Sleep(roundTrips)
}

func (s *scenario) awaitServing(n *node) {
	s.t.Helper()
	s.awaitView("serving "+n.Host.Name, func(v *sentinel.View) bool { return v.Serving() && v.Master == n.Addr() })
}

// killMaster kills the first node, and waits until holdfast has noticed.
func (s *scenario) killMaster() {
	s.t.Helper()
	s.first.Kill()
	s.awaitView("not serving", func(v *sentinel.View) bool { return !v.Serving() })
}

// fenceMaster starts a planned failover, and pauses it before a replica is selected.
func (s *scenario) fenceMaster() {
	s.t.Helper()
	s.retry("the Sentinel to start a failover", func() bool { return s.sentinels[0].Failover() == nil })
	s.paused = s.cluster.Current()
	s.await("the election", func() bool { return s.paused.Stage == sentinelmodel.Elected })
	s.paused.Paused = true
	s.awaitView("fenced", func(v *sentinel.View) bool { return v.State == sentinel.Fenced })
}

// finishFailover continues after fenceMaster until the second node is served.
func (s *scenario) finishFailover() {
	s.t.Helper()
	s.paused.Paused = false
	s.awaitServing(s.second)
}

// abortFailover continues after fenceMaster until the first node is served again.
func (s *scenario) abortFailover() {
	s.t.Helper()
	s.paused.Abort()
	s.awaitServing(s.first)
}

// watchCommands returns a function that lists the commands with one of these names that holdfast
// has written to n since this call.
func (s *scenario) watchCommands(n *node, names ...string) func() []string {
	var streams [][]byte
	index := map[*simnet.Socket]int{}
	p := s.process().sim
	next := p.OnWrite
	p.OnWrite = func(socket *simnet.Socket, b []byte) {
		if next(socket, b); socket.RemoteAddr().String() == n.Addr() {
			if _, known := index[socket]; !known {
				index[socket], streams = len(streams), append(streams, nil)
			}
			streams[index[socket]] = append(streams[index[socket]], b...)
		}
	}
	return func() (commands []string) {
		for _, stream := range streams {
			for _, words := range decodeCommands(stream) {
				if slices.Contains(names, words[0]) {
					commands = append(commands, strings.Join(words, " "))
				}
			}
		}
		return commands
	}
}

// onNode runs a command on n without holdfast, and returns its reply.
func (s *scenario) onNode(n *node, command string) string {
	s.t.Helper()
	c := s.dialAddress(n.Addr())
	defer c.socket.Close()
	return c.do(command)
}
