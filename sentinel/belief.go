package sentinel

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// propagationTimeout is how long a new configuration may take to reach every Sentinel. They exchange
// configurations every two seconds; this is a bit more than twice that. Until then, their older
// information does not count against the new one.
const propagationTimeout = 5 * time.Second

// masterConfig is what Sentinels agree on: an address and its epoch.
type masterConfig struct {
	addr  string
	epoch uint64
}

// sentinelState is what the machine remembers about one Sentinel, by the address at which it is
// watched. A Sentinel watched at two addresses is two witnesses, but counts once.
type sentinelState struct {
	member
	report            report    // the last one; zero before the first
	announcedEpoch    uint64    // epoch of its last +new-epoch
	failoverEpoch     uint64    // epoch of its last +try-failover for this master; 0 if that was missed
	failoverStartedAt time.Time // when that was; zero if it was called off
	promotedAddr      string    // the node that it has promoted, until its failover is over
	abortedAt         time.Time // when it last aborted a failover; older answers do not count
	overdueSince      time.Time // since when an answer is overdue; zero: none is
	aheadSince        time.Time // since when its epoch has been newer than that of a majority; zero: it is not
}

// String names the Sentinel in reasons and logs.
func (w *sentinelState) String() string { return "Sentinel " + w.addr }

// sentinelTally counts the Sentinels whose word counts now.
type sentinelTally struct {
	known      int      // Sentinels of this master, including dead ones, which Sentinel itself never forgets
	reachable  []report // the last report of each that has answered lately
	responsive int      // how many of these owe no answer
	quorum     int      // Sentinels needed to elect the leader of a failover: the quorum or the majority, whichever is more
}

// majority returns the majority of the known Sentinels, dead ones included.
func (t sentinelTally) majority() int { return t.known/2 + 1 }

// unresolvedReason returns why the master that the Sentinels name cannot be dialled; "" if one can
// be.
func (t sentinelTally) unresolvedReason() (reason string) {
	for _, r := range t.reachable {
		if r.addr != "" {
			return ""
		}
		reason = cmp.Or(reason, r.resolveError)
	}
	return reason
}

// votesFor returns how many Sentinels in sight name addr under this epoch.
func (t sentinelTally) votesFor(addr string, epoch uint64) int {
	n := 0
	for _, r := range t.reachable {
		if r.addr == addr && r.epoch == epoch {
			n++
		}
	}
	return n
}

// tallySentinels counts the Sentinels of the group. A Sentinel without a master of this name does not
// count.
func (m *stateMachine) tallySentinels() sentinelTally {
	last := make(map[string]*sentinelState) // for each Sentinel, the witness with the latest report
	for _, addr := range slices.Sorted(maps.Keys(m.sentinels)) {
		w := m.sentinels[addr]
		if m.foreign[addr] || !m.isVoter(w) {
			continue
		}
		key := cmp.Or(w.id, w.addr)
		if len(m.clonesOf(w)) > 0 {
			key = w.addr
		}
		if other := last[key]; other == nil || w.report.receivedAt.After(other.report.receivedAt) {
			last[key] = w
		}
	}
	var t sentinelTally
	listers, unwatched := 0, make(map[string]int) // by how many Sentinels one is listed that is not watched
	for _, key := range slices.Sorted(maps.Keys(last)) {
		w := last[key]
		r := w.report
		if r.unknownMaster {
			continue
		}
		t.known++
		t.quorum = max(t.quorum, r.quorum)
		if !m.isRecent(r) {
			continue
		}
		t.reachable = append(t.reachable, r)
		if w.overdueSince.IsZero() {
			t.responsive++
		}
		if len(r.peers) > 0 {
			listers++
		}
		for _, peer := range r.peers {
			if m.sentinels[peer.addr] == nil && last[peer.id] == nil {
				unwatched[cmp.Or(peer.id, peer.addr)]++
			}
		}
	}
	for _, listings := range unwatched {
		if isListedByEnough(listings, listers) {
			t.known++
		}
	}
	t.quorum = max(min(t.quorum, t.known), t.majority())
	return t
}

// isRecent reports whether a report is recent enough for its Sentinel to count as alive.
func (m *stateMachine) isRecent(r report) bool {
	return !r.receivedAt.IsZero() && m.now.Sub(r.receivedAt) < m.opts.maxReportAge()
}

// evaluateConfigs decides which configuration to believe, based on the last reports of all Sentinels in
// sight: the newest one. If that names several addresses, a majority decides.
func (m *stateMachine) evaluateConfigs() {
	t := m.tallySentinels()
	m.clearLeaderIfAnnounced(t)
	m.markAheadSentinels(t)
	newest, ok := m.newestEpoch(t)
	switch {
	case !ok:
	case newest > m.epoch && m.onlyConfirmsMaster(t, newest):
	case m.addr == "" && !m.hasEnoughReports(t), m.groupReplaced && len(t.reachable) < t.majority():
	case m.groupReplaced:
		m.chooseConfig(t, newest)
		m.groupReplaced = false
	case m.addr == "" || newest > m.epoch:
		m.chooseConfig(t, newest)
	case m.adoptMajorityConfig(t):
	case newest == m.epoch:
		m.chooseConfig(t, newest)
	}
}

