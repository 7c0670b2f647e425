package chaos

import (
	"context"
	"fmt"
	"strings"
	"time"

	"holdfast/internal/redistest"
)

// Repetition is one fault again and again: the same cluster, the same endpoint, and
// the same clients, which stay connected. Before each next fault they pause, and
// all that they were ever told is compared with what the master of that moment
// holds, so that a write is missed, too, that is lost later than at once.
type Repetition struct {
	Config                      // without Clients and Duration
	Apart  func() time.Duration // from one fault to the next; longer while the master has no replica in sync
	// Judged gets each verdict, which is on everything since the beginning, and says
	// whether to go on. In vain: the Sentinels have called that failover off.
	Judged func(v *Verdict, vain bool) (on bool)
}

// enough is how long a failover may take before it counts as called off: Sentinel
// waits for its failover-timeout, 10 s here.
const enough = 15 * time.Second

// leisure is how much slower than others these clients are: their evidence grows
// for an hour, and all of it is compared each time.
const leisure = 10

// Run starts a cluster and an endpoint, and ends when Judged says so. An error
// means that something could not be judged.
func (r Repetition) Run(ctx context.Context) error {
	r.Config = r.withDefaults()
	o := r.Fault.Options()
	o.Server = r.Server
	c, err := redistest.Start(ctx, o)
	if err != nil {
		return err
	}
	defer c.Stop()
	stage, front, err := r.set(ctx, c)
	if err != nil {
		return err
	}
	defer stage.strike()
	a := r.arena(stage.audience(), front.Addr)
	t := new(timeline)
	defer func() { r.recount(c, t, a.began) }()
	team := newRegulars(a)
	team.start()
	defer team.finish()
	if err := team.going(ctx); err != nil {
		return err
	}
	for s := (&scene{Stage: stage, front: front, clock: a.clock}); ; {
		v, vain, err := r.once(ctx, s, team, t)
		if err != nil || !r.Judged(v, vain) {
			return err
		}
	}
}

// newRegulars makes clients that only ever act in turns, and so can pause.
func newRegulars(a *arena) *crew {
	c := &crew{arena: a, counts: make(map[string]int)}
	a.slowdown = leisure
	c.writers()
	c.readers()
	c.transfers()
	c.increments()
	return c
}

// once injects the fault, waits until the next is due, and judges.
func (r Repetition) once(ctx context.Context, s *scene, team *crew, t *timeline) (v *Verdict, vain bool, err error) {
	due := time.After(r.Apart())
	watch := observe(ctx, s.Nodes, s.clock)
	brief, cancel := context.WithTimeout(ctx, enough)
	defer cancel()
	if err = r.Fault.inject(brief, s); err != nil && brief.Err() != nil {
		s.mark("nothing came of it: %v", err)
		vain, err = true, nil
	}
	if err == nil {
		err = s.ready(ctx, due)
	}
	team.turns.Lock()
	defer team.turns.Unlock()
	t.promotions = append(t.promotions, watch.promotions()...)
	t.end = s.clock()
	s.standing(ctx)
	t.events = s.events
	if err != nil {
		return nil, vain, fmt.Errorf("%s: %w", r.Fault.Name, err)
	}
	master, err := s.reigning(ctx)
	if err != nil {
		return nil, vain, err
	}
	d, err := openData(ctx, master)
	if err != nil {
		return nil, vain, err
	}
	defer d.close()
	v, err = judge(r.Fault, team.clients(), t, d)
	return v, vain, err
}

// ready waits until the next fault is due and there is somebody to fail over to.
func (s *scene) ready(ctx context.Context, due <-chan time.Time) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-due:
	}
	return retry(ctx, func() error {
		master, err := s.master(ctx)
		if err != nil {
			return err
		}
		return s.successor(ctx, master)
	})
}

// standing marks how far each node is, since when its data are its own, and what
// the endpoint says of its last failover: what a loss is explained with.
func (s *scene) standing(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, asking)
	defer cancel()
	var nodes []string
	for _, n := range s.Nodes {
		i, err := n.Info(ctx, "replication")
		if err != nil {
			nodes = append(nodes, fmt.Sprintf("%s: %v", n.Name, err))
			continue
		}
		nodes = append(nodes, fmt.Sprintf("%s is %s at %s of %.8s, which left %.8s at %s", n,
			i["role"], i["master_repl_offset"], i["master_replid"], i["master_replid2"], i["second_repl_offset"]))
	}
	s.mark("%s", strings.Join(nodes, "; "))
	if s.front.Status == nil {
		return
	}
	st, err := s.front.Status(ctx)
	if err != nil {
		s.mark("the endpoint has no status: %v", err)
		return
	}
	for _, m := range st.Masters {
		if n := len(m.Failovers); n > 0 {
			f := m.Failovers[n-1]
			s.mark("the endpoint went from %s to %s, epoch %d, at %s: %s; seconds later %v; lost bytes %d",
				f.From, f.To, f.Epoch, f.Began.Format("15:04:05.000"), f.Why, f.Steps, f.Lost)
		}
	}
}
