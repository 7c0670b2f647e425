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
	on       config.Listener // decides which replicas may serve, and which are preferred
	of       *Tracker
	log      zerolog.Logger
	current  atomic.Pointer[View]
	affirmed atomic.Pointer[affirmation]
	doubts   chan doubting
	calm     *Alert

	rejections chan doubting // a new connection has found the replica unfit
	lastCheck  chan proof    // holds the last probe of checkByProbe, except while that probes

	// Used by run only.
	avoided   map[string]time.Time // replicas whose probe failed, and until when they are not tried
	faults    map[string]string    // why it failed
	linked    time.Time            // when the current replica was last linked to its master
	probed    time.Time            // when the last probe of the current replica ended
	unlinked  bool                 // it had no link then
	inherited string               // the replica that serves in a predecessor; "" once one serves here
}

// Choice is the replica that serves, and what it was chosen by.
type Choice struct {
	Replica string         `json:"Replica"`
	Prefer  []config.Place `json:"Prefer"`
}

// Choices returns those of all Deputies, by master.
func (g *Group) Choices() map[string]Choice {
	all := map[string]Choice{}
	for name, d := range g.deputies {
		all[name] = Choice{d.View().Master, d.on.Prefer}
	}
	return all
}

// Inherit makes the replicas of a predecessor serve here, too, because their clients come along.
// If prefer has changed, the choice is made anew. It must be called before Run.
func (g *Group) Inherit(all map[string]Choice) {
	for name, d := range g.deputies {
		if c := all[name]; slices.Equal(c.Prefer, d.on.Prefer) {
			d.inherited, d.linked = c.Replica, time.Now()
		}
	}
}

// affirmation is the last successful probe of the replica of a View.
type affirmation struct {
	seq   uint64 // the View's
	asked time.Time
}

const (
	deputyEvery = 100 * time.Millisecond // between two looks at the replicas
	deputyEager = 10 * time.Millisecond  // the same without a master, when one of them may be promoted
	deputyCheck = 250 * time.Millisecond // between two probes of the serving replica, while it is linked
	avoidedFor  = time.Second            // after a failed probe
)

// relinkTime is how long a replica may be without a link to the master before another one replaces
// it. After a failover all links are down for a moment, and clients need not move for that.
const relinkTime = 5 * time.Second

func newDeputy(of *Tracker, l config.Listener, log zerolog.Logger) *Deputy {
	name := of.name + "/replicas" // no Sentinel has a master with such a name
	d := &Deputy{name: name, on: l, of: of, log: log.With().Str("master", name).Logger(), doubts: make(chan doubting, 1),
		calm: &Alert{superseded: make(chan struct{})}, avoided: map[string]time.Time{},
		faults: map[string]string{}, rejections: make(chan doubting, 1), lastCheck: make(chan proof, 1)}
	d.lastCheck <- proof{}
	d.affirmed.Store(&affirmation{})
	d.current.Store(&View{Name: name, Reason: "no replica is known yet", Since: time.Now(), superseded: make(chan struct{}), known: new(atomic.Pointer[MasterStats])})
	d.current.Load().known.Store(new(MasterStats))
	return d
}

// Name is used in place of the master's in logs, metrics and the status.
func (d *Deputy) Name() string { return d.name }

// View returns the current View. Its Master is the address of the replica.
func (d *Deputy) View() *View { return d.current.Load() }

// Reason returns the reason for the current View.
func (d *Deputy) Reason() string { return d.View().Reason }

// DownAfter returns how long the Sentinels need to notice that the master is down.
func (d *Deputy) DownAfter() time.Duration { return d.of.DownAfter() }

// CatchUp does nothing: no event of a Sentinel makes it wrong to read from a replica.
func (d *Deputy) CatchUp() {}

// Alert returns one that is never on: another replica takes over at once.
func (d *Deputy) Alert() *Alert { return d.calm }

// Affirmed reports whether a probe that began after that moment has confirmed the replica.
func (d *Deputy) Affirmed(v *View, after time.Time) bool {
	a := d.affirmed.Load()
	return d.View() == v && a.seq == v.Seq && a.asked.After(after)
}

// Doubt passes on evidence against a View. Its replica is probed, and replaced if that fails.
func (d *Deputy) Doubt(v *View, why string) {
	if d.View() != v {
		return
	}
	select {
	case d.doubts <- doubting{v.Seq, why}:
	default: // another one is waiting already
	}
}

// run ends with ctx, after the current probe.
func (d *Deputy) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		master := d.of.View()
		doubted := ""
		select {
		case <-ctx.Done():
			return
		case q := <-d.doubts:
			if q.seq == d.View().Seq {
				doubted = q.why
			}
		case q := <-d.rejections:
			if v := d.View(); q.seq == v.Seq {
				doubted = q.why
				d.avoid(v.Master, q.why)
			}
		case <-master.Superseded():
			master = d.of.View()
		case <-timer.C:
		}
		d.look(ctx, master, doubted)
		if timer.Reset(deputyEvery); !master.Serving() {
			timer.Reset(deputyEager)
		}
	}
}

