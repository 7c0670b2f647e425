package doctor

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/config"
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
	if n := s.Unreplicated[traffic.Name]; n > 0 {
		l.add("writes-unreplicated", traffic.Name, "", "master %s: %d writes were refused recently, because its replicas were too far behind (max_unreplicated) or too few (acknowledge): check the replicas and the network to them", traffic.Name, n)
	}
	if m.Losses > 0 {
		l.add("data-lost", traffic.Name, m.View.Master, "master %s came back %d times with an older or empty data set since the start", traffic.Name, m.Losses)
	}
	for _, trouble := range m.Troubles {
		l.add(ID(trouble.Kind), traffic.Name, trouble.About, "master %s: %s", traffic.Name, trouble.Text)
	}
	checkClients(l, m, traffic)
}

// checkReplicaSelector reports troubles of listeners that serve only replicas.
func checkReplicaSelector(l *troubleList, v sentinel.View, traffic proxy.MasterStats) {
	if !v.Serving() {
		trouble := l.add("replicas-unserved", v.Name, "", "%s: no replica serves the clients of listeners with role: replica (%s)", v.Name, v.Reason)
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
		trouble := l.add("master-unserved", v.Name, "", "%s", strings.TrimSuffix(fmt.Sprintf("master %s is not serving (%s): %s", v.Name, v.State, reason), ": "))
		trouble.Since, trouble.Unready = m.Unserved, true
	case m.LoginRefused:
		l.add("login-refused", v.Name, v.Master, "master %s: %s, so only the Sentinels say that it is master; correct redis.password, or its file, which holdfast reads without a restart", v.Name, strings.TrimSuffix(m.LastProbe, "."))
	case !v.Proven:
		l.add("master-unproven", v.Name, v.Master, "master %s is served because the Sentinels say so; the node has not confirmed its role: %s", v.Name, m.LastProbe)
	}
	if !m.Unserved.IsZero() && s.Now.Sub(m.Unserved) > m.DownAfter+maxFailoverDuration {
		l.add("master-stuck", v.Name, "", "master %s: there was no failover in the time that one takes, and there may never be one (%s): "+
			"start %s again, or have a Sentinel fail over", v.Name, reason, cmp.Or(v.Master, "the nodes and the Sentinels")).
			withCommand("%s SENTINEL FAILOVER %s", s.sentinelCLI(v.Name), v.Name)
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
		l.add("clients-barred", traffic.Name, m.View.Master, "master %s: clients cannot be attached: %s", traffic.Name, traffic.Trouble).markUnready()
	case traffic.Trouble != "":
		l.add("clients-unattached", traffic.Name, m.View.Master, "master %s: some clients cannot be attached: %s", traffic.Name, traffic.Trouble)
	}
	if reason, n := traffic.PermanentPins(); n > maxPinnedClients && 10*n > traffic.Clients {
		l.add("clients-pinned", traffic.Name, "", "master %s: %d of %d clients keep their own connection to the master for good, because of %q", traffic.Name, n, traffic.Clients, reason).
			withCommand("holdfast clients")
	}
	if traffic.Unexpected > 0 {
		l.add("reply-unexpected", traffic.Name, m.View.Master, "master %s sent %d replies that no client was waiting for: this is a bug in holdfast or in the server, please report it",
			traffic.Name, traffic.Unexpected)
	}
}

// isDown reports whether the Sentinels consider a replica down.
func isDown(r sentinel.Replica) bool { return strings.Contains(r.Flags, "_down") }

// ReplicaProblem returns a short reason why r could not take over as master, or "" if it could.
func ReplicaProblem(r sentinel.Replica) string {
	switch {
	case isDown(r):
		return "does not answer the Sentinels"
	case r.Sync != "" && r.Sync != "online":
		return "is copying the whole data set"
	case !r.LinkUp && r.Sync == "online":
		return "has acknowledged nothing for several seconds"
	case r.Role == "master":
		return "says role:master" // normal for an old master for about ten seconds after a failover
	case !r.LinkUp:
		return "is not linked to the master"
	}
	return ""
}

// maxCheckedReplicas limits the replicas checked per master, because a Sentinel can report any
// number.
const maxCheckedReplicas = 100

// failoverSettleTime is how long replicas and Sentinels may need to follow a new master. Sentinel
// reconfigures the old master after ten seconds.
const failoverSettleTime = 12 * time.Second

// justFailedOver reports whether a failover finished within failoverSettleTime.
func (s Snapshot) justFailedOver(m sentinel.MasterStats) bool {
	n := len(m.Failovers)
	return n > 0 && m.View.Serving() && s.Now.Sub(m.Failovers[n-1].Served) < failoverSettleTime
}

