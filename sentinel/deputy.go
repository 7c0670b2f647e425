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

	// Used by run only.
	avoided   map[string]time.Time // replicas whose probe failed, and until when they are not tried
	linked    time.Time            // when the current replica was last linked to its master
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
	avoidedFor  = time.Second            // after a failed probe
)

// relinkTime is how long a replica may be without a link to the master before another one replaces
// it. After a failover all links are down for a moment, and clients need not move for that.
const relinkTime = 5 * time.Second

func newDeputy(of *Tracker, l config.Listener, log zerolog.Logger) *Deputy {
	name := of.name + "/replicas" // no Sentinel has a master with such a name
	d := &Deputy{name: name, on: l, of: of, log: log.With().Str("master", name).Logger(), doubts: make(chan doubting, 1),
		calm: &Alert{superseded: make(chan struct{})}, avoided: map[string]time.Time{}}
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

// look publishes the best replica whose probe succeeds.
func (d *Deputy) look(ctx context.Context, master *View, doubted string) {
	heir := d.of.snapshot.Load().Candidate // to be promoted in a failover
	all := slices.DeleteFunc(slices.Clone(master.Replicas()), func(r Replica) bool { return r.Address == master.Master || r.Address == heir })
	v := d.View()
	v.known.Store(&MasterStats{Replicas: all})
	now := time.Now() // the same for all, so that each is asked once, however long it takes
	for reason := doubted; ctx.Err() == nil; {
		r := d.best(all, master.Serving(), doubted != "", now)
		switch {
		case r == nil:
			d.become(View{State: Doubt, Reason: cmp.Or(reason, "none of the replicas known to the Sentinels can be read from")}, all)
			return
		case r.Address == v.Master && doubted == "" && !d.strays(ctx, r, master):
			return
		}
		p := d.of.ask(ctx, r.Address)
		if p.verdict == isReplica || p.verdict == isLocked {
			d.become(View{State: Serving, Master: r.Address, RunID: p.runID, Proven: p.verdict == isReplica, Reason: p.why, follows: p.follows}, all)
			d.affirmed.Store(&affirmation{d.View().Seq, p.asked})
			d.inherited = ""
			return
		}
		d.avoided[r.Address] = time.Now().Add(avoidedFor)
		reason = p.why
	}
}

// strays reports whether the current replica says role:master, although another node is the master: then
// somebody has detached it, and it would accept writes that will be lost. It is asked only while it has no link.
func (d *Deputy) strays(ctx context.Context, r *Replica, master *View) bool {
	if r.LinkUp || !master.Serving() || time.Since(d.affirmed.Load().asked) < avoidedFor {
		return false
	}
	p := d.of.ask(ctx, r.Address)
	if p.verdict == isReplica {
		d.affirmed.Store(&affirmation{d.View().Seq, p.asked})
	}
	return p.verdict == isMaster
}

// best returns the replica that should serve, or nil if none can. The current one remains, unless it
// is down, or has lost the link to its master for long and another has not.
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
			if r.LinkUp || patient {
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
	if old.State == v.State && old.Master == v.Master && old.RunID == v.RunID && old.Proven == v.Proven && old.follows == v.follows {
		return
	}
	v.Name, v.Seq, v.Since = d.name, old.Seq+1, time.Now()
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
