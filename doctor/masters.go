package doctor

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/plural"
	"holdfast/internal/recent"
	"holdfast/internal/replicalimit"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// checkMaster reports the troubles of one master.
func (s Snapshot) checkMaster(l *troubleList, traffic proxy.MasterStats) {
	if i := slices.IndexFunc(s.Sentinel.Deputies, func(v *sentinel.View) bool { return v.Name == traffic.Name }); i >= 0 {
		checkReplicaSelector(l, *s.Sentinel.Deputies[i], traffic)
		return
	}
	m := sentinel.MasterStats{View: sentinel.View{Name: traffic.Name}}
	if i := slices.IndexFunc(s.Sentinel.Masters, func(m sentinel.MasterStats) bool { return m.View.Name == traffic.Name }); i >= 0 {
		m = s.Sentinel.Masters[i]
	}
	s.checkServing(l, m)
	s.checkElection(l, m)
	s.checkAbandonedFailovers(l, m)
	s.checkMaxWait(l, m, traffic)
	s.checkReplicas(l, m)
	s.checkNodes(l, m)
	s.checkDifferences(l, m)
	s.checkRenamedCommands(l, m)
	s.checkOldServers(l, m.View.Name)
	s.checkUnlistedOldMaster(l, m)
	s.checkLostWrites(l, traffic)
	if n := s.Unreplicated[traffic.Name]; n > 0 {
		l.add("writes-unreplicated", traffic.Name, "", "master %s: holdfast recently refused %s because the replicas were too far behind (max_unreplicated) or too few (acknowledge); check the replicas and the network to them",
			traffic.Name, plural.Count(n, "write"))
	}
	if recent.Includes(s.Now, m.LastLoss.At) {
		l.add("data-lost", traffic.Name, m.LastLoss.Node, "master %s restarted with an older or empty data set (%s since holdfast started), most recently on %s at %s; restore a backup if you need the lost data",
			traffic.Name, plural.Count(m.Losses, "time"), m.LastLoss.Node, m.LastLoss.At.Format("15:04:05 MST"))
	}
	for _, trouble := range m.Troubles {
		if trouble.Kind == "failover-unsafe" {
			s.reportUnsafeFailover(l, m, trouble)
			continue
		}
		l.add(ID(trouble.Kind), traffic.Name, trouble.About, "master %s: %s", traffic.Name, trouble.Text)
	}
	checkClients(l, m, traffic)
}

// checkReplicaSelector reports troubles of the listeners with role: replica. v is the View of the
// replica selected for them.
func checkReplicaSelector(l *troubleList, v sentinel.View, traffic proxy.MasterStats) {
	if !v.Serving() {
		trouble := l.add("replicas-unserved", v.Name, "", "%s: no replica is available for listeners with role: replica (%s)", v.Name, v.Reason)
		trouble.Since, trouble.Unready = v.Since, true
	}
	checkClients(l, sentinel.MasterStats{View: v}, traffic)
}

// maxFailoverDuration is the longest that a failover normally takes once the Sentinels have
// detected the failure. After that, no automatic failover is expected.
const maxFailoverDuration = 20 * time.Second

// checkServing reports a master that is not served or whose role is not verified.
func (s Snapshot) checkServing(l *troubleList, m sentinel.MasterStats) {
	v := m.View
	reason := cmp.Or(m.Reason, v.Reason)
	if connErr := s.sentinelConnError(); v.Master == "" && connErr != "" {
		reason += "; " + connErr
	}
	switch {
	case !v.Serving():
		text := fmt.Sprintf("master %s is not serving (%s): %s", v.Name, v.State, reason)
		if s.besideRunning {
			text = fmt.Sprintf("a holdfast that starts now could not serve master %s: %s", v.Name, reason)
		}
		trouble := l.add("master-unserved", v.Name, "", "%s", strings.TrimSuffix(text, ": "))
		trouble.Since, trouble.Unready = cmp.Or(m.Since, m.Unserved), true
	case m.LoginRefused:
		l.add("login-refused", v.Name, v.Master, "master %s: %s, so holdfast cannot verify the node's role with that login; correct %s (holdfast rereads the file automatically)", v.Name, strings.TrimSuffix(m.LastProbe, "."), s.ownPasswordKeys())
	case !v.Proven:
		l.add("master-unproven", v.Name, v.Master, "master %s: holdfast relies on the Sentinels and cannot check for a network partition, because it could not verify the node's role: %s", v.Name, m.LastProbe)
	}
	if !m.Unserved.IsZero() && s.Now.Sub(m.Unserved) > m.DownAfter+maxFailoverDuration {
		s.suggestFailover(l.add("master-stuck", v.Name, "", "master %s has been unavailable for longer than a failover takes, and may not recover automatically (%s)", v.Name, reason), m)
	}
}

