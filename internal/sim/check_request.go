//go:build sim

package sim

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/sim/simnet"
)

// request is a SENTINEL FAILOVER that holdfast has sent.
type request struct {
	by           *process
	from         netip.AddrPort
	at           time.Duration
	switchover   *switchover             // nil after a crash
	unlinked     bool                    // no replica had been receiving the writes of the master before its crash
	afterRestart bool                    // the master was running as a master when holdfast checked it
	failover     *sentinelmodel.Failover // that it has started, or nil
}

// onConnWrite records what a process writes outside its loops.
func (w *world) onConnWrite(p *process, s *simnet.Socket, text string) {
	if strings.Contains(text, "\r\nFAILOVER\r\n") && !strings.Contains(text, "\r\nholdfast-check-") { // a test of the right names no monitored master
		r := &request{by: p, from: s.LocalAddr(), at: w.net.Now()}
		w.net.Logf(p.name, "sends SENTINEL FAILOVER to %v", s.RemoteAddr())
		if w.sentRequests = append(w.sentRequests, r); p.switchover != nil && !p.switchover.asked {
			r.switchover, p.switchover.asked = p.switchover, true
		} else {
			w.count("requests")
			m := w.master()
			killedAgain := m.term == m.restartedInTerm && m.restartedWith != redismodel.AppendOnly && r.at-m.killedAt < maxCheckAge && m.killedAt-m.StartedAt() < recoveryTime
			r.afterRestart = (m.Running() || killedAgain) && m.IsMaster()
			r.unlinked = !m.Running() && w.findNode(func(n *node) bool {
				return n.wasBetween(m.killedAt-probeTime, m.killedAt, func(c condition) bool { return c.source == m })
			}) == nil
			w.checkRequest(r)
		}
	}
	if strings.Contains(text, "\r\nPSUBSCRIBE\r\n") {
		w.watchEvents(p, s)
	}
	if strings.Contains(text, "\r\nSUBSCRIBE\r\n") && s.RemoteAddr().Port() == redisPort {
		p.owner.watchSubscribing(s)
	}
	if strings.Contains(text, "\r\nREPLICAOF\r\n") {
		if n := w.nodeAt(s.RemoteAddr().String()); n != nil {
			n.reconfiguredAt = w.net.Now()
		}
	}
	if w.switchovers || w.requests {
		w.noteRequest(p, s, text)
	}
}

// requestOf returns the request that started a failover, or nil.
func (w *world) requestOf(f *sentinelmodel.Failover) *request {
	if i := slices.IndexFunc(w.sentRequests, func(r *request) bool { return r.failover == f }); i >= 0 {
		return w.sentRequests[i]
	}
	return nil
}

// maxCheckAge is how old holdfast's checks may be when it sends a request.
const maxCheckAge = time.Second

// checkRequest checks a request after a crash, at the moment when it is sent.
func (w *world) checkRequest(r *request) {
	p, master, now := r.by, w.master(), w.net.Now()
	switch {
	case !w.requests:
		w.violate("request", "%s asks for a failover with on_crash: wait", p.name)
	case r.afterRestart:
		// After a restart the replicas are about to lose their data, so any of them is better than waiting.
		since := now - maxCheckAge
		if w.findNode(func(n *node) bool {
			return !master.History().Extends(n.stateAt(since).data) || n.Offset() > master.Offset() ||
				master.restartedWith != redismodel.AppendOnly && n.hasStreamOfKilled(master) // nothing shows that their data is equal
		}) == nil &&
			master.Running() && master.StartedAt() < since-w.redis.LoadTime && !master.wasReplica(since) {
			w.violate("request", "%s asks for a failover, although %s runs and has all data", p.name, master.Host.Name)
		}
	default:
		for _, s := range w.sentinels {
			choice, _ := s.Choice().(*node)
			if choice == nil || !s.Responsive() || w.wasCut(p.owner.host, s.Host, now-maxCheckAge, now) {
				continue
			}
			if better := w.betterReplica(master, choice); better != nil && choice.Running() {
				w.violate("request", "%s asks for a failover while %s would select %s, which lacks writes that %s has", p.name, s.Host.Name, choice.Host.Name, better.Host.Name)
			}
		}
	}
}

