package sentinel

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
	poll.startedAt = s.now.Add(time.Millisecond)
	s.m.step(s.now.Add(2*time.Millisecond), event{via: "s1", id: "s1", receivedAt: s.now.Add(2 * time.Millisecond), kind: "-failover-abort-no-good-slave"})
	poll.receivedAt = s.now.Add(3 * time.Millisecond)
	s.m.step(poll.receivedAt, poll)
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
	m           *stateMachine
	now         time.Time
	sentinels   int
	manualFence manualFence
	overdue     map[string]bool        // by Sentinel
	maxReplicas map[string]int         // by node, the highest replica count seen
	lastReport  map[string]report      // by Sentinel
	lastProbe   map[string]probeResult // by node
	oldMasters  map[string]uint64      // the epoch in which each was replaced
	demoted     map[string]bool        // old masters that have since been seen as replicas
	servedEpoch uint64                 // epoch of the last serving View
	last        View
	log         []string
}

func nodeAddr(i int) string { return fmt.Sprintf("10.0.0.%d:6379", i+1) }

func runInputs(t *testing.T, data []byte) {
	in := fuzzInput(data)
	c := &invariantChecker{
		t: t, now: time.Unix(1e9, 0), sentinels: 1 + in.intN(5),
		overdue: make(map[string]bool), maxReplicas: make(map[string]int),
		lastReport: make(map[string]report), lastProbe: make(map[string]probeResult),
		oldMasters: make(map[string]uint64), demoted: make(map[string]bool),
	}
	opts := options{
		release: config.Confirmed, fenceTimeout: 2 * time.Second, requireQuorum: in.intN(4) == 0,
		pollInterval: time.Second, timeout: time.Second,
	}
	if in.intN(2) == 0 {
		opts.release = config.Promoted
	}
	opts.demoteOldMaster = in.intN(2) == 0
	c.m = newStateMachine("mymaster", opts, c.now)
	c.last = c.m.view
	var members []member
	for i := range c.sentinels {
		members = append(members, member{addr: fmt.Sprintf("s%d", i), configured: true})
	}
	c.m.step(c.now, memberList(members))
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
		fence := manualFence{}
		if in.intN(2) == 0 {
			fence = manualFence{addr: c.m.addr, deadline: c.now.Add(time.Second)}
		}
		c.manualFence = fence
		c.logf("manual fence %+v", fence)
		c.m.step(c.now, fence)
	case 8:
		c.overdue[id] = true
		c.logf("%s is overdue", id)
		c.m.step(c.now, missedPoll{id, c.now})
	case 0, 1, 2:
		c.feedReport(in, id, node)
	case 3, 4:
		c.feedProbe(in)
	case 5, 6:
		kinds := []string{
			"+new-epoch", "+try-failover", "+elected-leader", "+selected-slave", "+promoted-slave",
			"+switch-master", "-failover-abort-no-good-slave", "+sdown", eventSubscribed, "+failover-state-wait-promotion",
		}
		e := event{via: id, id: id, receivedAt: c.now, kind: kinds[in.intN(len(kinds))], instanceType: "slave", node: node, name: "mymaster"}
		if e.kind == "+new-epoch" {
			e.epoch = c.m.epoch + uint64(in.intN(3))
		}
		delete(c.overdue, id)
		if e.isAbort() {
			c.manualFence = manualFence{}
		}
		c.logf("event %s %s %s %d", id, e.kind, node, e.epoch)
		c.m.step(c.now, e)
		if failoverEpoch := c.m.sentinels[id].failoverEpoch; isPromotionImminent(e.failoverState()) && e.node != c.m.addr && (failoverEpoch == 0 || failoverEpoch > c.m.epoch) {
			if c.m.view.Serving() {
				c.t.Errorf("still serving after %s", e.kind)
			}
		}
	case 7:
		if d, at := c.m.nextDemotion(); d.oldMaster != "" && !at.After(c.now) {
			out := demotionResult{demotion: d, demoted: in.intN(2) == 0}
			if !out.demoted && in.intN(2) == 0 {
				out.err = errors.New("refused")
			}
			c.logf("demotion %+v", out)
			c.m.step(c.now, out)
			return
		}
		c.logf("doubt")
		c.m.step(c.now, suspicion{c.m.view.Seq})
		c.m.step(c.now, tickInput{})
	}
}

func (c *invariantChecker) feedReport(in *fuzzInput, id, node string) {
	epoch := c.m.epoch + uint64(in.intN(3))
	if in.intN(4) == 0 {
		epoch = uint64(in.intN(4))
	}
	r := report{via: id, id: id, startedAt: c.now.Add(-time.Millisecond), receivedAt: c.now, addr: node, epoch: epoch, quorum: 1 + in.intN(3), flags: "master"}
	r.failoverState = []string{"", "", "", "wait_start", "wait_promotion", "reconf_slaves"}[in.intN(6)]
	if in.intN(5) == 0 {
		r.flags = "master,s_down"
	}
	for i := range c.sentinels {
		if peer := fmt.Sprintf("s%d", i); peer != id {
			r.peers = append(r.peers, member{addr: peer, id: peer})
		}
	}
	r.unknownMaster = in.intN(20) == 1
	r.tilt = in.intN(10) == 1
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
			r.replicas = append(r.replicas, replica)
		}
	}
	c.lastReport[id] = r
	delete(c.overdue, id)
	if !r.unknownMaster {
		for _, replica := range r.replicas {
			if e, ok := c.oldMasters[replica.Address]; ok && r.epoch >= e && replica.Role == "slave" && replica.Master == r.addr {
				c.demoted[replica.Address] = true
			}
		}
	}
	c.logf("report %+v", r)
	c.m.step(c.now, r)
}

