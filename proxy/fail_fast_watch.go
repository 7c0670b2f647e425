package proxy

import (
	"cmp"
	"context"
	"time"

	"holdfast/sentinel"
)

// outage is the time in which a listener's master has been absent or silent without a break.
type outage struct {
	since     instant // zero if there is none
	checkedAt instant
	heardAt   instant // no outage counts from before this time
}

// maxOutageCheckGap is the time between two checks above which holdfast itself has been stalled.
const maxOutageCheckGap = 500 * time.Millisecond

// update returns the length of the outage. silentSince is when the oldest unanswered probe of v's
// master began, or the zero time.
func (o *outage) update(v *sentinel.View, silentSince time.Time, now instant) time.Duration {
	if o.checkedAt != 0 && now.Sub(o.checkedAt) > maxOutageCheckGap && (o.since == 0 || o.checkedAt.Sub(o.since) < maxOutageCheckGap) {
		o.heardAt = now // the reply may be waiting in its socket
	}
	switch o.checkedAt = now; {
	case !v.Serving():
		o.since = cmp.Or(o.since, now)
	case silentSince.IsZero():
		o.since = 0
		return 0
	default:
		o.since = instantOf(silentSince)
	}
	return now.Sub(max(o.since, o.heardAt))
}

// watchOutages makes the listener fail fast during each outage that outlasts fail_fast_after, until ctx
// is done.
func (lis *listener) watchOutages(ctx context.Context) {
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	var o outage
	for {
		v := lis.master.tracker.View()
		isLong := func() bool {
			return o.update(v, lis.master.unansweredSince(v.Master), readClock()) >= time.Duration(lis.cfg.FailFastAfter)
		}
		if isLong() && v.Serving() && !lis.failingFast.Load() { // probes need new connections, and the open ones may still work
			lis.proxy.runOnAllLoops(func(l *loop) { o.heardAt = max(o.heardAt, l.backends[lis.master.index].lastReplyAt) })
		}
		lis.setFailingFast(isLong())
		select {
		case <-ticker.C:
		case <-v.Superseded():
		case <-ctx.Done():
			return
		}
	}
}

// setFailingFast passes a change on to the loops.
func (lis *listener) setFailingFast(failing bool) {
	if lis.failingFast.Swap(failing) == failing {
		return
	}
	p := lis.proxy
	for _, l := range p.loops {
		l.post(func(l *loop) {
			l.failingFast[lis.index] = failing
			for s := range l.allSessions() {
				if s.listener == lis {
					l.wake(s)
				}
			}
		})
	}
	if failing {
		p.log.Warn().Str("listener", lis.cfg.Address).Str("master", lis.master.name).Str("reason", lis.master.outageReason()).
			Msg("the outage has outlasted fail_fast_after; commands fail at once until a master answers")
	} else {
		p.log.Info().Str("listener", lis.cfg.Address).Str("master", lis.master.name).Msg("a master answers; commands no longer fail at once")
	}
}

// outageReason says why the master is absent, or else that it is silent.
func (m *master) outageReason() string {
	if v := m.tracker.View(); v.Serving() {
		return "it does not reply"
	}
	return m.tracker.Reason()
}