// checkReplicas reports each replica that could not take over, and a master for which none could.
func (s Snapshot) checkReplicas(l *troubleList, m sentinel.MasterStats) {
	name, replicas := m.View.Name, m.Replicas[:min(len(m.Replicas), maxCheckedReplicas)]
	if m.View.Master == "" || s.justFailedOver(m) {
		return
	}
	ready, promotable := 0, 0
	for _, r := range replicas {
		if r.Priority != 0 {
			promotable++
		}
		if ReplicaProblem(r) == "" && r.Priority != 0 && r.Refused == "" {
			ready++
		}
		s.checkReplica(l, m, r)
	}
	switch {
	case len(replicas) == 0 && s.anySentinelReportsDown(name):
		// Sentinels cannot discover replicas of a master that they cannot reach.
	case len(replicas) == 0 && m.AttachedReplicas > 0:
		l.add("promotion-impossible", name, "", "master %s: the Sentinels list none of its %d replicas, so a failover from %s may be impossible: they find a new one within ten seconds, and hide one with replica-announced no", name, m.AttachedReplicas, m.View.Master).
			withCommand("redis-cli -h REPLICA CONFIG SET replica-announced yes")
	case len(replicas) == 0:
		trouble := l.add("promotion-impossible", name, "", "master %s has no replica, so no failover from %s is possible: add one", name, m.View.Master)
		if m.View.Serving() { // otherwise the address may not be a master
			trouble.withCommand("redis-cli -h REPLICA REPLICAOF %s", hostPortArgs(m.View.Master))
		}
	case promotable == 0:
		l.add("promotion-impossible", name, "", "master %s: all replicas have replica-priority 0, so no failover from %s is possible: give one of them another priority", name, m.View.Master).
			withCommand("%s CONFIG SET replica-priority 100", redisCLI(replicas[0].Address))
	case ready == 0:
		l.add("promotion-impossible", name, "", "master %s: none of its %d replicas could take over from %s now (%s)", name, len(replicas), m.View.Master, cmp.Or(replicas[0].Refused, ReplicaProblem(replicas[0])))
	}
	if m.View.Serving() {
		s.checkAcknowledge(l, m)
	}
}

// countLinkedReplicas returns the number of replicas linked to the master, and how many of them the
// Sentinels do not list (replica-announced no).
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

// checkAcknowledge reports listeners that have too few replicas to acknowledge writes, now or after
// a failover. It also reports when a failover could promote a replica that has not acknowledged a
// write.
func (s Snapshot) checkAcknowledge(l *troubleList, m sentinel.MasterStats) {
	name, unequal := m.View.Name, false
	linked, unlisted := countLinkedReplicas(m)
	for _, r := range m.Replicas {
		unequal = unequal || r.Priority != m.Replicas[0].Priority
	}
	for _, listener := range s.Proxy.Listeners {
		n, refuses := int(listener.Acknowledge), listener.AcknowledgeWithout == config.Refuse
		required := max(n, 1) // "all" requires at least one
		switch {
		case listener.Master != name || listener.Acknowledge == config.AckMaster:
		case linked < required:
			consequence := "only the master has them"
			if refuses {
				consequence = "writes are refused"
			}
			l.add("acknowledge-short", name, listener.Address, "listener %s: %d replicas must confirm each write (acknowledge), and %d follow master %s: %s; start the missing replicas, or lower acknowledge",
				listener.Address, required, linked, name, consequence).
				withCommand("%s INFO replication", redisCLI(m.View.Master))
		case linked == required && refuses:
			l.add("writes-stop", name, listener.Address, "listener %s would refuse all writes after a crash of master %s: %d replicas must confirm each (acknowledge), and there would be %d until the old master is back; add one, or set acknowledge_without to continue",
				listener.Address, name, required, linked-1)
		case unequal && 0 < n && n < len(m.Replicas):
			l.add("acknowledge-unequal", name, listener.Address, "listener %s: the replicas of master %s have different priorities, so after a crash one may be promoted that is not among the %d that confirm each write (acknowledge): "+
				"give them the same replica-priority, or set acknowledge to all", listener.Address, name, n).
				withCommand("redis-cli -h REPLICA CONFIG SET replica-priority 100")
		case unlisted > 0 && 0 < n && n < linked:
			l.add("acknowledge-unequal", name, listener.Address, "listener %s: the Sentinels do not list %d of the replicas of master %s (replica-announced no), so their priority is unknown: one of them may confirm a write (acknowledge), "+
				"and after a crash another be promoted that lacks it; announce them, or set acknowledge to all", listener.Address, unlisted, name).
				withCommand("redis-cli -h REPLICA CONFIG SET replica-announced yes")
		}
	}
}

// maxLagBytes is the most replication lag that a replica can make up while clients are held.
const maxLagBytes = 64 << 20

