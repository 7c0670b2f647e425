package sentinel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// With SENTINEL FAILOVER alone, everything is lost that is written between the replica's last
// acknowledgement and its promotion. A switchover prevents that: holdfast fences the master
// itself, waits until its replicas have everything, and only then asks a Sentinel. The order of
// the steps is essential; each is bounded and can be undone.

// Time limits of the steps.
const (
	drainTime  = 2 * time.Second // for the answers in flight
	offsetTime = 2 * time.Second // for the replicas to receive everything
	askTime    = time.Second     // for one question to a node or a Sentinel
	handTime   = 5 * time.Second // to restore a setting on a server
	askAgain   = 100 * time.Millisecond
	smallLag   = 64 << 20 // bytes that a replica may lack before the fence
)

// Switchover is a planned failover. Drain and Say are called on the goroutine that
// runs it.
type Switchover struct {
	Master       string // its name
	To           string // address or announced name of the node that should become master; "": Sentinel chooses
	DryRun       bool   // only check
	FenceWriters bool   // also stop writers that do not use this holdfast
	Timeout      time.Duration
	// Drain returns when nothing is in flight to the fenced master, or with the reason why not
	// when ctx ends.
	Drain func(ctx context.Context) error
	// Say is called with each step, as one line.
	Say func(line string)
}

// switchover is a running Switchover.
type switchover struct {
	Switchover
	g      *Group
	t      *Tracker
	p      prober
	began  time.Time
	old    *View      // the View that served
	master position   // the old master
	heirs  []position // the replicas that Sentinel may choose
	heir   string     // the one that it should choose; "": any
	acked  int64      // the offset that all heirs had before the failover
	via    string     // the Sentinel that will start the failover
	undo   []func()   // called in reverse order
	saved  bool       // holdfast has demoted the old master, which wrote its configuration file
	fenced time.Time  // when commands began to wait
}

// Switchover runs a planned failover. It returns nil when another master is served or, with
// DryRun, could be. After an error the old master continues to serve, unless a failover that
// has begun decides otherwise. Changed settings on servers are restored before Switchover
// returns, even if ctx has ended.
func (g *Group) Switchover(ctx context.Context, o Switchover) error {
	t := g.trackers[o.Master]
	if t == nil {
		return fmt.Errorf("no listener is for a master named %q; there are: %s", o.Master, strings.Join(g.names, ", "))
	}
	if !t.switching.TryLock() {
		return errors.New("another switchover of this master, or a reload, is under way")
	}
	defer t.switching.Unlock()
	ctx, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	s := &switchover{Switchover: o, g: g, t: t, p: t.prober, began: time.Now()}
	s.p.timeout = askTime
	defer s.putBack()
	if err := s.check(ctx); err != nil {
		return err
	}
	if o.DryRun {
		s.say("nothing was changed (dry run); a switchover can begin")
		return nil
	}
	return s.run(ctx)
}

// BarSwitchovers refuses switchovers until allow is called, and fails if one is under way. Their fence
// holds in this process only, so no successor may serve meanwhile.
func (g *Group) BarSwitchovers() (allow func(), err error) {
	unlock := func(names []string) {
		for _, name := range names {
			g.trackers[name].switching.Unlock()
		}
	}
	for i, name := range g.names {
		if !g.trackers[name].switching.TryLock() {
			unlock(g.names[:i])
			return nil, fmt.Errorf("a switchover of %q is under way; try again after it", name)
		}
	}
	return func() { unlock(g.names) }, nil
}

// say reports a step, with the milliseconds since the beginning.
func (s *switchover) say(format string, args ...any) {
	line := fmt.Sprintf("%6d ms  %s", time.Since(s.began).Milliseconds(), fmt.Sprintf(format, args...))
	s.t.log.Info().Msg("switchover: " + strings.TrimSpace(line))
	s.Say(line)
}

// putBack restores what was changed, in reverse order.
func (s *switchover) putBack() {
	for _, undo := range slices.Backward(s.undo) {
		undo()
	}
	s.undo = nil
}

// run performs the steps after the checks.
func (s *switchover) run(ctx context.Context) error {
	if s.heir != "" {
		if err := s.prefer(ctx); err != nil {
			return err
		}
	}
	s.undo = append(s.undo, s.t.unfence)
	length := drainTime + offsetTime + s.t.machine.rules.fenceTimeout
	s.t.warn(ctx, s.old, length)
	v, err := s.t.fenceOff(ctx, s.old, length)
	if err != nil {
		return err
	}
	s.fenced = v.Since
	s.say("fenced: commands to %s wait here", s.old.Master)
	if s.FenceWriters {
		if err := s.fenceWriters(ctx); err != nil {
			return err
		}
	}
	if err := s.drain(ctx); err != nil {
		return err
	}
	if err := s.awaitOffsets(ctx); err != nil {
		return err
	}
	if err := s.g.tellSentinel(ctx, s.via, "SENTINEL", "FAILOVER", s.Master); err != nil {
		return fmt.Errorf("the Sentinel %s refuses the failover: %w", s.via, err)
	}
	s.say("Sentinel %s was told to fail over", s.via)
	if err := s.follow(ctx); err != nil {
		return err
	}
	if s.FenceWriters {
		s.demote(ctx)
	}
	return nil
}

// drain waits for the answers in flight. Anything written afterwards without this holdfast
// would be at risk until the promotion.
func (s *switchover) drain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, drainTime)
	defer cancel()
	if err := s.Drain(ctx); err != nil {
		return fmt.Errorf("what is under way does not end: %w", err)
	}
	s.say("drained: every command that was sent is answered")
	return nil
}

// awaitOffsets waits until every replica that Sentinel may choose has everything that the
// master had at the end of the drain.
func (s *switchover) awaitOffsets(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, offsetTime)
	defer cancel()
	now, err := s.p.replication(ctx, s.master.addr)
	if err != nil {
		return err
	}
	if now.role != "master" || now.runID != s.master.runID {
		return fmt.Errorf("%s is no longer the same master", s.master.addr)
	}
	for _, heir := range s.heirs {
		for {
			at, err := s.p.replication(ctx, heir.addr)
			if err != nil {
				return fmt.Errorf("waiting for the replicas: %w", err)
			}
			if at.offset >= now.offset {
				break
			}
			if !pause(ctx, time.Millisecond, nil) {
				return fmt.Errorf("the replica %s has %d of %d bytes after %v", heir.addr, at.offset, now.offset, offsetTime)
			}
		}
	}
	s.acked = now.offset
	s.say("replicated: %d replicas have everything, offset %d", len(s.heirs), now.offset)
	return nil
}

// follow waits until another master is served, for at most the time of the fence.
func (s *switchover) follow(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.t.machine.rules.fenceTimeout)
	defer cancel()
	for v := s.t.View(); ; v = s.t.View() {
		if v.Serving() && v.Master != s.old.Master {
			s.say("serving %s, epoch %d: commands waited for %d ms", v.Master, v.Epoch, v.Since.Sub(s.fenced).Milliseconds())
			if s.heir != "" && v.Master != s.heir {
				return fmt.Errorf("%s is master now: Sentinel preferred it to %s", v.Master, s.heir)
			}
			return nil
		}
		if v.Serving() {
			return fmt.Errorf("no replica was promoted: %s serves again", v.Master)
		}
		select {
		case <-v.Superseded():
		case <-ctx.Done():
			return fmt.Errorf("no other master was served in time (%s); the old one serves again, unless a failover is in progress", v.Reason)
		}
	}
}
