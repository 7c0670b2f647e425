package sentinel

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
)

// Deputy chooses the replica that serves the clients of listeners with role: replica. Its Views
// describe that replica as those of a Tracker describe the master, so the data path is the same.
type Deputy struct {
	name     string          // the master's, and "/replicas"
	listener config.Listener // decides which replicas may serve, and which are preferred
	tracker  *Tracker
	log      zerolog.Logger
	current  atomic.Pointer[View]
	verified atomic.Pointer[verification]
	doubts   chan doubtReport
	noAlert  *Alert

	rejections chan doubtReport // a new connection has found the replica unfit
	lastCheck  chan probeResult // holds the last probe of checkByProbe, except while that probes

	// Used by run only.
	avoidUntil  map[string]time.Time // replicas whose probe failed, and until when they are not tried
	probeErrors map[string]string    // why it failed
	linkedAt    time.Time            // when the current replica was last linked to its master
	probedAt    time.Time            // when the last probe of the current replica ended
	unlinked    bool                 // it had no link then
	inherited   string               // the replica that serves in a predecessor; "" once one serves here
}

// Choice is the replica that serves, and what it was chosen by.
type Choice struct {
	Replica string         `json:"Replica"`
	Prefer  []config.Place `json:"Prefer"`
}

// Choices returns those of all Deputies, by master.
func (g *Group) Choices() map[string]Choice {
	all := map[string]Choice{}
	for name, s := range g.selectors {
		all[name] = Choice{s.View().Master, s.listener.Prefer}
	}
	return all
}

// Inherit makes the replicas of a predecessor serve here, too, because their clients come along.
// If prefer has changed, the choice is made anew. It must be called before Run.
func (g *Group) Inherit(all map[string]Choice) {
	for name, s := range g.selectors {
		if c := all[name]; slices.Equal(c.Prefer, s.listener.Prefer) {
			s.inherited, s.linkedAt = c.Replica, time.Now()
		}
	}
}

// verification is the last successful probe of the replica of a View.
type verification struct {
	seq       uint64 // the View's
	startedAt time.Time
}

const (
	selectInterval         = 100 * time.Millisecond // between two looks at the replicas
	selectIntervalNoMaster = 10 * time.Millisecond  // the same without a master, when one of them may be promoted
	replicaProbeInterval   = 250 * time.Millisecond // between two probes of the serving replica, while it is linked
	avoidDuration          = time.Second            // after a failed probe
)

// relinkTimeout is how long a replica may be without a link to the master before another one replaces
// it. After a failover all links are down for a moment, and clients need not move for that.
const relinkTimeout = 5 * time.Second

func newReplicaSelector(tracker *Tracker, l config.Listener, log zerolog.Logger) *Deputy {
	name := tracker.name + "/replicas" // no Sentinel has a master with such a name
	s := &Deputy{name: name, listener: l, tracker: tracker, log: log.With().Str("master", name).Logger(), doubts: make(chan doubtReport, 1),
		noAlert: &Alert{superseded: make(chan struct{})}, avoidUntil: map[string]time.Time{},
		probeErrors: map[string]string{}, rejections: make(chan doubtReport, 1), lastCheck: make(chan probeResult, 1)}
	s.lastCheck <- probeResult{}
	s.verified.Store(&verification{})
	s.current.Store(&View{Name: name, Reason: "no replica is known yet", Since: time.Now(), superseded: make(chan struct{}), stats: new(atomic.Pointer[MasterStats])})
	s.current.Load().stats.Store(new(MasterStats))
	return s
}

// Name is used in place of the master's in logs, metrics and the status.
func (s *Deputy) Name() string { return s.name }

// View returns the current View. Its Master is the address of the replica.
func (s *Deputy) View() *View { return s.current.Load() }

// Reason returns the reason for the current View.
func (s *Deputy) Reason() string { return s.View().Reason }

// DownAfter returns how long the Sentinels need to notice that the master is down.
func (s *Deputy) DownAfter() time.Duration { return s.tracker.DownAfter() }

// CatchUp does nothing: no event of a Sentinel makes it wrong to read from a replica.
func (s *Deputy) CatchUp() {}

// Alert returns one that is never on: another replica takes over at once.
func (s *Deputy) Alert() *Alert { return s.noAlert }

// Affirmed reports whether a probe that began after that moment has confirmed the replica.
func (s *Deputy) Affirmed(v *View, after time.Time) bool {
	a := s.verified.Load()
	return s.View() == v && a.seq == v.Seq && a.startedAt.After(after)
}

// Doubt passes on evidence against a View. Its replica is probed, and replaced if that fails.
func (s *Deputy) Doubt(v *View, reason string) {
	if s.View() != v {
		return
	}
	select {
	case s.doubts <- doubtReport{v.Seq, reason}:
	default: // another one is waiting already
	}
}