// checkRequestedPromotion checks that a requested failover keeps the writes of all replicas.
func (w *world) checkRequestedPromotion(f *failover) {
	r, old, promoted := w.requestOf(f.Failover), f.Old.(*node), f.New.(*node)
	if r == nil || r.switchover != nil {
		return
	}
	better, since := w.betterReplica(old, promoted), r.at-maxCheckAge
	if better == nil {
		return
	}
	v := violation
	switch {
	case better.was(since, isSilent) || w.wasCut(f.Leader.Host, better.Host, since, never):
		v = exemptAs("absent-replica-promoted")
	case promoted.StartedAt() > since, r.afterRestart && promoted.Priority < better.Priority: // the replicas are about to copy the master, so holdfast cannot wait
		v = exemptAs("restart-without-data")
	case (r.afterRestart || old.StartedAt() > r.at) && promoted.ReplicationIDs()[1] != better.ReplicationIDs()[0]:
		// It has copied the restarted master, or is an earlier master with an offset in another stream.
		v = exemptAs("restart-without-data")
	}
	w.report(v, "lost-write", "the requested failover promotes %s, which lacks writes that %s has", promoted.Host.Name, better.Host.Name)
}

// betterReplica returns a working replica of master that has writes that n lacks, or nil.
func (w *world) betterReplica(master, n *node) *node {
	return w.findNode(func(r *node) bool {
		return r.MasterAddr() == master.Addr() && r.Responsive() && !r.faulty && r.Last() != nil && !n.Has(r.Last()) && (n.Last() == nil || r.Has(n.Last()))
	})
}

// onRequest checks that all holdfasts together make one request for a crash.
func (w *world) onRequest(s *sentinelmodel.Sentinel, from netip.AddrPort, err error) {
	i := slices.IndexFunc(w.sentRequests, func(r *request) bool { return r.from == from })
	if i < 0 { // from a scenario
		return
	}
	r := w.sentRequests[i]
	for _, earlier := range w.sentRequests {
		f := earlier.failover
		if r.switchover != nil || earlier.switchover != nil || f == nil || f.Stage == sentinelmodel.Aborted || f.Late || f.Epoch <= s.ConfigEpoch() && f != s.Leading() {
			continue
		}
		if f.Old != w.nodeAt(r.by.view().Master) { // another crash
			continue
		}
		// The lease ends with its connection, and then only the first leader knows of the request.
		unseen := r.by != earlier.by && !r.by.couldAsk(f.Leader, earlier.at, r.at)
		w.report(exemptAs("unseen-failover").when(unseen), "second-request", "%s asks %s for a failover %v after %s", r.by.name, s.Host.Name, r.at-earlier.at, earlier.by.name)
	}
	if err == nil {
		r.failover = s.Leading()
	}
}

// checkNotOutdated checks that a command is not sent to a master that has restarted with less data
// than a replica still has. holdfast can know that only if it has served the master before.
func (w *world) checkNotOutdated(p *process, cmd *command, to *node) {
	if !w.requests || !to.IsMaster() || to != w.master() || to.term != to.restartedInTerm || !p.served[nodeTerm{to, to.term - 1}] {
		return
	}
	r := w.betterReplica(to, to)
	if r == nil || !to.received(r.History()[len(to.History())]) { // its further writes may be those of an earlier master
		return
	}
	// Only a master's INFO shows a hidden replica, and a new process may not have seen it there yet.
	unknown := !r.Announced() && p.startedAt > to.killedAt-recoveryTime && !r.followed(to, to.killedAt-probeTime, to.killedAt-1, never)
	unrecognizable := unknown || !r.hasStreamOfKilled(to) || !p.couldReach(r, to.killedAt)
	v := p.judgeRefusedProbes(to, to.StartedAt()).or(exemptAs("restart-without-data").when(unrecognizable))
	w.report(v, "outdated-master", "%v is sent to %s, which has restarted without writes that %s has", cmd, to.Host.Name, r.Host.Name)
}

// hasStreamOfKilled reports whether n still has a replication id of the master's previous process.
func (n *node) hasStreamOfKilled(master *node) bool {
	id := n.ReplicationIDs()[0]
	return id != "" && slices.Contains(master.killedWithIDs[:], id)
}

// notePause records that holdfast has paused a restarted master, which another process may be serving.
func (w *world) notePause(args []string) {
	if len(args) == 3 && args[0] == "CLIENT" && args[1] == "PAUSE" {
		millis, _ := strconv.Atoi(args[2])
		w.count("pauses of a restarted master")
		w.disturb(unsettled)(time.Duration(millis)*ms + time.Second)
	}
}