// sentinelConnError returns the first Sentinel connection error, or "" if any Sentinel is
// connected.
func (s Snapshot) sentinelConnError() (reason string) {
	for _, sn := range s.Sentinel.Sentinels {
		if sn.Connected {
			return ""
		}
		if reason == "" && sn.Error != "" {
			reason = "Sentinel " + sn.Address + ": " + sn.Error
		}
	}
	return reason
}

// Permanently pinned clients are reported if there are more than maxPinnedClients and they make up
// more than a tenth of all clients.
const maxPinnedClients = 10

// checkClients reports problems that affect a master's clients.
func checkClients(l *troubleList, m sentinel.MasterStats, traffic proxy.MasterStats) {
	switch {
	case traffic.Trouble != "" && traffic.Barred && m.View.Serving():
		l.add("clients-barred", traffic.Name, m.View.Master, "master %s: holdfast cannot connect clients to it: %s", traffic.Name, traffic.Trouble).markUnready()
	case traffic.Trouble != "":
		l.add("clients-unattached", traffic.Name, m.View.Master, "master %s: holdfast cannot connect some clients to it: %s", traffic.Name, traffic.Trouble)
	}
	if reason, n := traffic.PermanentPins(); n > maxPinnedClients && 10*n > traffic.Clients {
		l.add("clients-pinned", traffic.Name, "", "master %s: %d of %d clients permanently use their own connection to the master instead of a shared one (pin reason %q)", traffic.Name, n, traffic.Clients, reason).
			withCommand("holdfast clients")
	}
	if traffic.Unexpected > 0 {
		l.add("reply-unexpected", traffic.Name, traffic.UnexpectedFrom, "master %s recently sent %s that no client was waiting for, the last from %s; this is a bug in holdfast or in the server, please report it",
			traffic.Name, plural.Count(traffic.Unexpected, "reply"), cmp.Or(traffic.UnexpectedFrom, "an unknown node"))
	}
}

func flagsOf(r sentinel.Replica) nodeinfo.Flags { return nodeinfo.ParseFlags(r.Flags) }

// isReplacingData reports whether r may be flushing its old data for a full copy, during which it
// answers no one. With repl-diskless-load, it does that while the copy is still being sent.
func isReplacingData(r sentinel.Replica) bool {
	return r.Loading || r.Sync != "" && r.Sync != "online" && r.Sync != "wait_bgsave"
}

// isEligible reports whether the Sentinels would promote r. That does not depend on its link, which
// is down in every failover after a crash.
func isEligible(r sentinel.Replica) bool {
	return !flagsOf(r).Down && r.Priority != 0 && r.Refused == "" && r.Role != "master"
}

func listsReplica(replicas []sentinel.Replica, addr string) bool {
	return slices.ContainsFunc(replicas, func(r sentinel.Replica) bool { return r.Address == addr })
}

// ReplicaProblem returns a short reason why r is not replicating normally and so could not take
// over as master, or "" if it is. It does not consider r.Priority or r.Refused.
func ReplicaProblem(r sentinel.Replica) string {
	switch {
	case r.Loading:
		return "is flushing its old data or loading a full copy"
	case flagsOf(r).Down && !isReplacingData(r):
		return "does not answer the Sentinels"
	case r.Sync != "" && r.Sync != "online":
		return "is copying the whole data set"
	case !r.LinkUp && r.Sync == "online":
		return "has not acknowledged replication for several seconds"
	case r.Role == "master":
		return "reports role:master" // normal for an old master for about ten seconds after a failover
	case !r.LinkUp:
		return "is not linked to the master"
	}
	return ""
}

// failoverSettleTime is how long replicas and Sentinels may need to follow a new master. Sentinel
// reconfigures the old master after ten seconds.
const failoverSettleTime = 12 * time.Second

// justFailedOver reports whether the master changed within failoverSettleTime. A failover that kept
// the master does not count, because the Sentinels may abandon one after another.
func (s Snapshot) justFailedOver(m sentinel.MasterStats) bool {
	return m.View.Serving() && (s.startedDuringFailover(m) ||
		slices.ContainsFunc(m.Failovers, func(f sentinel.Failover) bool { return f.Moved() && s.Now.Sub(f.Served) < failoverSettleTime }))
}

