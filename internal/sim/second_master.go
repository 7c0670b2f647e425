//go:build sim

package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/sim/simnet"
)

// A second master shares only the Sentinels and the holdfasts with the first. The other checks do not
// know of it, so its faults excuse nothing for the clients of the first.

const (
	secondName     = "m2" // begins with masterName, which a careless comparison would match
	secondPort     = firstPort - 1
	secondPassword = "second-password"
	secondNetwork  = "10.0.4."
)

type secondMaster struct {
	w         *world
	nodes     []*redismodel.Node
	cluster   *sentinelmodel.Cluster
	sentinels []*sentinelmodel.Sentinel
	clients   []*secondClient
	runs      map[string]int // of each write, by value
	faultEnd  time.Duration  // of its last fault; never until all holdfasts serve it again
	finished  bool           // its clients send no more
}

var secondMasterFaults = []fault{
	{"fail over the second master", func(w *world) bool { return w.other.inject(w.other.failOver) }},
	{"kill the second master", func(w *world) bool { return w.other.inject(w.other.kill) }},
	{"remove the second master", func(w *world) bool { return w.other.inject(w.other.remove) }},
}

func (s *settings) addSecondMaster(r *simnet.Rand) {
	s.secondListener = simnet.Pick(r, "mode: shared", "mode: shared, reads: replicas", "mode: dedicated")
	if !r.OneIn(4) {
		s.faults = append(s.faults, simnet.Pick(r, secondMasterFaults...))
	}
}

func (s *settings) secondListenerYAML(host *simnet.Host) string {
	return fmt.Sprintf("  - {address: %s, master: %s, max_wait: 1m, trust: true, redis: {username: %s, password: %s}, %s}",
		host.Addr(secondPort), secondName, holdfastUser, secondPassword, s.secondListener)
}

func (w *world) startSecondMaster() {
	if w.secondListener == "" {
		return
	}
	opts := w.sentinel
	opts.Name = secondName
	m := &secondMaster{w: w, cluster: sentinelmodel.NewCluster(w.net, opts), runs: map[string]int{}}
	servers := redismodel.NewCluster(w.net, redismodel.Options{LoadTime: ms, OnExecute: m.onExecute})
	for i := range 2 {
		n := servers.AddNode(w.net.AddHost(fmt.Sprint("second", i+1), fmt.Sprint(secondNetwork, i+1)))
		n.SetUser(holdfastUser, secondPassword)
		m.cluster.AddNode(n.Host, n, n.Priority)
		m.nodes = append(m.nodes, n)
	}
	w.other, m.sentinels = m, m.cluster.ShareSentinels(w.cluster)
	w.net.Await(10*time.Second, m.healthy)
}

// concernsSecondMaster reports whether a request of holdfast is only about the second master.
func concernsSecondMaster(s *simnet.Socket, request string) bool {
	return strings.HasPrefix(s.RemoteAddr().String(), secondNetwork) ||
		strings.Contains(request, "\n"+secondName+"\r") && !strings.Contains(request, "\n"+masterName+"\r")
}

func (m *secondMaster) master() *redismodel.Node { return m.cluster.Master().(*redismodel.Node) }

// healthy reports whether every holdfast can learn of a master that its replica follows.
func (m *secondMaster) healthy() bool {
	return m.cluster.Settled() && m.w.sentinelsRespond() &&
		!slices.ContainsFunc(m.nodes, func(n *redismodel.Node) bool { return !n.Responsive() || !n.IsMaster() && !n.LinkUp() }) &&
		!slices.ContainsFunc(m.sentinels, func(s *sentinelmodel.Sentinel) bool {
			return s.LackedReplicas(m.w.net.Now()) || slices.ContainsFunc(m.w.holdfasts, func(h *holdfast) bool { return !h.host.Reaches(s.Host) })
		})
}

func (m *secondMaster) servedBy(p *process) bool {
	if p.group == nil || p.killed {
		return false
	}
	v := p.group.Tracker(secondName).View()
	return v.Serving() && v.Master == m.master().Addr() && v.RunID == m.master().RunID()
}

// inject begins a fault, which lasts until the cluster has been healthy and served for a second.
func (m *secondMaster) inject(begin func() bool) bool {
	if m.faultEnd == never || !m.healthy() || !begin() {
		return false
	}
	m.faultEnd = never
	unservedAt := m.w.net.Now()
	m.w.poll(func() bool {
		if now := m.w.net.Now(); !m.healthy() || slices.ContainsFunc(m.w.holdfasts, func(h *holdfast) bool { return !m.servedBy(h.current) }) {
			unservedAt = now
		} else if now-unservedAt > time.Second {
			m.faultEnd = now
		}
		return m.faultEnd != never
	})
	return true
}

func (m *secondMaster) failOver() bool {
	return simnet.Pick(m.w.rand, m.sentinels...).Failover() == nil
}

func (m *secondMaster) kill() bool {
	n := m.master()
	n.Kill()
	m.w.net.After(m.w.faultLength(), func() { n.Start(redismodel.AppendOnly) })
	return true
}

// remove makes all Sentinels forget the master, which may also be stopped.
func (m *secondMaster) remove() bool {
	d := m.w.faultLength()
	for _, s := range m.sentinels {
		m.w.removeMaster(s, d)
	}
	return m.w.rand.OneIn(2) || m.kill()
}