// currentAddress detects a stale Sentinel entry. It returns the address under which the same node
// is now known, or "" if there is none.
func currentAddress(m sentinel.MasterStats, r sentinel.Replica) string {
	switch i := slices.IndexFunc(m.Replicas, func(o sentinel.Replica) bool { return o.RunID == r.RunID && o.LinkUp }); {
	case r.LinkUp || r.RunID == "":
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
	switch currentAddr := currentAddress(m, r); {
	case currentAddr != "":
		l.add("replica-twice", name, r.Address, "the Sentinels list %s as a replica of %s, but that node now has the address %s: after a failover to it they would make it a replica of itself; have them forget the old address", r.Address, name, currentAddr).
			withCommand("%s SENTINEL RESET %s", s.sentinelCLI(name), name)
	case isDown(r) && r.LinkUp:
		l.add("replica-down", name, r.Address, "replica %s of %s follows the master, but does not answer the Sentinels, so they cannot promote it: check the address that it announces (replica-announce-ip, replica-announce-port), its password (sentinel auth-pass), and the firewall between them", r.Address, name)
	case isDown(r):
		l.add("replica-down", name, r.Address, "replica %s of %s does not answer the Sentinels: start it, or make the Sentinels forget it", r.Address, name).
			withCommand("%s SENTINEL RESET %s", s.sentinelCLI(name), name)
	case !m.View.Serving():
		// Without a master no replica is linked, so this is not the replica's problem.
	case r.Sync != "" && r.Sync != "online":
		l.add("replica-syncing", name, r.Address, "replica %s of %s %s and cannot take over before that is finished", r.Address, name, reason)
	case !r.LinkUp && r.Sync == "online":
		l.add("replica-lagging", name, r.Address, "replica %s of %s %s: the replica hangs, or the network between it and the master is down", r.Address, name, reason)
	case !r.LinkUp && r.Role != "master":
		if n := s.findNode(r.Address); n.Stranger == m.View.Master {
			l.add("replica-unlinked", name, r.Address, "replica %s of %s is not linked to the master, which refuses the replica's masterauth (%s): set it to the master's password", r.Address, name, n.Estrange).
				withCommand("%s CONFIG SET masterauth PASSWORD", redisCLI(r.Address))
			return
		}
		l.add("replica-unlinked", name, r.Address, "replica %s of %s is not linked to the master: the replica's log says why", r.Address, name).
			withCommand("%s INFO replication", redisCLI(r.Address))
	case r.Lag > maxLagBytes:
		l.add("replica-lagging", name, r.Address, "replica %s of %s is more than %d MiB behind: a failover to it would lose that data", r.Address, name, maxLagBytes>>20)
	}
}

// findNode returns the poll result for addr, or a zero Node if it was not polled.
func (s Snapshot) findNode(addr string) Node {
	if i := slices.IndexFunc(s.Nodes, func(n Node) bool { return n.Address == addr }); i >= 0 {
		return s.Nodes[i]
	}
	return Node{}
}

// checkNodes reports troubles found by polling the nodes directly.
func (s Snapshot) checkNodes(l *troubleList, m sentinel.MasterStats) {
	name := m.View.Name
	for _, n := range s.Nodes {
		if n.Master == name && m.View.Serving() && !s.justFailedOver(m) {
			checkRoleSwap(l, m, n, s.findNode(m.View.Master))
		}
		noPersistence := n.Settings["save"] == "" && n.Settings["appendonly"] == "no"
		switch {
		case n.Master != name:
		case n.Refused && n.Address != m.View.Master:
			l.add("login-refused", name, n.Address, "replica %s of %s refuses holdfast's own login (%s): holdfast could not serve clients after a failover to it; correct redis.password, or its file, which holdfast reads without a restart",
				n.Address, name, n.Fault)
		case n.Fault != "" && n.Address != m.View.Master && !s.justFailedOver(m) && !slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool { return r.Address == n.Address && isDown(r) }):
			l.add("node-unreachable", name, n.Address, "holdfast cannot reach replica %s of %s (%s), but the Sentinels can: holdfast could not serve clients after a failover to it; check the firewall, or sentinel.address_map",
				n.Address, name, n.Fault)
		case n.Address == m.View.Master && noPersistence:
			l.add("restart-empties", name, n.Address, "master %s: %s has no persistence: if it restarts before the Sentinels notice, it is empty, and then its replicas are, too: "+
				"turn on appendonly, or delay the restart by more than down-after-milliseconds", name, n.Address).
				withCommand("%s CONFIG SET appendonly yes", redisCLI(n.Address))
		case n.Address == m.View.Master && n.Settings["appendonly"] == "no":
			l.add("restart-loses", name, n.Address, "master %s: %s saves only snapshots: if it crashes and restarts before the Sentinels notice, all writes since the last snapshot are lost, "+
				"on its replicas too, and in spite of acknowledge: turn on appendonly, or delay the restart by more than down-after-milliseconds", name, n.Address).
				withCommand("%s CONFIG SET appendonly yes", redisCLI(n.Address))
		}
	}
}