// startedDuringFailover reports whether the Sentinels switched to the master within
// failoverSettleTime, but before this process began to serve it, as with a reload or doctor right
// after a switchover. The leader switches last, so it is left out.
func (s Snapshot) startedDuringFailover(m sentinel.MasterStats) bool {
	reports := slices.DeleteFunc(s.trustedReports(m), func(r masterReport) bool {
		return r.Address != m.View.Master || r.flags().FailingOver
	})
	return m.View.Epoch > 0 && len(m.Failovers) == 0 && len(reports) > 0 && !slices.ContainsFunc(reports, func(r masterReport) bool {
		return s.Now.Sub(r.RoleSince) >= failoverSettleTime || r.RoleSince.After(m.View.Since)
	})
}

// isMasterUp reports whether replicas are expected to be linked to the master. That includes a
// master that answers, and is not served only during yet another attempt at a failover.
func (s Snapshot) isMasterUp(m sentinel.MasterStats) bool {
	return m.View.Serving() || !m.Affirmed.IsZero() && s.keepsAbandoning(m)
}

// checkReplicas reports each replica that could not take over, and a master for which none could.
func (s Snapshot) checkReplicas(l *troubleList, m sentinel.MasterStats) {
	if m.View.Master == "" {
		return
	}
	settling := s.justFailedOver(m)
	if !s.noSentinelAnswers(m) { // otherwise the list and its flags are out of date
		replicas := replicalimit.First(m.Replicas)
		for _, r := range replicas {
			if !settling || flagsOf(r).Down || s.isUnreachable(r) { // a failover explains only a missing link
				s.checkReplica(l, m, r)
			}
		}
		if !settling {
			s.checkPromotion(l, m, replicas)
		}
	}
	if !settling && s.isMasterUp(m) {
		s.checkAcknowledge(l, m)
	}
}

// isUnreachable reports whether neither the Sentinels, the master nor holdfast reach r. The
// Sentinels consider it down only after down-after-milliseconds, and count anew after a failover.
func (s Snapshot) isUnreachable(r sentinel.Replica) bool {
	n := s.findNode(r.Address)
	return flagsOf(r).Disconnected && r.Sync == "" && n.Fault != "" && !errorCode.MatchString(n.Fault)
}

// checkPromotion reports a master that none of its replicas could replace.
func (s Snapshot) checkPromotion(l *troubleList, m sentinel.MasterStats, replicas []sentinel.Replica) {
	name, masterUp := m.View.Name, s.isMasterUp(m)
	switch {
	case slices.ContainsFunc(replicas, func(r sentinel.Replica) bool { return isEligible(r) && (!masterUp || ReplicaProblem(r) == "") }):
	case len(replicas) == 0 && slices.ContainsFunc(s.masterReports(name), func(r masterReport) bool { return r.flags().Down }):
		// Sentinels cannot discover replicas of a master that they cannot reach.
	case len(replicas) == 0 && !masterUp:
		l.add("promotion-impossible", name, "", "the Sentinels know no replica of master %s, so no failover from %s is possible", name, m.View.Master)
	case len(replicas) == 0 && m.AttachedReplicas > 0:
		l.add("promotion-impossible", name, "", "master %s has %s, but the Sentinels list none, so a failover from %s may be impossible; Sentinels discover a new replica within 10 s, but do not list one with replica-announced no in its configuration",
			name, plural.Count(m.AttachedReplicas, "replica"), m.View.Master).
			withCommand("%s INFO replication", s.nodeCLI(m).at(m.View.Master))
	case len(replicas) == 0:
		l.add("promotion-impossible", name, "", "master %s has no replica, so no failover from %s is possible; start a new, empty node with replicaof in its configuration file", name, m.View.Master)
	case !slices.ContainsFunc(replicas, func(r sentinel.Replica) bool { return r.Priority != 0 }):
		// No command is suggested, because a node with priority 0 may be one that must never be promoted.
		l.add("promotion-impossible", name, "", "master %s: all replicas have replica-priority 0, so no failover from %s is possible; add a replica, or give one a priority above 0, but only if it may become the master", name, m.View.Master)
	default:
		r := replicas[0]
		reason := cmp.Or(r.Refused, ReplicaProblem(r), "has replica-priority 0")
		switch {
		case flagsOf(r).Down && s.findNode(r.Address).errorReply() != "":
			reason = "answers with an error"
		case masterUp && isReplacingData(r):
			reason = ReplicaProblem(r)
		case masterUp && r.LinkUp && r.Refused != "" && !slices.ContainsFunc(s.trustedReports(m), func(report masterReport) bool { return listsReplica(report.Replicas, r.Address) }):
			reason += "; that is normal for 10 s after it has connected, or after SENTINEL RESET"
		}
		l.add("promotion-impossible", name, "", "master %s has %s, but none could take over from %s now (%s %s)", name, plural.Count(len(replicas), "replica"), m.View.Master, r.Address, reason)
	}
}

