package sentinel

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

// For about eleven seconds after a failover, an old master that is still alive reports role:master
// and accepts writes that will be lost, because Sentinel demotes it only after seeing it in that
// state for eight seconds. holdfast sends it nothing, but other clients may. With
// failover.demote_old_master, holdfast demotes it the way Sentinel would.

// A new replica replaces its data with its master's. holdfast therefore demotes a node only if that
// provably loses no more than the failover did: the process is the one that was served, another
// node was elected after it, and that node has its data.

// demotion is a request to make an old master a replica of the new one.
type demotion struct {
	oldMaster       string // address to dial
	newMaster       string // address to dial
	announcedMaster string // newMaster as the Sentinels announce it; the old master may be unable to reach the dial address

	runID       string // of the old master when it was served
	ackedOffset int64  // highest offset acknowledged by its replicas; the new master must have it
}

// unsafeReason returns why the old master must not be demoted, or "" if it may be. The arguments
// are the latest probes of the two nodes.
func (d demotion) unsafeReason(oldProbe, newProbe probeResult) string {
	switch {
	case d.runID == "" || oldProbe.RunID != d.runID:
		return fmt.Sprintf("the process at %s is not the one that was master", d.oldMaster)
	case oldProbe.History.ID == "" && oldProbe.Version.Known():
		return fmt.Sprintf("%s (%s) reports no replication id, so nothing shows that %s has its data", d.oldMaster, oldProbe.Version, d.newMaster)
	case oldProbe.History.ID == "" || newProbe.History.PrevID != oldProbe.History.ID && newProbe.History.ID != oldProbe.History.ID:
		return fmt.Sprintf("the data on %s was not replicated from %s", d.newMaster, d.oldMaster)
	case newProbe.History.PrevID == oldProbe.History.ID && newProbe.History.PrevOffset < d.ackedOffset:
		return fmt.Sprintf("%s is missing %s that another replica of %s had received", d.newMaster, plural(d.ackedOffset-newProbe.History.PrevOffset, "byte"), d.oldMaster)
	case oldProbe.Keys > 0 && newProbe.Keys == 0:
		return fmt.Sprintf("%s is empty and %s has %s", d.newMaster, d.oldMaster, plural(oldProbe.Keys, "key"))
	}
	return ""
}

// The demotion of an unreachable master is retried for a while. A successful demotion is never
// repeated.
const (
	demoteInterval    = time.Second
	maxDemoteAttempts = 30
)

// demotionResult is the result of one demotion attempt.
type demotionResult struct {
	demotion
	demoted    bool   // the node was still master and is now a replica
	skipReason string // why demoting it is unsafe, or ""
	saveErr    error  // it was demoted, but CONFIG REWRITE failed
	killErr    error  // it was demoted, but CLIENT KILL failed
	err        error  // a probe or command failed; if no field is set, it already was a replica
}

// nextDemotion returns the next old master to demote, and when. It returns one only while a
// verified master is served, a majority of the Sentinels is reachable, and every reachable Sentinel
// reports that master in the current epoch and is not leading a failover.
//
// The last condition matters because a leader announces the new master some time before it
// reconnects to it. If the demotion closes the leader's connection just before that, along with the
// old master's other clients, the leader waits a second before it reconnects. With a short
// down-after-milliseconds, the new master would then appear to be down.
func (m *stateMachine) nextDemotion() (d demotion, at time.Time) {
	if !m.opts.demoteOldMaster || m.view.State != Serving || !m.view.Proven || m.view.Master != m.addr {
		return demotion{}, time.Time{}
	}
	announced := ""
	t := m.tallySentinels()
	for _, r := range t.reachable {
		if !r.hasConfig(masterConfig{m.addr, m.epoch}) || r.failoverState != "" {
			return demotion{}, time.Time{}
		}
		announced = cmp.Or(announced, r.announced)
	}
	if len(t.reachable) < t.majority() {
		return demotion{}, time.Time{}
	}
	for _, addr := range slices.Sorted(maps.Keys(m.oldMasters)) {
		old := m.oldMasters[addr]
		if addr == m.addr || !old.superseded || old.seenAsReplica || old.demoted || old.skipReason != "" || old.attempts >= maxDemoteAttempts {
			continue
		}
		next := m.now
		if !old.attemptedAt.IsZero() {
			next = old.attemptedAt.Add(demoteInterval)
		}
		if d.oldMaster == "" || next.Before(at) {
			d, at = demotion{oldMaster: addr, newMaster: m.addr, announcedMaster: announced, runID: old.runID, ackedOffset: old.ackedOffset}, next
		}
	}
	return d, at
}

// handleDemotion handles the result of an attempt to demote an old master.
func (m *stateMachine) handleDemotion(result demotionResult) {
	old, ok := m.oldMasters[result.oldMaster]
	if !ok {
		return
	}
	old.attempts++
	old.attemptedAt = m.now
	switch {
	case result.demoted:
		old.demoted = true
		m.counts.Demotions++
		m.queueLog(levelWarn, "demote", "the old master %s still reported role:master; holdfast made it a replica of %s and disconnected its clients", result.oldMaster, result.announcedMaster)
	case result.skipReason != "":
		old.skipReason = fmt.Sprintf("%s and %s both report role:master and may have different data: %s. holdfast leaves both unchanged; "+
			"Sentinel will make %[1]s a replica of %[2]s, and any data that exists only on %[1]s will be lost", result.oldMaster, result.newMaster, result.skipReason)
		m.counts.FailedDemotions++
		m.queueLog(levelWarn, "demote", "%s", old.skipReason)
	case result.err == nil:
		old.demoted = true
		m.queueLog(levelInfo, "demote", "the old master %s is already a replica", result.oldMaster)
	default:
		m.counts.FailedDemotions++
		m.queueLog(levelWarn, "demote", "cannot make the old master %s a replica of %s: %v", result.oldMaster, result.announcedMaster, result.err)
	}
	m.oldMasters[result.oldMaster] = old
}
