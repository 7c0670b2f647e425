package proxy

import (
	"cmp"
	"context"
	"slices"
	"time"

	"holdfast/sentinel"
)

// outage is the time in which a master has been absent or silent without a break.
type outage struct {
	since     instant // zero if there is none
	checkedAt instant
}

// maxOutageCheckGap is the time between two checks above which holdfast itself has been stalled.
const maxOutageCheckGap = 500 * time.Millisecond

// update begins or ends the outage. silentSince is when the oldest unanswered probe of v's master
// began, or the zero time.
func (o *outage) update(v *sentinel.View, silentSince time.Time, now instant) {
	if o.checkedAt != 0 && now.Sub(o.checkedAt) > maxOutageCheckGap && o.length(o.checkedAt) < maxOutageCheckGap {
		o.since = now // the reply may be waiting in its socket
	}
	switch o.checkedAt = now; {
	case !v.Serving():
		o.since = cmp.Or(o.since, now)
	case silentSince.IsZero():
		o.since = 0
	default:
		o.since = max(o.since, instantOf(silentSince))
	}
}

func (o *outage) length(now instant) time.Duration { return now.Sub(cmp.Or(o.since, now)) }

// watchOutages makes m's listeners fail fast during each outage that outlasts their fail_fast_after,
// until ctx is done.
func (p *Proxy) watchOutages(ctx context.Context, m *master) {
	listeners := slices.DeleteFunc(slices.Clone(p.listeners), func(lis *listener) bool { return lis.master != m || lis.cfg.FailFastAfter == 0 })
	if len(listeners) == 0 {
		return
	}
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	o := outage{since: instant(m.outageSince.Load())}
	for {
		v, now := m.tracker.View(), readClock()
		o.update(v, m.unansweredSince(v.Master), now)
		if v.Serving() && o.length(now) > tickInterval { // probes need new connections, and the open ones may still work
			p.runOnAllLoops(func(l *loop) { o.since = max(o.since, l.backends[m.index].silence.heardAt) })
		}
		m.outageSince.Store(int64(o.since))
		for _, lis := range listeners {
			lis.setFailingFast(o.length(now) >= time.Duration(lis.cfg.FailFastAfter))
		}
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
			if !failing {
				l.onHeardFromMaster(l.backends[lis.master.index]) // by a probe; refused commands get no reply
			}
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
	if m.tracker.View().Serving() {
		return "it does not reply"
	}
	return m.tracker.Reason()
}