// countLinkedReplicas returns the number of replicas linked to the master, and how many of them are
// not in m.Replicas, because they are hidden or are no servers.
func countLinkedReplicas(m sentinel.MasterStats) (total, unlisted int) {
	listed := 0
	for _, r := range m.Replicas {
		if r.LinkUp {
			listed++
		}
	}
	total = max(listed, m.AttachedReplicas)
	return total, total - listed
}

// currentAddress detects a stale Sentinel entry. It returns the address under which the same node
// is now known, or "" if there is none.
func currentAddress(m sentinel.MasterStats, r sentinel.Replica) string {
	switch i := slices.IndexFunc(m.Replicas, func(o sentinel.Replica) bool { return o.RunID == r.RunID && o.LinkUp && o.Address != r.Address }); {
	case r.LinkUp && (!flagsOf(r).Down || r.Sync != "") || r.RunID == "": // a Sentinel keeps the last link status of a replica that is down
		return ""
	case r.RunID == m.View.RunID:
		return m.View.Master
	case i >= 0:
		return m.Replicas[i].Address
	}
	return ""
}

// checkReplica reports the troubles of one replica.
func (s Snapshot) checkReplica(l *troubleList, m sentinel.MasterStats, r sentinel.Replica) {
	name, reason := m.View.Name, ReplicaProblem(r)
	n, masterUp := s.findNode(r.Address), s.isMasterUp(m)
	switch currentAddr := currentAddress(m, r); {
	case currentAddr != "":
		trouble := l.add("replica-twice", name, r.Address, "the Sentinels list %s as a replica of %s, but that node's address is now %s, so after promoting it they would make it a replica of itself", r.Address, name, currentAddr)
		s.suggestReset(trouble, m, r.Address)
	case flagsOf(r).Down && n.errorReply() != "":
		l.add("replica-down", name, r.Address, "replica %s of %s is running, but the Sentinels consider it down and cannot promote it, because it answers with an error: %s", r.Address, name, n.errorReply())
	case masterUp && isReplacingData(r):
		if !s.checkStuckReplica(l, m, r) {
			addReplicaSyncing(l, name, r.Address, reason)
		}
	case flagsOf(r).Down && (masterUp && r.LinkUp && r.Sync == "online" || n.answered()):
		l.add("replica-down", name, r.Address, "replica %s of %s is running but does not answer the Sentinels, so they cannot promote it; check the address it announces (replica-announce-ip, replica-announce-port), the Sentinels' password for it (sentinel auth-pass) and the firewall", r.Address, name)
	case flagsOf(r).Down || s.isUnreachable(r):
		if trouble := l.add("replica-down", name, r.Address, "replica %s of %s does not answer the Sentinels; start it if it is stopped", r.Address, name); flagsOf(r).Down {
			s.suggestReset(trouble, m, r.Address)
		}
	case !masterUp:
		// Without a master no replica is linked, so this is not the replica's problem.
	case s.checkStuckReplica(l, m, r):
	case r.Sync != "" && r.Sync != "online":
		addReplicaSyncing(l, name, r.Address, reason)
	case !r.LinkUp && n.Loading:
		addReplicaSyncing(l, name, r.Address, "is loading its data set")
	case !r.LinkUp && r.Sync == "online":
		l.add("replica-lagging", name, r.Address, "replica %s of %s %s; check whether it hangs, and its network link to the master", r.Address, name, reason)
	case !r.LinkUp && r.Role != "master":
		if n.Stranger == m.View.Master {
			trouble := l.add("replica-unlinked", name, r.Address, "replica %s of %s is not linked to the master, which refuses its login (%s); set the replica's masterauth to the master's password", r.Address, name, n.Estrange)
			s.suggestMasterauth(trouble, m, n)
			return
		}
		l.add("replica-unlinked", name, r.Address, "replica %s of %s is not linked to the master; see the replica's log for the cause", r.Address, name).
			withCommand("%s INFO replication", s.nodeCLI(m).at(r.Address))
	case r.Lag > replicalimit.Lag:
		l.add("replica-lagging", name, r.Address, "replica %s of %s is more than %d MiB behind, so a failover to it would lose that data", r.Address, name, replicalimit.Lag>>20)
	}
}

