package machine

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/suite"
)

// FuzzMachine feeds arbitrary input sequences to a state machine and checks its invariants against
// an independent model.
func FuzzMachine(f *testing.F) {
	for seed := range uint64(8) {
		f.Add(randomBytes(seed, 300))
	}
	f.Fuzz(func(t *testing.T, data []byte) { runInputs(t, data) })
}

// A poll that started before a Sentinel aborted its failover does not raise the fence again.
func TestPollStartedBeforeAbortDoesNotFence(t *testing.T) {
	s := newScenario(t)
	s.play("0 watch s1\n0 A replies master replicas 1\n0 s1 reports A epoch 1 replicas B\n" +
		"5000 s1 event +try-failover\n5040 s1 event +elected-leader\n5040 s1 reports A epoch 1 failover-state select_slave replicas B\n5100 wait\n")
	if s.m.view.State != Fenced {
		t.Fatalf("View = %+v, want Fenced", s.m.view)
	}
	poll := s.m.sentinels["s1"].report
	poll.StartedAt = s.now.Add(time.Millisecond)
	s.m.Step(s.now.Add(2*time.Millisecond), Event{Via: "s1", ID: "s1", ReceivedAt: s.now.Add(2 * time.Millisecond), Kind: "-failover-abort-no-good-slave"})
	poll.ReceivedAt = s.now.Add(3 * time.Millisecond)
	s.m.Step(poll.ReceivedAt, poll)
	if !s.m.view.Serving() {
		t.Errorf("View = %+v, want Serving", s.m.view)
	}
}

// A selected replica is promoted one tick later at the earliest. That delay does not apply if the
// election and the selection arrive together, or once the leader reports that it has started the
// promotion.
func TestFencedViewHasEarliestPromotionTime(t *testing.T) {
	for selectedMs, want := range map[int]time.Duration{5115: minPromotionDelay, 5042: 0} {
		s := newScenario(t)
		s.play(fmt.Sprintf("0 watch s1\n0 A replies master replicas 1\n0 s1 reports A epoch 1 replicas B\n"+
			"5040 s1 reports A epoch 1 failover-state select_slave replicas B\n5040 s1 event +elected-leader\n%d s1 event +selected-slave B\n", selectedMs))
		if got := s.m.view.Overtaken.Sub(s.now); s.m.view.State != Fenced || got != want {
			t.Errorf("selected %d ms after the election: earliest promotion in %v; View: %+v", selectedMs-5040, got, s.m.view)
		}
		s.play(fmt.Sprintf("%d s1 event +failover-state-wait-promotion B\n", selectedMs+10))
		if got := s.m.view.Overtaken; got.After(s.now) {
			t.Errorf("the promotion has started, but Overtaken is %v in the future", got.Sub(s.now))
		}
	}
}