// run ends with ctx, after the current probe.
func (s *Deputy) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		master := s.tracker.View()
		doubtReason := ""
		select {
		case <-ctx.Done():
			return
		case q := <-s.doubts:
			if q.seq == s.View().Seq {
				doubtReason = q.reason
			}
		case q := <-s.rejections:
			if v := s.View(); q.seq == v.Seq {
				doubtReason = q.reason
				s.avoid(v.Master, q.reason)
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
func (s *Deputy) selectReplica(ctx context.Context, master *View, doubtReason string) {
	stats := s.tracker.snapshot.Load()
	if master.State == Verifying && stats.LastProbe == "" && !s.View().Serving() {
		return // the first probe of the master will tell its replication id
	}
	candidate := stats.Candidate // to be promoted in a failover
	all := slices.DeleteFunc(slices.Clone(master.Replicas()), func(r Replica) bool { return r.Address == master.Master || r.Address == candidate })
	v := s.View()
	v.stats.Store(&MasterStats{Replicas: all})
	now := time.Now() // the same for all, so that each is asked once, however long it takes
	for ctx.Err() == nil {
		r := s.bestReplica(all, master.Serving(), doubtReason != "", now)
		if r == nil {
			s.publish(View{State: Doubt, Reason: s.noReplicaReason(all)}, all)
			return
		}
		routine := r.Address == v.Master && doubtReason == ""
		if routine && !s.isProbeDue(r, now) {
			return
		}
		p := s.tracker.probe(ctx, r.Address)
		s.probedAt, s.unlinked = p.finishedAt, p.data.unlinked
		fitnessErr := s.checkFitness(r, p, master)
		if routine && keepsView(v, p, fitnessErr == nil, master) {
			return
		}
		if fitnessErr == nil {
			s.publish(View{State: Serving, Master: r.Address, RunID: p.runID, Proven: p.status == statusReplica, Reason: p.reason, replicaOf: p.masterAddr}, all)
			s.verified.Store(&verification{s.View().Seq, p.startedAt})
			s.inherited = ""
			delete(s.probeErrors, r.Address)
			return
		}
		s.avoid(r.Address, fitnessErr.Error())
	}
}

// avoid keeps a replica from being tried for a while.
func (s *Deputy) avoid(addr, reason string) {
	s.avoidUntil[addr], s.probeErrors[addr] = time.Now().Add(avoidDuration), reason
}

// noReplicaReason explains why no replica serves, by the first one that has failed its probe.
func (s *Deputy) noReplicaReason(all []Replica) string {
	for _, r := range all {
		if reason := s.probeErrors[r.Address]; reason != "" && !r.isExcluded(&s.listener) {
			return reason
		}
	}
	return "none of the replicas known to the Sentinels can be read from"
}

// isProbeDue reports whether the current replica is to be probed again. Its connections stay open when a
// full copy replaces its data, and that begins with a lost link.
func (s *Deputy) isProbeDue(r *Replica, now time.Time) bool {
	if s.unlinked || !r.LinkUp {
		return now.Sub(s.probedAt) >= selectInterval
	}
	return now.Sub(s.probedAt) >= replicaProbeInterval
}

// keepsView reports whether a View stays as it is after a probe that no evidence has caused.
func keepsView(v *View, p probeResult, fit bool, master *View) bool {
	if p.runID != v.RunID && p.runID != "" && v.RunID != "" { // a refused login hides the id, and must move no client
		return false
	}
	switch p.status {
	case statusReplica, statusAuthRequired:
		return fit
	case statusMaster:
		// If another node is the master, somebody has detached this one, and it accepts writes that will be lost.
		return !master.Serving()
	case statusLoading:
		return false
	}
	return true // it may be busy with a slow command; the Sentinels decide whether it is down
}

// bestReplica returns the replica that should serve, or nil if none can. The current one remains, unless it
// is down, or another is linked while it has been without a link for long or waits for a full copy.
func (s *Deputy) bestReplica(all []Replica, masterServed, doubtReason bool, now time.Time) (best *Replica) {
	current := cmp.Or(s.View().Master, s.inherited)
	inGracePeriod := !doubtReason && (!masterServed || now.Sub(s.linkedAt) < relinkTimeout)
	rank := func(r *Replica) (n int) {
		if r.LinkUp || !masterServed { // otherwise its replica-serve-stale-data decides whether it answers
			n += 4
		}
		if slices.ContainsFunc(s.listener.Prefer, func(p config.Place) bool { return p.Holds(r.Address) }) {
			n += 2
		}
		if r.Address == current {
			n++
			if copying := r.Sync != "" && r.Sync != "online"; r.LinkUp || inGracePeriod && !copying {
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
		if !r.isDown() && !r.isExcluded(&s.listener) && !now.Before(s.avoidUntil[r.Address]) && (best == nil || rank(r) > rank(best)) {
			best = r
		}
	}
	return best
}

// publish publishes a View if it differs from the current one. It does if the replica follows another
// master: then a Sentinel has closed all connections to it, which means no client in particular.
func (s *Deputy) publish(v View, replicas []Replica) {
	old := s.View()
	if old.State == v.State && old.Master == v.Master && old.RunID == v.RunID && old.Proven == v.Proven && old.replicaOf == v.replicaOf &&
		(v.Serving() || old.Reason == v.Reason) {
		return
	}
	v.Name, v.Seq, v.Since = s.name, old.Seq+1, time.Now()
	if old.State == Doubt && v.State == Doubt {
		v.Since = old.Since // only the reason is new
	}
	v.superseded, v.stats = make(chan struct{}), new(atomic.Pointer[MasterStats])
	v.stats.Store(&MasterStats{Replicas: replicas})
	s.current.Store(&v)
	close(old.superseded)
	if v.Serving() {
		s.log.Info().Str("before", old.Master).Str("address", v.Master).Str("reason", v.Reason).Msg("replica serves the clients of listeners with role: replica")
		return
	}
	s.log.Warn().Str("before", old.Master).Str("reason", v.Reason).Msg("no replica can serve the clients of listeners with role: replica")
}