// look publishes the best replica whose probe shows that it has the master's data.
func (d *Deputy) look(ctx context.Context, master *View, doubted string) {
	known := d.of.snapshot.Load()
	if master.State == Verifying && known.LastProbe == "" && !d.View().Serving() {
		return // the first probe of the master will tell its replication id
	}
	heir := known.Candidate // to be promoted in a failover
	all := slices.DeleteFunc(slices.Clone(master.Replicas()), func(r Replica) bool { return r.Address == master.Master || r.Address == heir })
	v := d.View()
	v.known.Store(&MasterStats{Replicas: all})
	now := time.Now() // the same for all, so that each is asked once, however long it takes
	for ctx.Err() == nil {
		r := d.best(all, master.Serving(), doubted != "", now)
		if r == nil {
			d.become(View{State: Doubt, Reason: d.whyNone(all)}, all)
			return
		}
		routine := r.Address == v.Master && doubted == ""
		if routine && !d.due(r, now) {
			return
		}
		p := d.of.ask(ctx, r.Address)
		d.probed, d.unlinked = p.heard, p.data.unlinked
		unfit := d.unfit(r, p, master)
		if routine && remains(v, p, unfit == nil, master) {
			return
		}
		if unfit == nil {
			d.become(View{State: Serving, Master: r.Address, RunID: p.runID, Proven: p.verdict == isReplica, Reason: p.why, follows: p.follows}, all)
			d.affirmed.Store(&affirmation{d.View().Seq, p.asked})
			d.inherited = ""
			delete(d.faults, r.Address)
			return
		}
		d.avoid(r.Address, unfit.Error())
	}
}

// avoid keeps a replica from being tried for a while.
func (d *Deputy) avoid(addr, why string) {
	d.avoided[addr], d.faults[addr] = time.Now().Add(avoidedFor), why
}

// whyNone explains why no replica serves, by the first one that has failed its probe.
func (d *Deputy) whyNone(all []Replica) string {
	for _, r := range all {
		if why := d.faults[r.Address]; why != "" && !r.excluded(&d.on) {
			return why
		}
	}
	return "none of the replicas known to the Sentinels can be read from"
}

// due reports whether the current replica is to be probed again. Its connections stay open when a
// full copy replaces its data, and that begins with a lost link.
func (d *Deputy) due(r *Replica, now time.Time) bool {
	if d.unlinked || !r.LinkUp {
		return now.Sub(d.probed) >= deputyEvery
	}
	return now.Sub(d.probed) >= deputyCheck
}

// remains reports whether a View stays as it is after a probe that no evidence has caused.
func remains(v *View, p proof, fit bool, master *View) bool {
	if p.runID != v.RunID && p.runID != "" && v.RunID != "" { // a refused login hides the id, and must move no client
		return false
	}
	switch p.verdict {
	case isReplica, isLocked:
		return fit
	case isMaster:
		// If another node is the master, somebody has detached this one, and it accepts writes that will be lost.
		return !master.Serving()
	case isLoading:
		return false
	}
	return true // it may be busy with a slow command; the Sentinels decide whether it is down
}

// best returns the replica that should serve, or nil if none can. The current one remains, unless it
// is down, or another is linked while it has been without a link for long or waits for a full copy.
func (d *Deputy) best(all []Replica, served, doubted bool, now time.Time) (best *Replica) {
	present := cmp.Or(d.View().Master, d.inherited)
	patient := !doubted && (!served || now.Sub(d.linked) < relinkTime)
	rank := func(r *Replica) (n int) {
		if r.LinkUp || !served { // otherwise its replica-serve-stale-data decides whether it answers
			n += 4
		}
		if slices.ContainsFunc(d.on.Prefer, func(p config.Place) bool { return p.Holds(r.Address) }) {
			n += 2
		}
		if r.Address == present {
			n++
			if copying := r.Sync != "" && r.Sync != "online"; r.LinkUp || patient && !copying {
				n += 8
			}
		}
		return n
	}
	for i := range all {
		r := &all[i]
		if r.Address == present && r.LinkUp {
			d.linked = now
		}
		if !r.down() && !r.excluded(&d.on) && !now.Before(d.avoided[r.Address]) && (best == nil || rank(r) > rank(best)) {
			best = r
		}
	}
	return best
}

// become publishes a View if it differs from the current one. It does if the replica follows another
// master: then a Sentinel has closed all connections to it, which means no client in particular.
func (d *Deputy) become(v View, replicas []Replica) {
	old := d.View()
	if old.State == v.State && old.Master == v.Master && old.RunID == v.RunID && old.Proven == v.Proven && old.follows == v.follows &&
		(v.Serving() || old.Reason == v.Reason) {
		return
	}
	v.Name, v.Seq, v.Since = d.name, old.Seq+1, time.Now()
	if old.State == Doubt && v.State == Doubt {
		v.Since = old.Since // only the reason is new
	}
	v.superseded, v.known = make(chan struct{}), new(atomic.Pointer[MasterStats])
	v.known.Store(&MasterStats{Replicas: replicas})
	d.current.Store(&v)
	close(old.superseded)
	if v.Serving() {
		d.log.Info().Str("before", old.Master).Str("address", v.Master).Str("reason", v.Reason).Msg("replica serves the clients of listeners with role: replica")
		return
	}
	d.log.Warn().Str("before", old.Master).Str("reason", v.Reason).Msg("no replica can serve the clients of listeners with role: replica")
}
