package sentinelmodel

import (
	"cmp"
	"errors"
	"time"
)

// Stage is how far a failover has come.
type Stage int

// The stages of a failover. Options.OnStage reports those from Elected on.
const (
	Started  Stage = iota - 1 // there is no leader yet
	Elected                   // the leader has published +elected-leader
	Selected                  // it has published +selected-slave
	Promoted                  // the node has executed REPLICAOF NO ONE
	Switched                  // the leader's configuration names the node
	Done                      // the failover has ended after Switched, in whatever way
	Aborted                   // it has ended before Switched
)

func (s Stage) String() string {
	return [...]string{"started", "elected", "selected", "promoted", "switched", "done", "aborted"}[s-Started]
}

// Failover is one attempt to replace the master.
type Failover struct {
	Leader   *Sentinel
	Planned  bool // started by SENTINEL FAILOVER
	Epoch    uint64
	Old, New Node // New is nil before Selected
	Stage    Stage
	Late     bool // the node executed its promotion after the failover was aborted
	Paused   bool // set by a test: the leader takes no further step

	state      state
	stateSince time.Duration
	candidate  *instance
}

// state is a value of the field failover-state.
type state string

const (
	waitStart        state = "wait_start"
	selectSlave      state = "select_slave"
	sendSlaveofNoOne state = "send_slaveof_noone"
	waitPromotion    state = "wait_promotion"
	reconfSlaves     state = "reconf_slaves"
)

// reconfState is how far a leader has moved a replica to the new master. It is also the replica's
// flag.
type reconfState string

const (
	reconfNone       reconfState = ""
	reconfSent       reconfState = "reconf_sent"
	reconfInProgress reconfState = "reconf_inprog"
	reconfDone       reconfState = "reconf_done"
)

// The errors of [Sentinel.Failover].
var (
	ErrInProgress    = errors.New("INPROG Failover already in progress")
	ErrNoGoodReplica = errors.New("NOGOODSLAVE No suitable replica to promote")
	ErrNoSuchMaster  = errors.New("ERR No such master with that name")
	ErrNoReply       = errors.New("the Sentinel is killed or frozen")
)

// Failover is SENTINEL FAILOVER, which needs no votes.
func (s *Sentinel) Failover() error {
	switch {
	case !s.Responsive():
		return ErrNoReply
	case s.removed:
		return ErrNoSuchMaster
	case s.failover != nil:
		return ErrInProgress
	case s.selectReplica() == nil:
		return ErrNoGoodReplica
	}
	s.startFailover(true)
	return nil
}

// Leading returns the failover that the Sentinel leads or wants to lead, or nil.
func (s *Sentinel) Leading() *Failover { return s.failover }

// Choice returns the replica that the Sentinel would select with the records that it has now, or nil.
func (s *Sentinel) Choice() Node {
	if in := s.selectReplica(); in != nil {
		return in.Node
	}
	return nil
}

func (s *Sentinel) startFailover(planned bool) {
	*s.cluster.lastEpoch++
	s.failover = &Failover{Leader: s, Planned: planned, Epoch: *s.cluster.lastEpoch, Old: s.master.Node, Stage: Started}
	s.failover.enter(waitStart)
	s.postponeAttempt()
	s.raiseEpoch(s.failover.Epoch)
	s.event("+try-failover", s.master)
}

func (s *Sentinel) postponeAttempt() {
	s.nextAttemptAt = s.net.Now() + 2*s.opts.FailoverTimeout + s.rand.Between(0, s.opts.Period)
}

func (f *Failover) enter(next state) { f.state, f.stateSince = next, f.Leader.net.Now() }

// reach reports a stage. OnStage may stop the leader, so this must be the last action of a step.
func (f *Failover) reach(stage Stage) {
	s := f.Leader
	f.Stage = stage
	s.net.Logf(s.Host.Name, "failover of epoch %d: %v", f.Epoch, stage)
	if s.opts.OnStage != nil {
		s.opts.OnStage(f)
	}
}

// end reports the last stage of a failover that its leader has dropped. f may be nil.
func (f *Failover) end() {
	switch {
	case f == nil:
	case f.Stage == Started:
		f.Stage = Aborted
	case f.Stage == Switched:
		f.reach(Done)
	default:
		f.reach(Aborted)
	}
}

// Abort ends a failover at the stage Elected, as if no replica were suitable.
func (f *Failover) Abort() { f.Leader.abort("no-good-slave") }

func (s *Sentinel) abort(reason string) {
	f := s.failover
	s.event("-failover-abort-"+reason, s.master)
	s.failover = nil
	f.end()
}

// advanceFailover starts a failover if one is needed, or takes its next step.
func (s *Sentinel) advanceFailover() {
	f := s.failover
	if f == nil {
		if s.objectivelyDown && s.net.Now() >= s.nextAttemptAt {
			s.startFailover(false)
			s.requestVotes()
		}
		return
	}
	if f.Paused {
		return
	}
	timedOut := s.since(f.stateSince) > s.opts.FailoverTimeout
	switch f.state {
	case waitStart:
		s.countVotes(f)
	case selectSlave:
		s.selectCandidate(f)
	case sendSlaveofNoOne, waitPromotion:
		if f.state == sendSlaveofNoOne && !f.candidate.disconnected {
			s.promote(f)
		} else if timedOut {
			s.abort("slave-timeout")
		}
	case reconfSlaves:
		s.reconfigureNext(f)
		s.finishIfReconfigured(f, timedOut)
	}
}

