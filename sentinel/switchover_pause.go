package sentinel

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/node"
)

// CLIENT PAUSE WRITE stops the writers that this holdfast cannot hold. The pause is short and is
// renewed, so that it ends soon if holdfast dies. It is never ended early: once the failover has
// begun, the other holdfasts use its last period to take back their paused writes.
//
// A Sentinel's PING waits behind its paused PUBLISH, so a pause that is much longer than
// down-after-milliseconds could start a second failover.

const (
	pausePeriod       = 500 * time.Millisecond
	maxPauses         = 3
	renewalsPerPeriod = 5
)

// writePause is a running pause. Its methods may be called on nil, which stands for no pause.
type writePause struct {
	until  atomic.Pointer[time.Time] // it lasts at least until then, without a gap since it began
	period time.Duration
	end    func()
}

// holds reports whether the master has executed no write since the pause began.
func (p *writePause) holds() bool { return p != nil && time.Now().Before(*p.until.Load()) }

// stop ends the renewals.
func (p *writePause) stop() {
	if p != nil {
		p.end()
	}
}

// downAfter returns the shortest down-after-milliseconds of the Sentinels.
func (s *switchover) downAfter() time.Duration {
	shortest := time.Hour
	for _, r := range s.t.snapshot.Load().Sentinels.Reachable {
		if r.DownAfter > 0 {
			shortest = min(shortest, r.DownAfter)
		}
	}
	return shortest
}

// choosePause decides whether the master is paused, and says what is not protected otherwise.
func (s *switchover) choosePause(ctx context.Context) error {
	var reason string
	if v := s.master.Version; v.Known() && (v.Major < 6 || v.Major == 6 && v.Minor < 2) {
		reason = v.String() + " has no CLIENT PAUSE WRITE"
	} else if err := s.checkRights(ctx, s.master.Addr, pauseCommand(0)); node.Refused(err) {
		reason = fmt.Sprintf("holdfast's login needs +multi +client|pause on %v", err)
	} else if err != nil {
		return fmt.Errorf("cannot check holdfast's rights on %w", err)
	}
	switch s.pauses = reason == ""; {
	case s.FenceWriters:
	case !s.pauses:
		s.progressf("warning: only writes through this holdfast will be stopped (%s); writes through other holdfasts, in tunnels or directly to the master "+
			"are not protected and may be lost; use --fence-writers to stop those too", reason)
	case s.LateDemotion:
		s.progressf("warning: writes directly to the old master are not protected between the promotion and its demotion; use --fence-writers to stop those too")
	}
	return nil
}

func pauseCommand(d time.Duration) []string {
	return []string{"CLIENT", "PAUSE", strconv.FormatInt(d.Milliseconds(), 10), "WRITE"}
}

// pauseAndCatchUp lets the candidates catch up with the paused master. It starts again if the pause was
// not renewed in time, as during a fork, or if a PING came too late for them.
func (s *switchover) pauseAndCatchUp(ctx context.Context) error {
	if !s.pauses {
		return s.awaitOffsets(ctx)
	}
	for attempt := 1; ; attempt++ {
		if err := s.pauseWrites(ctx, time.Duration(attempt)*pausePeriod); err != nil {
			return err
		}
		if err := s.awaitOffsets(ctx); err != nil || attempt == maxPauses || s.pause.holds() && !s.lacksPing {
			return err
		}
		s.progressf("%s may have got ahead of its replicas; pausing it again", s.master.Addr)
		s.pause.stop()
		if !sleep(ctx, s.pause.period+retryInterval, nil) { // the Sentinels get their replies between two pauses
			return fmt.Errorf("the replicas did not catch up with %s: %w", s.master.Addr, ctx.Err())
		}
	}
}

// pauseWrites pauses the master's writes until about one period after s.pause.stop.
func (s *switchover) pauseWrites(ctx context.Context, period time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	start := time.Now()
	c, err := s.connectOldMaster(ctx)
	if err != nil {
		cancel()
		return err
	}
	// A period must outlast two round trips, and connecting takes at least that long.
	period = max(period, time.Since(start)*3/2)
	if !s.Force {
		period = min(period, s.downAfter()/2)
	}
	period = period.Truncate(time.Millisecond)
	limit := time.AfterFunc(s.pauseLimit()+period, cancel)
	var renewing sync.WaitGroup
	p := &writePause{period: period, end: sync.OnceFunc(func() {
		limit.Stop()
		cancel()
		renewing.Wait()
		c.Close()
	})}
	s.undo = append(s.undo, p.stop)
	renew := func() error {
		until := time.Now().Add(period)
		_, err := c.Do(pauseCommand(period)...)
		if err == nil && (p.until.Load() == nil || p.holds()) {
			p.until.Store(&until)
		}
		return err
	}
	if err := renew(); err != nil {
		return fmt.Errorf("pause the writes of %s: %w", s.master.Addr, err)
	}
	renewing.Go(func() {
		for sleep(ctx, time.Until(p.until.Load().Add(period/renewalsPerPeriod-period)), nil) {
			if renew() != nil || !p.holds() {
				return
			}
		}
	})
	s.pause = p
	s.progressf("paused: %s delays the writes of all other clients", s.master.Addr)
	return nil
}

// endPause is called once the master's writers are stopped in another way. If the pause has ended
// too soon, the new master must also have what the old one, at c, has executed since.
func (s *switchover) endPause(c *node.Conn) {
	interrupted := s.pause != nil && !s.pause.holds()
	s.pause.stop()
	if s.pause = nil; !interrupted {
		return
	}
	if info, err := nodeinfo.Query(c, "replication"); err == nil && info.History.ID == s.master.History.ID {
		s.ackedOffset = max(s.ackedOffset, info.Offset)
	} else {
		s.unprotected = fmt.Sprintf("the pause of %s was not renewed in time, and its last offset is unknown", s.master.Addr)
	}
}