// newestEpoch returns the newest epoch that is claimed. The epoch of an outvoted configuration, or of a
// Sentinel that the others do not follow, counts only if a majority has that configuration by now.
func (m *stateMachine) newestEpoch(t sentinelTally) (epoch uint64, ok bool) {
	for _, r := range t.reachable {
		suspect := r.hasConfig(m.outvotedConfig) || r.epoch > m.epoch && m.isEpochIgnored(m.sentinels[r.via])
		if r.addr == "" || suspect && t.votesFor(r.addr, r.epoch) < t.majority() {
			continue
		}
		epoch, ok = max(epoch, r.epoch), true
	}
	return epoch, ok
}

// markAheadSentinels notes which Sentinels have a newer epoch than a majority. In a failover that takes
// until the others have heard of it.
func (m *stateMachine) markAheadSentinels(t sentinelTally) {
	var epochs []uint64
	for _, r := range t.reachable {
		epochs = append(epochs, r.epoch)
	}
	slices.Sort(epochs)
	for _, r := range t.reachable {
		w := m.sentinels[r.via]
		switch behind := len(epochs) - t.majority(); {
		case behind < 0 || r.epoch <= epochs[behind]:
			w.aheadSince = time.Time{}
		case w.aheadSince.IsZero():
			w.aheadSince = m.now
		}
	}
}

// isEpochIgnored reports whether the newer epoch of a Sentinel does not count: the others have not
// adopted it in time, although a Sentinel adopts any newer epoch, or none of them lists its sender.
// They may also just not hear from it. Then a failover that it leads shows in the data.
func (m *stateMachine) isEpochIgnored(w *sentinelState) bool {
	return !w.aheadSince.IsZero() && (!m.isListedByPeer(w) || m.now.Sub(w.aheadSince) >= propagationTimeout && !m.isPromotedReplica(w.report.addr))
}

// ignoredEpochMessage explains an unheeded epoch.
func (m *stateMachine) ignoredEpochMessage(w *sentinelState) string {
	if !m.isListedByPeer(w) {
		return fmt.Sprintf("%s names %s under epoch %d, and no other Sentinel lists it yet: not believed until one does. "+
			"If it is of another group, remove it from sentinel.addresses", w, w.report.addr, w.report.epoch)
	}
	return fmt.Sprintf("%s names %s under epoch %d, which the other Sentinels do not adopt: not believed. "+
		"If it is of another group, remove it from sentinel.addresses; else restart it", w, w.report.addr, w.report.epoch)
}

// onlyConfirmsMaster reports whether a newer epoch only confirms the present master, which nobody contradicts,
// and most Sentinels do not have that epoch yet. Then it can wait until they do.
func (m *stateMachine) onlyConfirmsMaster(t sentinelTally, epoch uint64) bool {
	for _, r := range t.reachable {
		if r.epoch >= m.epoch && r.addr != m.addr {
			return false
		}
	}
	return m.addr != "" && 2*t.votesFor(m.addr, epoch) <= len(t.reachable)
}

// hasEnoughReports reports whether the first configuration may be believed. The first Sentinels to
// answer may be those with old information: in a failover, for a second, all but its leader are.
// So the machine waits for all, but not for long, and then for a majority, but not for ever.
func (m *stateMachine) hasEnoughReports(t sentinelTally) bool {
	if m.firstReportAt.IsZero() {
		m.firstReportAt = m.now
	}
	waited := m.now.Sub(m.firstReportAt)
	return len(t.reachable) >= t.known || waited >= m.opts.overdueAfter() && len(t.reachable) >= t.majority() || waited >= m.opts.majorityTimeout()
}

// chooseConfig adopts the address that the newest epoch stands for. If two failovers ended with the
// same epoch, which is possible for forced ones, no Sentinel will ever give way. From then on,
// a configuration of that or an older epoch is believed only if a majority of the known
// Sentinels agrees.
func (m *stateMachine) chooseConfig(t sentinelTally, epoch uint64) {
	votersByAddr := make(map[string][]string)
	for _, r := range t.reachable {
		if r.epoch == epoch && r.addr != "" {
			votersByAddr[r.addr] = append(votersByAddr[r.addr], r.via)
		}
	}
	if epoch == m.epoch && m.addr != "" && votersByAddr[m.addr] == nil {
		votersByAddr[m.addr] = nil // already believed, under the same epoch
	}
	disputed := len(votersByAddr) > 1 || m.conflict != "" && epoch <= m.conflictEpoch
	for _, addr := range slices.Sorted(maps.Keys(votersByAddr)) {
		if !disputed || len(votersByAddr[addr]) >= t.majority() {
			m.adoptConfig(addr, epoch, "named by the newest configuration")
			return
		}
	}
	if m.conflict != "" && epoch < m.conflictEpoch {
		return // the newer dispute is the one to be reported
	}
	var sides []string
	for _, addr := range slices.Sorted(maps.Keys(votersByAddr)) {
		sides = append(sides, fmt.Sprintf("%s (%d of %d)", addr, len(votersByAddr[addr]), t.known))
	}
	m.conflictEpoch = epoch
	m.conflict = fmt.Sprintf("the Sentinels name different masters under epoch %d: %s", epoch, strings.Join(sides, ", "))
	m.queueLog(levelWarn, "conflict", "%s", m.conflict)
}