// TestMachineProperties runs the checks of FuzzMachine on many random inputs.
func TestMachineProperties(t *testing.T) {
	suite.Slow(t)
	suite.NoRace(t)
	runs := uint64(3000)
	if testing.Short() {
		runs = 300
	}
	for seed := range runs {
		runInputs(t, randomBytes(seed, 400))
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func randomBytes(seed uint64, n int) []byte {
	r := rand.New(rand.NewPCG(seed, 7))
	data := make([]byte, n)
	for i := range data {
		data[i] = byte(r.Uint32())
	}
	return data
}

// fuzzInput turns bytes into random choices. It yields zeros once the bytes are used up.
type fuzzInput []byte

func (in *fuzzInput) intN(n int) int {
	if len(*in) == 0 {
		return 0
	}
	c := int((*in)[0]) % n
	*in = (*in)[1:]
	return c
}

// invariantChecker records the inputs of a state machine and checks its outputs.
type invariantChecker struct {
	t           *testing.T
	m           *Machine
	now         time.Time
	sentinels   int
	manualFence ManualFence
	overdue     map[string]bool   // by Sentinel
	maxReplicas map[string]int    // by node, the highest replica count seen
	lastReport  map[string]Report // by Sentinel
	lastProbe   map[string]Probe  // by node
	oldMasters  map[string]uint64 // the epoch in which each was replaced
	demoted     map[string]bool   // old masters that have since been seen as replicas
	servedEpoch uint64            // epoch of the last serving View
	last        View
	log         []string
}

func nodeAddr(i int) string { return fmt.Sprintf("10.0.0.%d:6379", i+1) }

func runInputs(t *testing.T, data []byte) {
	in := fuzzInput(data)
	c := &invariantChecker{
		t: t, now: time.Unix(1e9, 0), sentinels: 1 + in.intN(5),
		overdue: make(map[string]bool), maxReplicas: make(map[string]int),
		lastReport: make(map[string]Report), lastProbe: make(map[string]Probe),
		oldMasters: make(map[string]uint64), demoted: make(map[string]bool),
	}
	opts := Options{
		Release: config.Confirmed, FenceTimeout: 2 * time.Second, RequireQuorum: in.intN(4) == 0,
		PollInterval: time.Second, Timeout: time.Second,
	}
	if in.intN(2) == 0 {
		opts.Release = config.Promoted
	}
	opts.DemoteOldMaster = in.intN(2) == 0
	c.m = New("mymaster", opts, c.now)
	c.last = c.m.view
	var members []Member
	for i := range c.sentinels {
		members = append(members, Member{Addr: fmt.Sprintf("s%d", i), Configured: true})
	}
	c.m.Step(c.now, Members(members))
	for len(in) > 0 && !t.Failed() {
		c.now = c.now.Add([]time.Duration{0, 1, 5, 50, 300, 900, 2500, 6000}[in.intN(8)] * time.Millisecond)
		c.feedInput(&in)
		c.check()
	}
	if t.Failed() {
		for _, line := range c.log[max(0, len(c.log)-40):] {
			t.Log(line)
		}
	}
}

// feedInput generates one input and passes it to the state machine. Most reports are plausible, so
// that interesting states are reached.
func (c *invariantChecker) feedInput(in *fuzzInput) {
	id := fmt.Sprintf("s%d", in.intN(c.sentinels))
	node := nodeAddr(in.intN(3))
	switch in.intN(10) {
	case 9:
		fence := ManualFence{}
		if in.intN(2) == 0 {
			fence = ManualFence{Addr: c.m.addr, Deadline: c.now.Add(time.Second)}
		}
		c.manualFence = fence
		c.logf("manual fence %+v", fence)
		c.m.Step(c.now, fence)
	case 8:
		c.overdue[id] = true
		c.logf("%s is overdue", id)
		c.m.Step(c.now, MissedPoll{id, c.now})
	case 0, 1, 2:
		c.feedReport(in, id, node)
	case 3, 4:
		c.feedProbe(in)
	case 5, 6:
		kinds := []string{
			"+new-epoch", "+try-failover", "+elected-leader", "+selected-slave", "+promoted-slave",
			"+switch-master", "-failover-abort-no-good-slave", "+sdown", EventSubscribed, "+failover-state-wait-promotion",
		}
		e := Event{Via: id, ID: id, ReceivedAt: c.now, Kind: kinds[in.intN(len(kinds))], InstanceType: "slave", Node: node, Name: "mymaster"}
		if e.Kind == "+new-epoch" {
			e.Epoch = c.m.epoch + uint64(in.intN(3))
		}
		delete(c.overdue, id)
		if e.isAbort() {
			c.manualFence = ManualFence{}
		}
		c.logf("event %s %s %s %d", id, e.Kind, node, e.Epoch)
		c.m.Step(c.now, e)
		if failoverEpoch := c.m.sentinels[id].failoverEpoch; isPromotionImminent(e.failoverState()) && e.Node != c.m.addr && (failoverEpoch == 0 || failoverEpoch > c.m.epoch) {
			if c.m.view.Serving() {
				c.t.Errorf("still serving after %s", e.Kind)
			}
		}
	case 7:
		if d, at := c.m.nextDemotion(); d.OldMaster != "" && !at.After(c.now) {
			out := DemotionResult{Demotion: d, Demoted: in.intN(2) == 0}
			if !out.Demoted && in.intN(2) == 0 {
				out.Err = errors.New("refused")
			}
			c.logf("demotion %+v", out)
			c.m.Step(c.now, out)
			return
		}
		c.logf("doubt")
		c.m.Step(c.now, Suspicion{c.m.view.Seq})
		c.m.Step(c.now, Tick{})
	}
}

func (c *invariantChecker) feedReport(in *fuzzInput, id, node string) {
	epoch := c.m.epoch + uint64(in.intN(3))
	if in.intN(4) == 0 {
		epoch = uint64(in.intN(4))
	}
	r := Report{Via: id, ID: id, StartedAt: c.now.Add(-time.Millisecond), ReceivedAt: c.now, Addr: node, Epoch: epoch, Quorum: 1 + in.intN(3), Flags: "master"}
	r.FailoverState = []string{"", "", "", "wait_start", "wait_promotion", "reconf_slaves"}[in.intN(6)]
	if in.intN(5) == 0 {
		r.Flags = "master,s_down"
	}
	for i := range c.sentinels {
		if peer := fmt.Sprintf("s%d", i); peer != id {
			r.Peers = append(r.Peers, Member{Addr: peer, ID: peer})
		}
	}
	r.UnknownMaster = in.intN(20) == 1
	r.Tilt = in.intN(10) == 1
	for i := range 3 {
		replica := Replica{Address: nodeAddr(i), Role: "slave", Flags: "slave"}
		switch in.intN(4) {
		case 0:
			replica.Master = node
		case 1:
			replica.Role = "master"
		case 2:
			replica.Flags = "slave,promoted"
		}
		if replica.Address != node {
			r.Replicas = append(r.Replicas, replica)
		}
	}
	c.lastReport[id] = r
	delete(c.overdue, id)
	if !r.UnknownMaster {
		for _, replica := range r.Replicas {
			if e, ok := c.oldMasters[replica.Address]; ok && r.Epoch >= e && replica.Role == "slave" && replica.Master == r.Addr {
				c.demoted[replica.Address] = true
			}
		}
	}
	c.logf("report %+v", r)
	c.m.Step(c.now, r)
}

// feedProbe supplies a probe result, usually for the node that the state machine has requested.
func (c *invariantChecker) feedProbe(in *fuzzInput) {
	addr, _ := c.m.nextProbe()
	if addr == "" || in.intN(6) == 0 {
		addr = nodeAddr(in.intN(3))
	}
	status := []Status{StatusMaster, StatusMaster, StatusMaster, StatusReplica, StatusLoading, StatusAuthRequired, StatusRoleUnknown, StatusTimeout, StatusConnFailed}[in.intN(9)]
	p := Probe{Addr: addr, StartedAt: c.now.Add(-time.Millisecond), FinishedAt: c.now, Status: status, Reason: status.String(), Attached: in.intN(3)}
	p.responsive = in.intN(p.Attached + 1)
	c.maxReplicas[addr] = max(c.maxReplicas[addr], p.Attached)
	if status == StatusMaster {
		p.RunID = fmt.Sprint("run", in.intN(2))
	}
	c.lastProbe[addr] = p
	c.logf("probe %s %s", addr, status)
	c.m.Step(c.now, p)
}

func (c *invariantChecker) logf(format string, args ...any) {
	c.log = append(c.log, fmt.Sprintf("%8d %s -> ", c.now.Sub(time.Unix(1e9, 0)).Milliseconds(), fmt.Sprintf(format, args...)))
}

// votes returns how many reachable Sentinels report addr, in this epoch or, with anyEpoch, in any.
// It also returns the number of known Sentinels.
func (c *invariantChecker) votes(addr string, epoch uint64, anyEpoch bool) (n, known int) {
	known = c.sentinels
	for _, r := range c.lastReport {
		if r.UnknownMaster {
			known--
			continue
		}
		recent := c.now.Sub(r.ReceivedAt) < c.m.opts.MaxReportAge()
		if recent && r.Addr == addr && (anyEpoch || r.Epoch == epoch) {
			n++
		}
	}
	return n, known
}

func (c *invariantChecker) check() {
	v := c.m.view
	last := c.last
	c.last = v
	c.log[len(c.log)-1] += fmt.Sprintf("%d %s %s epoch %d proven %v: %s", v.Seq, v.State, v.Master, v.Epoch, v.Proven, v.Reason)
	if v.sameAs(&last) != (v.Seq == last.Seq) || v.Seq > last.Seq+1 || v.Seq < last.Seq {
		c.t.Errorf("View %d after %d: %+v after %+v", v.Seq, last.Seq, v, last)
	}
	if last.Master != "" && v.Master != last.Master {
		c.oldMasters[last.Master] = v.Epoch
		delete(c.demoted, last.Master)
	}
	if n, known := c.votes(v.Master, 0, true); n > known/2 {
		delete(c.oldMasters, v.Master) // a majority reports it as master again
	}
	if v.State == Fenced && last.State != Fenced && c.m.activeFence() == nil && c.m.manualFenceReason() == "" && c.m.revertRiskReason() == "" && v.Master == last.Master {
		c.checkPartitionFence(v)
	}
	if d, _ := c.m.nextDemotion(); d.OldMaster != "" {
		c.checkDemotion(d, v)
	}
	if v.Serving() && v.Master == c.manualFence.Addr && c.now.Before(c.manualFence.Deadline) {
		c.t.Errorf("serving %s although it is manually fenced until %v", v.Master, c.manualFence.Deadline)
	}
	if v.State == Fenced && last.State != Fenced && v.Reason == c.m.manualFenceReason() && (c.manualFence.Addr != v.Master || c.now.After(c.manualFence.Deadline)) {
		c.t.Errorf("fenced without a matching manual fence: %+v", c.manualFence)
	}
	if v.State == Serving {
		c.checkServing(v, last)
	}
	c.checkFailover(v, last)
}

// checkFailover checks that a failover has the same number from the first View that stops serving
// to the one that serves again, and in the history.
func (c *invariantChecker) checkFailover(v, last View) {
	want := last.Failover
	if last.Serving() && (!v.Serving() || v.Master != last.Master) {
		want++
	}
	if v.Failover != want {
		c.t.Errorf("failover %d after %d: %+v after %+v", v.Failover, last.Failover, v, last)
	}
	if f, ok := c.m.lastFailover(); v.Serving() && ok && (f.Number != v.Failover || f.To != v.Master) {
		c.t.Errorf("serving View has failover %d, but the last in the history is %+v", v.Failover, f)
	}
}

// checkPartitionFence checks that neither unresponsive Sentinels nor missing replicas alone cause a
// fence.
func (c *invariantChecker) checkPartitionFence(v View) {
	known, responsive, quorum := 0, 0, 0
	for id, r := range c.lastReport {
		if r.UnknownMaster {
			continue
		}
		known++
		quorum = max(quorum, r.Quorum)
		if !c.overdue[id] && c.now.Sub(r.ReceivedAt) < c.m.opts.MaxReportAge() {
			responsive++
		}
	}
	for i := range c.sentinels { // add those that have not reported yet
		if _, ok := c.lastReport[fmt.Sprintf("s%d", i)]; !ok {
			known++
		}
	}
	if responsive >= max(quorum, known/2+1) {
		c.t.Errorf("fenced although %d of %d Sentinels are responsive: %s", responsive, known, v.Reason)
	}
	if p := c.lastProbe[v.Master]; !c.m.opts.RequireQuorum && p.Status == StatusMaster && p.responsive*2 >= max(c.maxReplicas[v.Master], 2) {
		c.t.Errorf("fenced although %d replicas are responsive: %s", p.responsive, v.Reason)
	}
}

// checkDemotion checks that no node is demoted while it may be master or while any reachable
// Sentinel disagrees.
func (c *invariantChecker) checkDemotion(d Demotion, v View) {
	if v.State != Serving || !v.Proven || d.OldMaster == v.Master {
		c.t.Errorf("demotes %s while the View is %+v", d.OldMaster, v)
	}
	for id, r := range c.lastReport {
		if !r.UnknownMaster && c.now.Sub(r.ReceivedAt) < c.m.opts.MaxReportAge() && !r.hasConfig(MasterConfig{v.Master, c.m.epoch}) {
			c.t.Errorf("demotes %s while %s reports %s in epoch %d", d.OldMaster, id, r.Addr, r.Epoch)
		}
	}
	if votes, known := c.votes(v.Master, c.m.epoch, false); votes <= known/2 {
		c.t.Errorf("demotes %s with %d of %d Sentinels", d.OldMaster, votes, known)
	}
}

func (c *invariantChecker) checkServing(v, last View) {
	p := c.lastProbe[v.Master]
	if v.Proven && p.Status == StatusAuthRequired || v.Proven && v.RunID == "" {
		c.t.Errorf("View is Proven without a verified role: %+v", p)
	}
	if last.State != Serving || last.Master != v.Master {
		if p.Status != StatusMaster && p.Status != StatusAuthRequired || c.now.Sub(p.FinishedAt) > maxProbeAge {
			c.t.Errorf("started serving on a failed or stale probe: %+v", p)
		}
	}
	if p.Status == StatusReplica || p.Status == StatusConnFailed || p.Status == StatusLoading {
		c.t.Errorf("serving a master whose probe status is %s", p.Status)
	}
	votes, known := c.votes(v.Master, v.Epoch, true)
	epochVotes, _ := c.votes(v.Master, v.Epoch, false)
	majority := known/2 + 1
	if v.Epoch < c.servedEpoch && v.Epoch != last.Epoch && votes < majority {
		c.t.Errorf("epoch %d after %d with %d of %d votes", v.Epoch, c.servedEpoch, votes, known)
	}
	c.servedEpoch = v.Epoch
	if e, ok := c.oldMasters[v.Master]; ok {
		if v.Epoch <= e || !c.demoted[v.Master] {
			c.t.Errorf("returned to %s (replaced in epoch %d, demoted %v) in epoch %d with %d of %d votes",
				v.Master, e, c.demoted[v.Master], v.Epoch, votes, known)
		}
		delete(c.oldMasters, v.Master)
	}
	for _, r := range c.lastReport { // a View keeps its epoch while its master's role is unknown
		otherVotes, _ := c.votes(r.Addr, r.Epoch, false)
		if c.now.Equal(r.ReceivedAt) && !r.UnknownMaster && r.Epoch == v.Epoch && c.m.epoch == v.Epoch && r.Addr != v.Master && epochVotes < majority && last.Epoch == v.Epoch {
			c.t.Errorf("serving %s with %d votes although %s has %d in the same epoch", v.Master, epochVotes, r.Addr, otherVotes)
		}
	}
}

// A master that fails its probe while it is being verified is logged as a warning.
func TestUnreachableMasterLogsWarning(t *testing.T) {
	for _, status := range []Status{StatusConnFailed, StatusTimeout, StatusRoleUnknown} {
		m := New("mymaster", Options{Timeout: time.Second, PollInterval: time.Second}, time.Unix(1e9, 0))
		m.addr = "a"
		m.updateState()
		m.handleProbe(Probe{Addr: "a", StartedAt: m.now, FinishedAt: m.now, Status: status, Reason: "probe failed"})
		if len(m.logQueue) != 1 || !m.logQueue[0].Warn || m.logQueue[0].Text != "probe failed" {
			t.Errorf("%s: %+v", status, m.logQueue)
		}
	}
}

const (
	nodeA = "10.0.0.1:6379"
	nodeB = "10.0.0.2:6379"
)

func TestSecondPromotionOfMasterReplacesNothing(t *testing.T) {
	s := newScenario(t)
	s.play("0 watch s1 s2 s3\n0 B replies master\n0 s1 s2 s3 reports B epoch 1 replicas A\n" +
		"5000 s1 reports A epoch 0 failover-state wait_promotion selected B\n5000 s1 event +elected-leader\n5200 wait\n")
	if v := s.m.view; v.State != Fenced || !v.Overtaken.IsZero() {
		t.Errorf("View = %+v, want a fence under which the master's replies still count", v)
	}
}
