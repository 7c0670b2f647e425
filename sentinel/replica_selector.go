package sentinel

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// ReplicaSelector chooses the replica that serves the clients of listeners with role: replica. Its
// Views describe that replica the way a Tracker's Views describe the master, so both use the same
// data path.
type ReplicaSelector struct {
	name     string          // the master's name plus "/replicas"
	listener config.Listener // determines which replicas are eligible and which are preferred
	tracker  *Tracker
	log      zerolog.Logger
	current  atomic.Pointer[View]
	verified atomic.Pointer[verification]
	position atomic.Pointer[StreamPosition] // at the last probe of the serving replica
	doubts   chan doubtReport
	noAlert  *Alert

	rejections chan doubtReport   // a new connection found the replica unfit
	lastCheck  chan machine.Probe // last result of checkByProbe; empty while it probes, so it also acts as a lock

	// The tracker's goroutine publishes too; see dropIfOlder.
	publishMu sync.Mutex
	versions  map[string]node.Version // of the serving replica and the next one; publishMu guards it
	gaps      atomic.Uint64           // see View.Gaps

	// Only run uses these fields.
	avoidUntil  map[string]time.Time // replicas that failed a probe
	probeErrors map[string]string    // the error of each such probe
	linkedAt    time.Time            // when the current replica last had a link to its master
	probedAt    time.Time            // when the last probe of the current replica finished
	linkDown    bool                 // that probe found the link down
	receivingAt time.Time            // when it last had a link, or no master to receive messages from
	replicaOf   string               // the master of the replica in the current View
	inherited   string               // the predecessor's replica; "" once this process serves one

	master, oldMaster string // the current master and the one before it
	masterChangedAt   time.Time
}

// Choice is the selected replica and the preferences that were used to select it.
type Choice struct {
	Replica string                  `json:"Replica"`
	Prefer  []config.AddressPattern `json:"Prefer"`

	Position *StreamPosition `json:"Position,omitempty"` // nil if no replica has served, or INFO is refused
}

// Choices returns the Choice of each ReplicaSelector, by master name.
func (g *Group) Choices() map[string]Choice {
	all := map[string]Choice{}
	for name, s := range g.selectors {
		all[name] = Choice{s.View().Master, s.listener.Prefer, s.position.Load()}
	}
	return all
}

// Inherit selects the replicas that a predecessor was using, because it hands over their clients. A
// Choice is ignored if the listener's prefer setting has changed. Inherit must be called before
// Run.
func (g *Group) Inherit(all map[string]Choice) {
	for name, s := range g.selectors {
		s.position.Store(all[name].Position)
		if c := all[name]; slices.Equal(c.Prefer, s.listener.Prefer) {
			s.inherited, s.linkedAt = c.Replica, time.Now()
		}
	}
}

// verification is the last successful probe of a View's replica.
type verification struct {
	seq       uint64 // View.Seq
	startedAt time.Time
}

const (
	selectInterval         = 100 * time.Millisecond // between selection rounds
	selectIntervalNoMaster = 10 * time.Millisecond  // while no master is served, so a replica may be promoted
	replicaProbeInterval   = 250 * time.Millisecond // between probes of the selected replica while its link is up
	avoidDuration          = time.Second            // how long a replica is skipped after a failed probe
)

// relinkTimeout is how long a replica's link to the master may be down before another replica
// replaces it. Every failover breaks all links briefly, which is no reason to move clients.
const relinkTimeout = 5 * time.Second

func newReplicaSelector(tracker *Tracker, l config.Listener, log zerolog.Logger) *ReplicaSelector {
	name := tracker.name + "/replicas" // cannot collide with a master name
	s := &ReplicaSelector{name: name, listener: l, tracker: tracker, log: log.With().Str("master", name).Logger(), doubts: make(chan doubtReport, 1),
		noAlert: &Alert{superseded: make(chan struct{})}, avoidUntil: map[string]time.Time{},
		probeErrors: map[string]string{}, rejections: make(chan doubtReport, 1), lastCheck: make(chan machine.Probe, 1)}
	s.lastCheck <- machine.Probe{}
	s.verified.Store(&verification{})
	first := View{Name: name, Reason: "no replica is known yet", Since: time.Now()}
	machine.SetReplicas(&first, nil)
	machine.PublishView(&s.current, first, nil)
	tracker.selector.Store(s)
	return s
}

