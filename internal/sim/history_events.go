//go:build sim

package sim

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

// What each process could know of each failover. It could know what has reached its socket, and what a
// Sentinel would have told it, so a holdfast that fails to subscribe or to poll gains no excuse.

const (
	// eventDelay is how long an event of a Sentinel may take to stop holdfast's writes.
	eventDelay = 15 * ms
	// recoveryTime is how long holdfast may take to reconnect, or to notice that replicas follow again.
	recoveryTime = 3 * time.Second
)

// route is the path from one machine to a server. Without a client, it stands for the
// punctual delivery of a Sentinel's events.
type route struct{ client, server *simnet.Host }

type interval struct{ from, to time.Duration }

type intervals []interval

func (w *world) sampleRoutes() {
	w.recordRoutes()
	w.recordNotices()
	w.net.After(sampleInterval, w.sampleRoutes)
}

func (w *world) recordRoutes() {
	now := w.net.Now()
	record := func(r route, cut bool) {
		if !cut {
			return
		}
		if all := w.cuts[r]; len(all) > 0 && all[len(all)-1].to >= now {
			all[len(all)-1].to = now + sampleInterval
		} else {
			w.cuts[r] = append(all, interval{now - sampleInterval, now + sampleInterval})
		}
	}
	drops := func(a, b *simnet.Host) bool { return !a.Reaches(b) || a.DelayedUntil(b) >= now }
	for _, s := range w.sentinels {
		record(route{nil, s.Host}, !s.Prompt())
		for _, h := range w.holdfasts {
			record(route{h.host, s.Host}, !s.Responsive() || s.LackedMaster(now) || drops(h.host, s.Host) || h.host.LastBreak(s.Host) >= max(now-sampleInterval, 1))
		}
		for _, n := range w.nodes {
			record(route{s.Host, n.Host}, !s.Host.Reaches(n.Host))
		}
	}
	for _, n := range w.nodes {
		for _, h := range w.holdfasts {
			record(route{h.host, n.Host}, drops(h.host, n.Host))
		}
		for _, other := range w.nodes {
			record(route{other.Host, n.Host}, !other.Host.Reaches(n.Host))
		}
	}
}

// wasCut reports whether a route failed at any moment between two times.
func (w *world) wasCut(client, server *simnet.Host, from, to time.Duration) bool {
	return slices.ContainsFunc(w.cuts[route{client, server}], func(i interval) bool { return i.from <= to && i.to >= from })
}

// couldAsk reports whether s would have answered p all the time.
func (p *process) couldAsk(s *sentinelmodel.Sentinel, from, to time.Duration) bool {
	return !p.w.wasCut(p.owner.host, s.Host, max(from-recoveryTime, p.startedAt), to)
}

// couldProbe reports whether n would have answered p's probes all the time since then.
func (p *process) couldProbe(n *node, since time.Duration) bool {
	return !p.loginRefused() && p.couldReach(n, since)
}

// couldReach reports whether n would have answered each new connection of p.
func (p *process) couldReach(n *node, since time.Duration) bool {
	return !n.was(since, func(c condition) bool { return c.silent || c.full }) && !p.w.wasCut(p.owner.host, n.Host, since, never)
}

// notice has the times from which a process could know of the stages of a failover, or never.
type notice struct{ election, promotion, outcome time.Duration }

func (f *failover) noticeOf(p *process) *notice {
	if f.notices[p] == nil {
		f.notices[p] = &notice{never, never, never}
	}
	return f.notices[p]
}

// recordNotices records what the processes must know by now, if they subscribe and poll.
func (w *world) recordNotices() {
	now := w.net.Now()
	for _, f := range w.failovers {
		for i, s := range w.sentinels {
			if f.knownAt[i] == never && (f.switchedAt != never && s.ConfigEpoch() >= f.Epoch || f.endedAt != never && s == f.Leader) {
				f.knownAt[i] = now
			}
		}
		for _, h := range w.holdfasts {
			for _, p := range h.processes {
				if n := f.noticeOf(p); n.outcome == never {
					f.updateNotice(p, n)
				}
			}
		}
	}
}

func (f *failover) updateNotice(p *process, n *notice) {
	w, now := f.w, f.w.net.Now()
	arrived := func(sentAt time.Duration) bool { return now-sentAt >= 2*w.network.Latency } // a partition can still drop the event
	if arrived(f.electedAt) && p.couldAsk(f.Leader, now, now) && (!w.wasCut(nil, f.Leader.Host, now-time.Second, now) || now-f.electedAt > probeTime) {
		n.election = min(n.election, now)
		if arrived(f.promotedAt) && !w.wasCut(nil, f.Leader.Host, now-time.Second, now) {
			n.promotion = min(n.promotion, now)
		}
	}
	for i, s := range w.sentinels {
		if now-f.knownAt[i] > probeTime && p.couldAsk(s, now, now) {
			n.outcome = now
		}
	}
}

// watchEvents records the events that arrive on a subscription of p.
func (w *world) watchEvents(p *process, socket *simnet.Socket) {
	var events frameStream
	epoch := ^uint64(0)
	socket.OnReceive = func(b []byte) {
		events.write(b, func(frame string) {
			words := respclient.Decode(frame).Elems
			if len(words) != 4 {
				return
			}
			name, text := words[2].Text, words[3].Text
			if name == "+new-epoch" {
				epoch, _ = strconv.ParseUint(text, 10, 64)
			}
			f := w.lastFailover(func(f *failover) bool { return f.Leader.Host.IP == socket.RemoteAddr().Addr() && f.Epoch <= epoch })
			if f == nil || !strings.Contains(text, " "+masterName+" ") {
				return
			}
			switch n := f.noticeOf(p); name {
			case "+elected-leader":
				n.election = min(n.election, w.net.Now())
			case "+failover-state-wait-promotion":
				n.promotion = min(n.promotion, w.net.Now())
			}
		})
	}
}