func addReplicaSyncing(l *troubleList, master, addr, reason string) {
	l.add("replica-syncing", master, addr, "replica %s of %s %s and cannot take over until it has finished", addr, master, reason)
}

// findNode returns the poll result for addr, or a zero Node if it was not polled.
func (s Snapshot) findNode(addr string) Node {
	if i := slices.IndexFunc(s.Nodes, func(n Node) bool { return n.Address == addr }); i >= 0 {
		return s.Nodes[i]
	}
	return Node{}
}

// errorCode matches the start of an error reply, such as MISCONF or BUSY.
var errorCode = regexp.MustCompile(`^[A-Z]{3,} `)

// errorReply returns the error with which n answers all clients, or "".
func (n Node) errorReply() string {
	if !n.Refused && errorCode.MatchString(n.Fault) && !strings.HasPrefix(n.Fault, "NOPERM") {
		return n.Fault
	}
	return n.PingError
}

// answered reports whether n replied to the last poll.
func (n Node) answered() bool { return n.Refused || n.Address != "" && n.Fault == "" }

// checkNodes reports troubles found by polling the nodes directly.
func (s Snapshot) checkNodes(l *troubleList, m sentinel.MasterStats) {
	name := m.View.Name
	for _, n := range s.Nodes {
		if n.Master != name {
			continue
		}
		s.checkWrites(l, m, n)
		s.checkAckRights(l, m, n)
		if s.isMasterUp(m) && !s.justFailedOver(m) {
			s.checkRoleSwap(l, m, n, s.findNode(m.View.Master))
		}
		isMaster := n.Address == m.View.Master
		switch {
		case n.Refused && !isMaster:
			l.add("login-refused", name, n.Address, "replica %s of %s refuses holdfast's own login (%s), so after a failover to it holdfast could neither check it nor serve clients that depend on that login; correct %s (holdfast rereads the file automatically)",
				n.Address, name, n.Fault, s.ownPasswordKeys())
		case n.Fault != "" && slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool { return r.Address == n.Address && isReplacingData(r) }):
			// checkReplica reports why it does not answer.
		case n.Fault != "" && !isMaster && !s.justFailedOver(m) && s.sentinelsReach(m, n.Address):
			advice := "; if it is running, check the firewall, redis.tls and sentinel.address_map"
			if errorCode.MatchString(n.Fault) {
				advice = ""
			}
			l.add("node-unreachable", name, n.Address, "holdfast cannot query replica %s of %s (%s), and the Sentinels have not reported it as down, so clients would not be served after a failover to it%s",
				n.Address, name, n.Fault, advice)
		case isMaster:
			s.checkRestart(l, m, n)
			s.checkEviction(l, name, n)
		}
	}
}

// sentinelsReach reports whether the Sentinels, as far as they know now, reach the replica at addr.
func (s Snapshot) sentinelsReach(m sentinel.MasterStats, addr string) bool {
	return !s.noSentinelAnswers(m) && slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool {
		return r.Address == addr && !flagsOf(r).Down && !flagsOf(r).Disconnected
	})
}

// checkWrites reports a node that cannot accept or save writes. It does not depend on the state of
// the master, because the Sentinels react to a full disk with one failover after another.
func (s Snapshot) checkWrites(l *troubleList, m sentinel.MasterStats, n Node) {
	name := m.View.Name
	// A new master has too few replicas until they have followed it.
	awaitsReplicas := s.justFailedOver(m) && strings.HasPrefix(n.NoWrites, "NOREPLICAS")
	if refusal := cmp.Or(n.NoWrites, n.PingError); n.Address == m.View.Master && refusal != "" && !awaitsReplicas {
		l.add("writes-refused", name, n.Address, "master %s: %s refuses all writes: %s", name, n.Address, refusal)
	}
	if n.Unsaved {
		l.add("save-failed", name, n.Address, "node %s of %s failed to save its data to disk, so a restart would lose the unsaved writes; check its log, its data directory (dir) and the free disk space", n.Address, name).
			withCommand("%s INFO persistence", s.nodeCLI(m).at(n.Address))
	}
}

