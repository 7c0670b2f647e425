//go:build sim

package sim

import (
	"fmt"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/testkit/suite"
)

// withProcedures gives the scenario three nodes, three Sentinels with the periods of real ones, and
// applications whose replies the world checks.
func withProcedures(s *settings) {
	withAutomaticFailover(s)
	s.nodes, s.clients, s.switchovers = 3, 3, true
	s.redis.SyncDelay = 5 * time.Second
	s.sections[0] = "failover: {fence_timeout: 5s}"
}

func withNodes(n int) option { return func(s *settings) { s.nodes = n } }

// atEachStep runs a scenario once for each step of a procedure. body must call kill just before the
// procedure begins; holdfast then dies at the step, and starts again after d. The last run is the one
// in which the procedure ends before the step.
func atEachStep(t *testing.T, body func(s *scenario, kill func(d time.Duration)), options ...option) {
	for n, died := 1, true; died && !t.Failed(); n++ {
		died = false
		t.Run(fmt.Sprint("step ", n), func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				body(s, func(d time.Duration) {
					s.killAtStep(n, d, func(step string) {
						died = true
						t.Log("holdfast dies after", step)
					})
				})
			}, options...)
			if !died && n == 1 {
				t.Error("holdfast takes no step")
			}
		})
	}
}

// startApplications returns when they have written something, and keeps them busy.
func (s *scenario) startApplications() {
	s.startClients()
	s.hurryClients(time.Second)
	s.net.Sleep(400 * ms)
	s.dial().doExpect("SET k v", replyOK)
}

// expectRecovery checks that there is one master again, and that every client is served.
func (s *scenario) expectRecovery() {
	s.winding = true
	s.checkProgress()
	s.require(s.idle, "the cluster does not recover")
	s.dial().doExpect("GET k", bulkReply("v"))
}

func (s *scenario) expectNoLostWrite() {
	s.t.Helper()
	for _, cmd := range s.commands {
		if run := cmd.answeredBy; run != nil && run.Entry != nil {
			s.require(s.master().Has(run.Entry), "%v was acknowledged, and the last master lacks it", cmd)
		}
	}
}

// switchOver runs a switchover until it ends or its process dies.
func (s *scenario) switchOver(lateDemotion bool) *switchover {
	s.t.Helper()
	p, run := s.process(), s.startSwitchover(s.holdfasts[0], lateDemotion)
	s.require(s.net.Await(time.Minute, func() bool { return run.done || p.killed }), "the switchover does not end")
	return run
}

// failures end a failover between the selection and the promotion.
var failures = map[string]func(*scenario, *sentinelmodel.Failover){
	"leader dies": func(s *scenario, f *sentinelmodel.Failover) { s.killSentinel(f.Leader, 10*time.Second) },
	"selected replica dies": func(s *scenario, f *sentinelmodel.Failover) {
		s.killNode(f.New.(*node), 10*time.Second, redismodel.AppendOnly)
	},
}

// failNextFailover causes a failure once holdfast has learned which replica is selected.
func (s *scenario) failNextFailover(failure func(*scenario, *sentinelmodel.Failover)) {
	s.whenSelected(func(f *sentinelmodel.Failover) { s.net.After(10*ms, func() { failure(s, f) }) })
}

// killDuring calls kill now or, with a failure, at the next selection of a replica. The steps before
// that are the same as without the failure.
func (s *scenario) killDuring(failure func(*scenario, *sentinelmodel.Failover), kill func()) {
	if failure == nil {
		kill()
		return
	}
	s.failNextFailover(failure)
	fail := s.afterSelection
	s.afterSelection = func(f *sentinelmodel.Failover) {
		fail(f)
		kill()
	}
}

func TestSwitchoversNeedNoFullCopy(t *testing.T) {
	for _, nodes := range []int{2, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				s.startApplications()
				before := s.fullCopies()
				for range 3 {
					err := s.switchOver(false).err
					s.require(err == nil, "the switchover fails: %v", err)
					s.await("a healthy cluster", s.healthy)
					s.net.Sleep(2 * time.Second) // until holdfast knows that
				}
				s.expectRecovery()
				s.expectNoLostWrite()
				s.require(s.fullCopies() == before, "%d full copies", s.fullCopies()-before)
			}, withProcedures, withNodes(nodes))
		})
	}
}

// The old master is a master again within fence_timeout, long before the Sentinels would replace it.
func TestFailedSwitchoverUndoesDemotion(t *testing.T) {
	for name, failure := range failures {
		t.Run(name, func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				s.startApplications()
				s.failNextFailover(func(s *scenario, f *sentinelmodel.Failover) {
					if s.first.IsMaster() {
						t.Error("the old master is not demoted before the promotion")
					}
					failure(s, f)
				})
				s.require(s.switchOver(false).err != nil, "the switchover reports success")
				s.awaitServing(s.first)
				waited := s.net.Now() - s.sentRequests[0].at
				s.require(waited < s.fenceTimeout()+time.Second, "the old master is served %v after the request", waited)
				s.expectRecovery()
				s.expectNoLostWrite()
			}, withProcedures)
		})
	}
}

func TestHoldfastDiesAtEachStepOfSwitchover(t *testing.T) {
	suite.Slow(t)
	run := func(name string, failure func(*scenario, *sentinelmodel.Failover), options ...option) {
		t.Run(name, func(t *testing.T) {
			atEachStep(t, func(s *scenario, kill func(time.Duration)) {
				s.startApplications()
				s.killDuring(failure, func() { kill(20 * ms) })
				s.switchOver(false)
				s.afterStep = nil
				s.net.Sleep(time.Second) // the failover goes on without holdfast
				s.expectRecovery()
				s.expectNoLostWrite()
			}, append([]option{withProcedures}, options...)...)
		})
	}
	run("three nodes", nil)
	run("two nodes", nil, withNodes(2))
	for name, failure := range failures {
		run(name, failure)
	}
}