// Name returns the name that replaces the master's name in logs, metrics and the status.
func (s *ReplicaSelector) Name() string { return s.name }

// View returns the current View. Its Master is the address of the replica.
func (s *ReplicaSelector) View() *View { return s.current.Load() }

// Reason returns the reason for the current View.
func (s *ReplicaSelector) Reason() string { return s.View().Reason }

// DownAfter returns how long the Sentinels take to notice that the master is down.
func (s *ReplicaSelector) DownAfter() time.Duration { return s.tracker.DownAfter() }

// CatchUp does nothing, because no Sentinel event makes it wrong to read from a replica.
func (s *ReplicaSelector) CatchUp() {}

// Alert returns an Alert that is never on, because another replica takes over immediately.
func (s *ReplicaSelector) Alert() *Alert { return s.noAlert }

// VerifiedSince reports whether v is current and a probe that started after the given time has
// verified its replica.
func (s *ReplicaSelector) VerifiedSince(v *View, after time.Time) bool {
	last := s.verified.Load()
	return s.View() == v && last.seq == v.Seq && last.startedAt.After(after)
}

// Doubt reports evidence against v. The replica is then probed, and replaced if the probe fails.
func (s *ReplicaSelector) Doubt(v *View, reason string) {
	if s.View() != v {
		return
	}
	select {
	case s.doubts <- doubtReport{v.Seq, reason}:
	default: // a report is already queued
	}
}

// run selects replicas until ctx is done and the current probe has returned.
func (s *ReplicaSelector) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		master := s.tracker.View()
		doubtReason := ""
		select {
		case <-ctx.Done():
			return
		case d := <-s.doubts:
			if d.seq == s.View().Seq {
				doubtReason = d.reason
			}
		case d := <-s.rejections:
			if v := s.View(); d.seq == v.Seq {
				doubtReason = d.reason
				s.avoid(v.Master, d.reason)
			}
		case <-master.Superseded():
			master = s.tracker.View()
		case <-timer.C:
		}
		s.selectReplica(ctx, master, doubtReason)
		if timer.Reset(selectInterval); !master.Serving() {
			timer.Reset(selectIntervalNoMaster)
		}
	}
}

// selectReplica publishes the best replica whose probe shows that it has the master's data.
func (s *ReplicaSelector) selectReplica(ctx context.Context, master *View, doubtReason string) {
	stats := s.tracker.snapshot.Load()
	if master.State == Verifying && stats.LastProbe == "" && !s.View().Serving() {
		return // wait until the first probe of the master provides its replication id
	}
	s.avoidOldMaster(master, stats)
	candidate := stats.Candidate // about to be promoted
	all := slices.DeleteFunc(slices.Clone(master.Replicas()), func(r Replica) bool { return r.Address == master.Master || r.Address == candidate })
	v := s.View()
	machine.SetReplicas(v, all)
	now := time.Now() // fixed, so that each replica is probed at most once however slow the probes are
	for ctx.Err() == nil {
		r := s.bestReplica(all, master.Serving(), doubtReason != "", now)
		if r == nil {
			retried := s.View().State == Doubt && now.Sub(s.View().Since) >= avoidDuration // each replica has had a second probe
			s.publish(View{State: Doubt, Reason: s.noReplicaReason(all), NoReplicaLeft: retried}, "", all)
			return
		}
		routine := r.Address == v.Master && doubtReason == ""
		if routine && !s.isProbeDue(r, now) {
			return
		}
		p := s.probe(ctx, r.Address, all)
		s.probedAt, s.linkDown = p.FinishedAt, p.LinkDown
		fitnessErr := s.checkFitness(r, p, master)
		if fitnessErr == nil {
			s.countGaps(ctx, p, master)
			s.recordVersion(r.Address, p.Version)
		} else if r.Address == s.inherited { // it keeps the predecessor's subscribers, and is not probed for a while
			s.gaps.Add(1)
		}
		if routine && s.View() == v && v.Gaps == s.gaps.Load() && s.keepsView(v, p, fitnessErr == nil, master) {
			if fitnessErr == nil && v.Proven == (p.Status == machine.StatusReplica) {
				s.markVerified(v, p)
			}
			return
		}
		if fitnessErr == nil {
			s.publish(View{State: Serving, Master: r.Address, RunID: p.RunID, Proven: p.Status == machine.StatusReplica, Reason: p.Reason}, p.Master, all)
			s.markVerified(s.View(), p)
			s.inherited = ""
			delete(s.probeErrors, r.Address)
			return
		}
		s.avoid(r.Address, fitnessErr.Error())
	}
}