// adoptConfig believes a configuration. The previous master is left: it gets nothing, whatever it
// says about itself, until it has been a replica and is named again.
func (m *stateMachine) adoptConfig(addr string, epoch uint64, reason string) {
	m.conflict = ""
	if addr == m.addr && epoch == m.epoch {
		return
	}
	if addr != m.addr && m.addr != "" {
		m.retireMaster(epoch)
	}
	if addr != m.addr {
		m.served = false
		m.replicas = replicaCounts{}
		m.suspectedAt = time.Time{}
		m.lastReplyAt = m.probes[addr].repliedAt()
		m.recordSwitch(addr, reason)
		m.staleSentinels = nil
		for _, f := range m.fences {
			if f.candidate == addr {
				m.staleSentinels = append(m.staleSentinels, f.staleSentinels...)
			}
		}
	}
	maps.DeleteFunc(m.fences, func(_ string, f *fence) bool {
		return f.expired || f.candidate == addr || f.epoch <= epoch
	})
	first := m.addr == ""
	m.addr, m.epoch, m.adoptReason, m.adoptedAt, m.leader = addr, epoch, reason, m.now, failoverLeader{}
	if first { // a failover may be in progress, and only a report from before this may tell
		for _, via := range slices.Sorted(maps.Keys(m.sentinels)) {
			if !m.foreign[via] {
				m.syncFence(m.sentinels[via].report)
			}
		}
	} else {
		m.masterChangedAt = m.now
	}
	maps.DeleteFunc(m.probes, func(node string, _ probeResult) bool { return node != addr && !m.isCandidate(node) })
}

// maxMinorityVeto is how long a single Sentinel can keep a master against the majority. If the majority
// does not regard that node as the master, it makes it a replica within twenty seconds.
const maxMinorityVeto = 30 * time.Second

// adoptMajorityConfig accepts an older configuration if a majority of the known Sentinels has it: the
// Sentinels were set up anew, or the leader of a failover died before it told any other. It
// does not apply while the present master proves its role and at least one Sentinel names it
// under the newer epoch, or is about to. That Sentinel can prevent it for a limited time only.
func (m *stateMachine) adoptMajorityConfig(t sentinelTally) bool {
	votes := make(map[string]int)
	epochs := make(map[string]uint64)
	vetoed := false
	for _, r := range t.reachable {
		if r.epoch >= m.epoch || isPromotionImminent(r.failoverState) && r.candidate() == m.addr {
			since := m.sentinels[r.via].aheadSince
			vetoed = vetoed || since.IsZero() || m.now.Sub(since) < maxMinorityVeto
		} else if r.addr != "" && r.startedAt.Sub(m.adoptedAt) >= propagationTimeout {
			votes[r.addr]++
			epochs[r.addr] = max(epochs[r.addr], r.epoch)
		}
	}
	verified := m.view.State == Serving || m.probes[m.addr].status == statusMaster || m.probes[m.addr].status == statusAuthRequired
	for addr, n := range votes { // at most one has a majority
		if n >= t.majority() {
			if vetoed && verified && addr != m.addr {
				return false
			}
			m.queueLog(levelWarn, "older", "%d of %d Sentinels name %s under epoch %d, older than %d: believed, because they are the majority",
				n, t.known, addr, epochs[addr], m.epoch)
			m.outvotedConfig = masterConfig{m.addr, m.epoch}
			m.adoptConfig(addr, epochs[addr], "named by a majority under an older epoch")
			delete(m.oldMasters, addr)
			return true
		}
	}
	return false
}

// recordRejectedReport counts and logs what is not believed in a report.
func (m *stateMachine) recordRejectedReport(r report) {
	if r.addr == "" {
		m.counts.RejectedReports["unresolved address"]++
		return // the watcher logs the reason
	}
	if m.addr == "" || r.addr == m.addr {
		return
	}
	w, kind := m.sentinels[r.via], "disputed epoch"
	switch {
	case r.epoch > m.epoch && m.isEpochIgnored(w):
		m.counts.RejectedReports["newer epoch"]++
		m.queueLog(levelWarn, "unheeded "+w.addr, "%s", m.ignoredEpochMessage(w))
		return
	case r.epoch < m.epoch:
		if r.startedAt.Sub(m.adoptedAt) < propagationTimeout {
			return // the news will still reach it
		}
		kind = "older epoch"
	}
	m.counts.RejectedReports[kind]++
	m.queueLog(levelInfo, kind, "not believed: %s names %s under epoch %d; %s under epoch %d is known", w, r.addr, r.epoch, m.addr, m.epoch)
}