// checkRoleSwap checks a node that is the master or a linked replica. It mainly reports problems
// that would appear only after a failover changes the node's role.
func (s Snapshot) checkRoleSwap(l *troubleList, m sentinel.MasterStats, n, master Node) {
	name := m.View.Name
	linked, _ := countLinkedReplicas(m)
	isMaster := n.Address == m.View.Master
	i := slices.IndexFunc(m.Replicas, func(r sentinel.Replica) bool { return r.Address == n.Address && r.LinkUp })
	if !isMaster && i < 0 {
		return
	}
	if n.Estrange != "" {
		trouble := l.add("masterauth-refused", name, n.Address, "node %s of %s could not replicate from %s after a failover or a reconnect, because that node refuses its login (%s)",
			n.Address, name, n.Stranger, n.Estrange)
		if n.Stranger == m.View.Master || isMaster {
			trouble.addText("; set masterauth to the nodes' password")
			s.suggestMasterauth(trouble, m, n)
		} else { // another masterauth would not work with the other nodes
			trouble.addText("; give all nodes the same password, and set masterauth to it")
		}
	}
	checkDisabledCommands(l, n)
	if !isMaster && n.Settings["replica-read-only"] == "no" {
		trouble := l.add("replica-writable", name, n.Address, "replica %s of %s accepts writes, so its data may differ from the master's; set replica-read-only yes", n.Address, name)
		s.suggestSetting(trouble, m, "replica-read-only", "yes", n.Address)
	}
	if len(n.Unknown) > 0 {
		l.add("users-differ", name, n.Address, "replica %s of %s differs from the master in ACL users, their passwords or their rights (%s), so it would refuse what the master allows, or allow what the master refuses; Redis does not replicate users, so make each change on every node, and save it (ACL SAVE, or CONFIG REWRITE without an aclfile)",
			n.Address, name, strings.Join(n.Unknown, ", ")).
			withCommand("%s ACL LIST", s.nodeCLI(m).at(m.View.Master))
	}
	if isMaster || m.Replicas[i].Priority == 0 {
		return // the remaining checks apply only to promotable replicas
	}
	s.checkPersistence(l, m, n, master)
	if reason := capacityShortfall(n, master); reason != "" {
		l.add("replica-smaller", name, n.Address, "replica %s of %s would refuse clients after a failover to it: %s", n.Address, name, reason)
	}
	if n.Overfull {
		l.add("writes-stop", name, n.Address, "replica %s of %s has more data than its maxmemory allows, so after a failover to it, it would evict keys or refuse all writes; give it the same maxmemory as the master, also in its configuration file", n.Address, name).
			withCommand("%s CONFIG GET maxmemory", s.nodeCLI(m).at(m.View.Master))
	}
	if required, _ := strconv.Atoi(n.Settings["min-replicas-to-write"]); required >= linked {
		trouble := l.add("writes-stop", name, n.Address, "replica %s of %s would refuse all writes if promoted after a crash: it requires %s (min-replicas-to-write), but would have %d until the old master is back",
			n.Address, name, plural.Count(required, "replica"), linked-1)
		if slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool { return !r.LinkUp }) { // a lower setting would outlast the outage
			trouble.addText("; bring back the replicas that are not linked")
			return
		}
		trouble.addText("; add a replica, or lower that setting")
		s.suggestSetting(trouble, m, "min-replicas-to-write", strconv.Itoa(linked-1), n.Address)
	}
}

// capacityShortfall explains why replica n would reject some of the master's clients, or returns
// "".
func capacityShortfall(n, master Node) string {
	maxClients, _ := strconv.Atoi(n.Settings["maxclients"])
	databases, _ := strconv.Atoi(n.Settings["databases"])
	masterDatabases, _ := strconv.Atoi(master.Settings["databases"])
	switch {
	case 0 < maxClients && maxClients < master.Clients:
		return fmt.Sprintf("its maxclients is %d, but the master has %d clients; raise maxclients, also in its configuration file, and the open file limit, which caps it", maxClients, master.Clients)
	case 0 < databases && databases < masterDatabases:
		return fmt.Sprintf("it has %s, but the master has %d; set databases to the same value on all nodes", plural.Count(databases, "database"), masterDatabases)
	}
	return ""
}

// ownPasswordKeys names the keys that hold the password for holdfast's own commands.
func (s Snapshot) ownPasswordKeys() string {
	if s.Config != nil && s.Config.Redis.Admin != (config.Login{}) {
		return "redis.admin.password or redis.admin.password_file"
	}
	return "redis.password or redis.password_file"
}