func (s *Sentinel) requestVotes() {
	s.vote(s, s.failover.Epoch)
	for _, p := range s.peers {
		if !p.forgotten && !p.disconnected && s.talksTo(p.sentinel) {
			s.ask(p)
		}
	}
}

func (s *Sentinel) countVotes(f *Failover) {
	votes := s.countPeers(func(p *peer) bool { return p.votedEpoch == f.Epoch })
	elected := s.vote(s, f.Epoch) && votes >= max(s.majority(), s.opts.Quorum)
	switch {
	case elected || f.Planned:
		s.event("+elected-leader", s.master)
		f.enter(selectSlave)
		s.event("+failover-state-select-slave", s.master)
		f.reach(Elected)
	case s.since(f.stateSince) > min(s.periods(10), s.opts.FailoverTimeout):
		s.abort("not-elected")
	}
}

func (s *Sentinel) selectCandidate(f *Failover) {
	if f.candidate = s.selectReplica(); f.candidate == nil {
		s.abort("no-good-slave")
		return
	}
	f.New = f.candidate.Node
	s.event("+selected-slave", f.candidate)
	f.enter(sendSlaveofNoOne)
	s.event("+failover-state-send-slaveof-noone", f.candidate)
	f.reach(Selected)
}

// selectReplica returns the best replica according to the cached INFO, or nil. Like Sentinel, it
// does not exclude an old master that has not been converted yet.
func (s *Sentinel) selectReplica() (best *instance) {
	maxLinkDown, maxInfoAge := 10*s.opts.DownAfter, 3*s.slowInfoPeriod()
	if s.master.down {
		maxLinkDown, maxInfoAge = maxLinkDown+s.since(s.master.downSince), s.periods(5)
	}
	for _, in := range s.instances {
		if in == s.master || in.down || in.disconnected || in.knownPriority() == 0 || s.since(in.repliedAt) > s.periods(5) ||
			!in.hasInfo || s.since(in.infoAt) > maxInfoAge || in.linkDownFor > maxLinkDown {
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(in.knownPriority(), best.knownPriority()), cmp.Compare(best.offset, in.offset), cmp.Compare(in.runID, best.runID)) < 0 {
			best = in
		}
	}
	return best
}

func (s *Sentinel) promote(f *Failover) {
	f.enter(waitPromotion)
	s.event("+failover-state-wait-promotion", f.candidate)
	s.sendReplicaOf(f.candidate, "", func() {
		if f.Stage == Selected || f.Stage == Aborted {
			f.Late = f.Stage == Aborted
			f.reach(Promoted)
		}
	})
}

// confirmPromotion is called when the candidate's INFO reports role:master.
func (s *Sentinel) confirmPromotion(f *Failover) {
	s.configEpoch = f.Epoch
	f.enter(reconfSlaves)
	s.event("+promoted-slave", f.candidate)
	s.event("+failover-state-reconf-slaves", s.master)
	f.reach(Switched)
}

// needsReconf reports whether in is a replica that does not replicate from the new master yet.
func (f *Failover) needsReconf(in *instance) bool {
	return in != f.Leader.master && in != f.candidate && in.reconf != reconfDone
}

// reconfigureNext points one replica at a time to the new master.
func (s *Sentinel) reconfigureNext(f *Failover) {
	var next *instance
	for _, in := range s.instances {
		switch {
		case !f.needsReconf(in):
		case in.reconf != reconfNone:
			return
		case next == nil && !in.disconnected:
			next = in
		}
	}
	if next != nil {
		next.reconf = reconfSent
		s.event("+slave-reconf-sent", next)
		s.sendReplicaOf(next, f.candidate.addr, nil)
	}
}

// trackReconf follows a replica's reconfiguration in its INFO.
func (s *Sentinel) trackReconf(f *Failover, in *instance) {
	if in.reconf == reconfSent && in.follows == f.candidate.addr {
		in.reconf = reconfInProgress
		s.event("+slave-reconf-inprog", in)
	}
	if in.reconf == reconfInProgress && in.linkUp {
		in.reconf = reconfDone
		s.event("+slave-reconf-done", in)
	}
}

// finishIfReconfigured ends the failover once all replicas that are up have the new master. As in
// Sentinel, not even the timeout ends it while the new master is down.
func (s *Sentinel) finishIfReconfigured(f *Failover, timedOut bool) {
	if f.candidate.down {
		return
	}
	for _, in := range s.instances {
		if f.needsReconf(in) && !in.down && !timedOut {
			return
		}
	}
	if timedOut {
		s.event("+failover-end-for-timeout", s.master)
	}
	s.event("+failover-end", s.master)
	for _, in := range s.instances {
		if timedOut && f.needsReconf(in) && in.reconf != reconfSent && !in.disconnected {
			s.event("+slave-reconf-sent-be", in)
			s.sendReplicaOf(in, f.candidate.addr, nil)
		}
	}
	s.switchMaster(f.candidate.server)
}