// checkRoleSwap reports problems of a node that is the master or a linked replica, mainly those
// that would appear once it swapped roles.
func checkRoleSwap(l *troubleList, m sentinel.MasterStats, n, master Node) {
	name := m.View.Name
	linked, _ := countLinkedReplicas(m)
	isMaster := n.Address == m.View.Master
	i := slices.IndexFunc(m.Replicas, func(r sentinel.Replica) bool { return r.Address == n.Address && r.LinkUp })
	if !isMaster && i < 0 {
		return
	}
	if isMaster && n.NoWrites != "" {
		l.add("writes-refused", name, n.Address, "master %s: %s refuses all writes: %s", name, n.Address, n.NoWrites)
	}
	if n.Unsaved {
		l.add("save-failed", name, n.Address, "%s of %s could not write its data to disk: a restart would lose them; check its log, its directory and the space there", n.Address, name).
			withCommand("%s INFO persistence", redisCLI(n.Address))
	}
	if n.Estrange != "" {
		l.add("masterauth-refused", name, n.Address, "%s of %s would get no link to %s, which refuses its masterauth (%s): after a failover or an interruption it would be lost as a replica; set masterauth to the nodes' password",
			n.Address, name, n.Stranger, n.Estrange).
			withCommand("%s CONFIG SET masterauth PASSWORD", redisCLI(n.Address))
	}
	if len(n.Missing) > 0 {
		addPromotionForbidden(l, name, n.Address, "it has no command "+strings.Join(n.Missing, ", ")+" (rename-command), unless \"sentinel rename-command\" tells them another name")
	}
	if !isMaster && n.Settings["replica-read-only"] == "no" {
		l.add("replica-writable", name, n.Address, "replica %s of %s accepts writes, which the master does not get: its data may differ", n.Address, name).
			withCommand("%s CONFIG SET replica-read-only yes", redisCLI(n.Address))
	}
	if isMaster || m.Replicas[i].Priority == 0 {
		return // the remaining checks apply only to promotable replicas
	}
	if len(n.Unknown) > 0 {
		l.add("users-differ", name, n.Address, "replica %s of %s lacks users of the master, or has other passwords for them (%s): after a failover to it they could not log in; replicas do not copy users, so create them there, too",
			n.Address, name, strings.Join(n.Unknown, ", ")).
			withCommand("%s ACL LIST", redisCLI(m.View.Master))
	}
	if reason := capacityShortfall(n, master); reason != "" {
		l.add("replica-smaller", name, n.Address, "replica %s of %s would refuse clients after a failover to it: %s", n.Address, name, reason)
	}
	if n.Overfull {
		l.add("writes-stop", name, n.Address, "replica %s of %s has more data than its maxmemory allows: after a failover to it, it would delete some or refuse all writes; give it as much as the master", n.Address, name).
			withCommand("%s CONFIG GET maxmemory", redisCLI(m.View.Master))
	}
	if required, _ := strconv.Atoi(n.Settings["min-replicas-to-write"]); required >= linked {
		l.add("writes-stop", name, n.Address, "replica %s of %s would refuse all writes after a crash of the master: it requires %d replicas (min-replicas-to-write), and would have %d until the old master is back; add one, or lower that setting",
			n.Address, name, required, linked-1).
			withCommand("%s CONFIG SET min-replicas-to-write %d", redisCLI(n.Address), linked-1)
	}
}

// capacityShortfall explains why replica n would reject some of the master's clients, or returns
// "".
func capacityShortfall(n, master Node) string {
	maxClients, _ := strconv.Atoi(n.Settings["maxclients"])
	databases, _ := strconv.Atoi(n.Settings["databases"])
	needed, _ := strconv.Atoi(master.Settings["databases"])
	switch {
	case 0 < maxClients && maxClients < master.Clients:
		return fmt.Sprintf("its maxclients is %d, and the master has %d clients (a low limit for open files lowers maxclients, too)", maxClients, master.Clients)
	case 0 < databases && databases < needed:
		return fmt.Sprintf("it has %d databases, and the master %d", databases, needed)
	}
	return ""
}

// addPromotionForbidden reports a node that the Sentinels cannot promote or demote.
func addPromotionForbidden(l *troubleList, master, addr, reason string) {
	l.add("promotion-forbidden", master, addr, "the Sentinels cannot make %s of %s master or replica: %s", addr, master, reason)
}

// hostPortArgs converts host:port to two shell arguments.
func hostPortArgs(address string) shellText {
	host, port, _ := net.SplitHostPort(address)
	return shellQuote(host) + " " + shellQuote(port)
}