// markVerified records a successful probe of v's replica. A refused login or a script hides a restart
// and a new master, which both close connections.
func (s *ReplicaSelector) markVerified(v *View, p machine.Probe) {
	if !p.LoginRefused && !p.Busy {
		s.verified.Store(&verification{v.Seq, p.StartedAt})
	}
}

// probe probes a replica. That can take sentinel.timeout, which is too long to leave clients on
// another replica that has failed or is promoted.
func (s *ReplicaSelector) probe(ctx context.Context, addr string, all []Replica) machine.Probe {
	current := s.View().Master
	if current == "" || current == addr {
		return s.tracker.probe(ctx, addr)
	}
	result := make(chan machine.Probe, 1)
	go func() { result <- s.tracker.probe(ctx, addr) }()
	ticker := time.NewTicker(selectInterval)
	defer ticker.Stop()
	for {
		select {
		case p := <-result:
			return p
		case now := <-ticker.C:
			if current == s.tracker.View().Master || current == s.tracker.snapshot.Load().Candidate || now.Before(s.avoidUntil[current]) {
				s.publish(View{State: Doubt, Reason: current + " can no longer serve, and " + addr + " has not replied yet"}, "", all)
			}
		}
	}
}

// avoid excludes a replica from selection for avoidDuration.
func (s *ReplicaSelector) avoid(addr, reason string) {
	s.avoidUntil[addr], s.probeErrors[addr] = time.Now().Add(avoidDuration), reason
}

// avoidOldMaster excludes the old master until the failover has ended on all Sentinels. A switchover
// makes it a replica early, but disconnects its clients only then.
func (s *ReplicaSelector) avoidOldMaster(master *View, stats *machine.Snapshot) {
	changed := master.Master != s.master
	if changed {
		s.master, s.oldMaster, s.masterChangedAt = master.Master, s.master, time.Now()
	}
	unfinished := time.Since(s.masterChangedAt) < s.tracker.opts.FenceTimeout && slices.ContainsFunc(stats.Sentinels.Reachable, func(r machine.Report) bool {
		return r.FailoverState != "" || r.Addr != master.Master
	})
	if s.oldMaster != "" && (changed || unfinished) {
		s.avoid(s.oldMaster, s.oldMaster+" was the master until a moment ago")
	} else {
		s.oldMaster = "" // a later failover does not concern it
	}
}

// noReplicaReason explains why no replica is selected. It names the first replica that is loading,
// or that is eligible and failed a probe.
func (s *ReplicaSelector) noReplicaReason(all []Replica) string {
	for _, r := range all {
		if r.Loading { // it does not reply while it flushes, so its probe may have timed out
			return r.Address + " is loading its data set"
		}
		if reason := s.probeErrors[r.Address]; reason != "" && !machine.IsExcluded(&r, &s.listener) {
			return reason
		}
	}
	return "the Sentinels list no replica that can serve reads"
}

// isProbeDue reports whether the current replica should be probed again. A full resynchronization
// replaces its data without closing its connections. It starts with a lost link, so a replica whose
// link is down is probed more often.
func (s *ReplicaSelector) isProbeDue(r *Replica, now time.Time) bool {
	if s.linkDown || !r.LinkUp {
		return now.Sub(s.probedAt) >= selectInterval
	}
	return now.Sub(s.probedAt) >= replicaProbeInterval
}