// feedProbe supplies a probe result, usually for the node that the state machine has requested.
func (c *invariantChecker) feedProbe(in *fuzzInput) {
	addr, _ := c.m.nextProbe()
	if addr == "" || in.intN(6) == 0 {
		addr = nodeAddr(in.intN(3))
	}
	status := []probeStatus{statusMaster, statusMaster, statusMaster, statusReplica, statusLoading, statusAuthRequired, statusRoleUnknown, statusTimeout, statusConnFailed}[in.intN(9)]
	p := probeResult{addr: addr, startedAt: c.now.Add(-time.Millisecond), finishedAt: c.now, status: status, reason: status.String(), attached: in.intN(3)}
	p.responsive = in.intN(p.attached + 1)
	c.maxReplicas[addr] = max(c.maxReplicas[addr], p.attached)
	if status == statusMaster {
		p.RunID = fmt.Sprint("run", in.intN(2))
	}
	c.lastProbe[addr] = p
	c.logf("probe %s %s", addr, status)
	c.m.step(c.now, p)
}

func (c *invariantChecker) logf(format string, args ...any) {
	c.log = append(c.log, fmt.Sprintf("%8d %s -> ", c.now.Sub(time.Unix(1e9, 0)).Milliseconds(), fmt.Sprintf(format, args...)))
}

// votes returns how many reachable Sentinels report addr, in this epoch or, with anyEpoch, in any.
// It also returns the number of known Sentinels.
func (c *invariantChecker) votes(addr string, epoch uint64, anyEpoch bool) (n, known int) {
	known = c.sentinels
	for _, r := range c.lastReport {
		if r.unknownMaster {
			known--
			continue
		}
		recent := c.now.Sub(r.receivedAt) < c.m.opts.maxReportAge()
		if recent && r.addr == addr && (anyEpoch || r.epoch == epoch) {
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
	if d, _ := c.m.nextDemotion(); d.oldMaster != "" {
		c.checkDemotion(d, v)
	}
	if v.Serving() && v.Master == c.manualFence.addr && c.now.Before(c.manualFence.deadline) {
		c.t.Errorf("serving %s although it is manually fenced until %v", v.Master, c.manualFence.deadline)
	}
	if v.State == Fenced && last.State != Fenced && v.Reason == c.m.manualFenceReason() && (c.manualFence.addr != v.Master || c.now.After(c.manualFence.deadline)) {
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
		if r.unknownMaster {
			continue
		}
		known++
		quorum = max(quorum, r.quorum)
		if !c.overdue[id] && c.now.Sub(r.receivedAt) < c.m.opts.maxReportAge() {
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
	if p := c.lastProbe[v.Master]; !c.m.opts.requireQuorum && p.status == statusMaster && p.responsive*2 >= max(c.maxReplicas[v.Master], 2) {
		c.t.Errorf("fenced although %d replicas are responsive: %s", p.responsive, v.Reason)
	}
}

// checkDemotion checks that no node is demoted while it may be master or while any reachable
// Sentinel disagrees.
func (c *invariantChecker) checkDemotion(d demotion, v View) {
	if v.State != Serving || !v.Proven || d.oldMaster == v.Master {
		c.t.Errorf("demotes %s while the View is %+v", d.oldMaster, v)
	}
	for id, r := range c.lastReport {
		if !r.unknownMaster && c.now.Sub(r.receivedAt) < c.m.opts.maxReportAge() && !r.hasConfig(masterConfig{v.Master, c.m.epoch}) {
			c.t.Errorf("demotes %s while %s reports %s in epoch %d", d.oldMaster, id, r.addr, r.epoch)
		}
	}
	if votes, known := c.votes(v.Master, c.m.epoch, false); votes <= known/2 {
		c.t.Errorf("demotes %s with %d of %d Sentinels", d.oldMaster, votes, known)
	}
}

func (c *invariantChecker) checkServing(v, last View) {
	p := c.lastProbe[v.Master]
	if v.Proven && p.status == statusAuthRequired || v.Proven && v.RunID == "" {
		c.t.Errorf("View is Proven without a verified role: %+v", p)
	}
	if last.State != Serving || last.Master != v.Master {
		if p.status != statusMaster && p.status != statusAuthRequired || c.now.Sub(p.finishedAt) > maxProbeAge {
			c.t.Errorf("started serving on a failed or stale probe: %+v", p)
		}
	}
	if p.status == statusReplica || p.status == statusConnFailed || p.status == statusLoading {
		c.t.Errorf("serving a master whose probe status is %s", p.status)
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
		otherVotes, _ := c.votes(r.addr, r.epoch, false)
		if c.now.Equal(r.receivedAt) && !r.unknownMaster && r.epoch == v.Epoch && c.m.epoch == v.Epoch && r.addr != v.Master && epochVotes < majority && last.Epoch == v.Epoch {
			c.t.Errorf("serving %s with %d votes although %s has %d in the same epoch", v.Master, epochVotes, r.addr, otherVotes)
		}
	}
}

// A master that fails its probe while it is being verified is logged as a warning.
func TestUnreachableMasterLogsWarning(t *testing.T) {
	for _, status := range []probeStatus{statusConnFailed, statusTimeout, statusRoleUnknown} {
		m := newStateMachine("mymaster", options{timeout: time.Second, pollInterval: time.Second}, time.Unix(1e9, 0))
		m.addr = "a"
		m.updateState()
		m.handleProbe(probeResult{addr: "a", startedAt: m.now, finishedAt: m.now, status: status, reason: "probe failed"})
		if len(m.logQueue) != 1 || !m.logQueue[0].warn || m.logQueue[0].text != "probe failed" {
			t.Errorf("%s: %+v", status, m.logQueue)
		}
	}
}