// keepsView reports whether v stays unchanged after a routine probe, that is, one not triggered by
// a doubt.
func (s *ReplicaSelector) keepsView(v *View, p machine.Probe, fit bool, master *View) bool {
	if p.RunID != v.RunID && p.RunID != "" && v.RunID != "" { // a refused login hides the run id, and must not move clients
		return false
	}
	switch p.Status {
	case machine.StatusReplica:
		return fit && (!v.Proven || p.Master == s.replicaOf) // otherwise publish would miss a change back to replicaOf
	case machine.StatusAuthRequired:
		return fit
	case machine.StatusMaster:
		// If another node is master, this replica was detached manually and accepts writes that
		// will be lost.
		return !master.Serving()
	case machine.StatusLoading:
		return false
	}
	return true // it may be busy with a slow command; the Sentinels decide whether it is down
}

// bestReplica returns the replica that should serve, or nil if none can. The current replica stays
// selected unless it is down, excluded or has just failed a probe. If its link is down, it loses to
// a replica whose link is up once relinkTimeout has passed, or immediately if doubted is set or it
// is waiting for a full resynchronization.
func (s *ReplicaSelector) bestReplica(all []Replica, masterServed, doubted bool, now time.Time) (best *Replica) {
	current := cmp.Or(s.View().Master, s.inherited)
	inGracePeriod := !doubted && (!masterServed || now.Sub(s.linkedAt) < relinkTimeout)
	rank := func(r *Replica) (n int) {
		if r.LinkUp || !masterServed { // without a link, replica-serve-stale-data decides whether it replies
			n += 4
		}
		if slices.ContainsFunc(s.listener.Prefer, func(p config.AddressPattern) bool { return p.Matches(r.Address) }) {
			n += 2
		}
		if r.Address == current {
			n++
			if syncing := r.Loading || r.Sync != "" && r.Sync != "online"; r.LinkUp || inGracePeriod && !syncing {
				n += 8
			}
		}
		return n
	}
	for i := range all {
		r := &all[i]
		if r.Address == current && r.LinkUp {
			s.linkedAt = now
		}
		if !machine.IsDown(*r) && !machine.IsExcluded(r, &s.listener) && !now.Before(s.avoidUntil[r.Address]) && (best == nil || rank(r) > rank(best)) {
			best = r
		}
	}
	return best
}

// publish publishes v if it differs from the current View. A change of the replica's master counts
// as a difference: Sentinel then closes all connections to the replica, and the new View keeps that
// from being mistaken for a CLIENT KILL of one client.
func (s *ReplicaSelector) publish(v View, replicaOf string, replicas []Replica) {
	s.publishMu.Lock()
	defer s.publishMu.Unlock()
	if err := s.checkVersionLocked(&v); err != nil { // the master has changed since the probe
		v = View{State: Doubt, Reason: err.Error()}
	}
	s.publishLocked(v, v.Serving() && s.replicaOf != replicaOf, replicas)
	s.replicaOf = replicaOf
}

func (s *ReplicaSelector) publishLocked(v View, hasNewMaster bool, replicas []Replica) {
	old := s.View()
	if old.Serving() && !v.Serving() { // it may be loading a full copy, and is not probed for a while
		s.gaps.Add(1)
	}
	v.Gaps = s.gaps.Load()
	if old.State == v.State && old.Master == v.Master && old.RunID == v.RunID && old.Proven == v.Proven && !hasNewMaster &&
		old.NoReplicaLeft == v.NoReplicaLeft && old.Gaps == v.Gaps && (v.Serving() || old.Reason == v.Reason) {
		return
	}
	v.Name, v.Seq, v.Since = s.name, old.Seq+1, time.Now()
	if old.State == Doubt && v.State == Doubt {
		v.Since = old.Since // only the reason has changed
	}
	machine.SetReplicas(&v, replicas)
	machine.PublishView(&s.current, v, nil)
	if v.Serving() && v.Master == old.Master && v.Gaps != old.Gaps {
		s.log.Warn().Str("address", v.Master).Msg("the replica may have missed published messages; closing the subscribers of listeners with role: replica")
		return
	}
	if v.Serving() {
		s.log.Info().Str("before", old.Master).Str("address", v.Master).Str("reason", v.Reason).Msg("selected a replica for listeners with role: replica")
		return
	}
	s.log.Warn().Str("before", old.Master).Str("reason", v.Reason).Msg("no replica is available for listeners with role: replica")
}

// Recheck calls [Tracker.Recheck] on the master's Tracker.
func (s *ReplicaSelector) Recheck() { s.tracker.Recheck() }
