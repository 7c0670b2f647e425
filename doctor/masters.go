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

// master reports the troubles of one master.
func (s Snapshot) master(l *list, t proxy.MasterStats) {
	if i := slices.IndexFunc(s.Sentinel.Deputies, func(v *sentinel.View) bool { return v.Name == t.Name }); i >= 0 {
		deputy(l, *s.Sentinel.Deputies[i], t)
		return
	}
	m := sentinel.MasterStats{View: sentinel.View{Name: t.Name}}
	if i := slices.IndexFunc(s.Sentinel.Masters, func(m sentinel.MasterStats) bool { return m.View.Name == t.Name }); i >= 0 {
		m = s.Sentinel.Masters[i]
	}
	s.served(l, m)
	s.election(l, m)
	s.abandoned(l, m)
	s.patience(l, m, t)
	s.replicas(l, m)
	s.nodes(l, m)
	if n := s.Unreplicated[t.Name]; n > 0 {
		l.say("writes-unreplicated", t.Name, "", "master %s: %d writes were refused recently, because its replicas were too far behind (max_unreplicated) or too few (acknowledge): check the replicas and the network to them", t.Name, n)
	}
	if m.Losses > 0 {
		l.say("data-lost", t.Name, m.View.Master, "master %s came back %d times with an older or empty data set since the start", t.Name, m.Losses)
	}
	for _, trouble := range m.Troubles {
		l.say(ID(trouble.Kind), t.Name, trouble.About, "master %s: %s", t.Name, trouble.Text)
	}
	traffic(l, m, t)
}

// deputy reports the troubles of clients that only replicas serve.
func deputy(l *list, v sentinel.View, t proxy.MasterStats) {
	if !v.Serving() {
		why := l.say("replicas-unserved", v.Name, "", "%s: no replica serves the clients of listeners with role: replica (%s)", v.Name, v.Reason)
		why.Since, why.Unready = v.Since, true
	}
	traffic(l, sentinel.MasterStats{View: v}, t)
}

// usualFailover is how long a failover takes at most, after the Sentinels have noticed the
// failure. If a master is missing for longer, none will come by itself.
const usualFailover = 20 * time.Second

// served reports why a master is not served, or that its role is not proven.
func (s Snapshot) served(l *list, m sentinel.MasterStats) {
	v := m.View
	reason := cmp.Or(m.Reason, v.Reason)
	if deaf := s.deaf(); v.Master == "" && deaf != "" {
		reason += "; " + deaf
	}
	switch {
	case !v.Serving():
		t := l.say("master-unserved", v.Name, "", "%s", strings.TrimSuffix(fmt.Sprintf("master %s is not serving (%s): %s", v.Name, v.State, reason), ": "))
		t.Since, t.Unready = m.Unserved, true
	case m.LoginRefused:
		l.say("login-refused", v.Name, v.Master, "master %s: %s, so only the Sentinels say that it is master; correct redis.password, or its file, which holdfast reads without a restart", v.Name, strings.TrimSuffix(m.LastProbe, "."))
	case !v.Proven:
		l.say("master-unproven", v.Name, v.Master, "master %s is served because the Sentinels say so; the node has not confirmed its role: %s", v.Name, m.LastProbe)
	}
	if !m.Unserved.IsZero() && s.Now.Sub(m.Unserved) > m.DownAfter+usualFailover {
		l.say("master-stuck", v.Name, "", "master %s: there was no failover in the time that one takes, and there may never be one (%s): "+
			"start %s again, or have a Sentinel fail over", v.Name, reason, cmp.Or(v.Master, "the nodes and the Sentinels")).
			mend("%s SENTINEL FAILOVER %s", s.voter(v.Name), v.Name)
	}
}

// deaf returns the problem of the first Sentinel that cannot be reached; "" if any Sentinel
// answers.
func (s Snapshot) deaf() (why string) {
	for _, seen := range s.Sentinel.Sentinels {
		if seen.Connected {
			return ""
		}
		if why == "" && seen.Error != "" {
			why = "Sentinel " + seen.Address + ": " + seen.Error
		}
	}
	return why
}

// aFew is how many clients may have their own connection to the master without a report, or a
// tenth of all clients.
const aFew = 10

// traffic reports problems that clients of a master have.
func traffic(l *list, m sentinel.MasterStats, t proxy.MasterStats) {
	switch {
	case t.Trouble != "" && t.Barred && m.View.Serving():
		l.say("clients-barred", t.Name, m.View.Master, "master %s: clients cannot be attached: %s", t.Name, t.Trouble).unready()
	case t.Trouble != "":
		l.say("clients-unattached", t.Name, m.View.Master, "master %s: some clients cannot be attached: %s", t.Name, t.Trouble)
	}
	if why, n := t.ForGood(); n > aFew && 10*n > t.Clients {
		l.say("clients-pinned", t.Name, "", "master %s: %d of %d clients keep their own connection to the master for good, because of %q", t.Name, n, t.Clients, why).
			mend("holdfast clients")
	}
	if t.Unexpected > 0 {
		l.say("reply-unexpected", t.Name, m.View.Master, "master %s sent %d replies that no client was waiting for: this is a bug in holdfast or in the server, please report it",
			t.Name, t.Unexpected)
	}
}

// down reports whether the Sentinels consider a replica down.
func down(r sentinel.Replica) bool { return strings.Contains(r.Flags, "_down") }

// Apart returns why a replica could not take over, in a few words; "" if it could.
func Apart(r sentinel.Replica) string {
	switch {
	case down(r):
		return "does not answer the Sentinels"
	case r.Sync != "" && r.Sync != "online":
		return "is copying the whole data set"
	case !r.LinkUp && r.Sync == "online":
		return "has acknowledged nothing for several seconds"
	case r.Role == "master":
		return "says role:master" // an old master does so for some ten seconds after a failover
	case !r.LinkUp:
		return "is not linked to the master"
	}
	return ""
}

// mostReplicas is how many replicas of a master are examined, because a Sentinel can claim any
// number.
const mostReplicas = 100

// settling is how long replicas and Sentinels may need to follow a new master. Sentinel turns to the
// old one after ten seconds.
const settling = 12 * time.Second

// settles reports whether there was a failover only just now.
func (s Snapshot) settles(m sentinel.MasterStats) bool {
	n := len(m.Failovers)
	return n > 0 && m.View.Serving() && s.Now.Sub(m.Failovers[n-1].Served) < settling
}

// replicas reports replicas that could not take over, and whether any could.
func (s Snapshot) replicas(l *list, m sentinel.MasterStats) {
	name, all := m.View.Name, m.Replicas[:min(len(m.Replicas), mostReplicas)]
	if m.View.Master == "" || s.settles(m) {
		return
	}
	fit, promotable := 0, 0
	for _, r := range all {
		if r.Priority != 0 {
			promotable++
		}
		if Apart(r) == "" && r.Priority != 0 && r.Refused == "" {
			fit++
		}
		s.replica(l, m, r)
	}
	switch {
	case len(all) == 0 && s.blind(name):
		// That is why they know none.
	case len(all) == 0 && m.AttachedReplicas > 0:
		l.say("promotion-impossible", name, "", "master %s: the Sentinels list none of its %d replicas, so a failover from %s may be impossible: they find a new one within ten seconds, and hide one with replica-announced no", name, m.AttachedReplicas, m.View.Master).
			mend("redis-cli -h REPLICA CONFIG SET replica-announced yes")
	case len(all) == 0:
		t := l.say("promotion-impossible", name, "", "master %s has no replica, so no failover from %s is possible: add one", name, m.View.Master)
		if m.View.Serving() { // otherwise it may be no master
			t.mend("redis-cli -h REPLICA REPLICAOF %s", spaced(m.View.Master))
		}
	case promotable == 0:
		l.say("promotion-impossible", name, "", "master %s: all replicas have replica-priority 0, so no failover from %s is possible: give one of them another priority", name, m.View.Master).
			mend("%s CONFIG SET replica-priority 100", client(all[0].Address))
	case fit == 0:
		l.say("promotion-impossible", name, "", "master %s: none of its %d replicas could take over from %s now (%s)", name, len(all), m.View.Master, cmp.Or(all[0].Refused, Apart(all[0])))
	}
	if m.View.Serving() {
		s.acknowledge(l, m)
	}
}

// followers returns how many replicas follow a master, and how many of these the Sentinels do not
// list (replica-announced no).
func followers(m sentinel.MasterStats) (all, unlisted int) {
	listed := 0
	for _, r := range m.Replicas {
		if r.LinkUp {
			listed++
		}
	}
	all = max(listed, m.AttachedReplicas)
	return all, all - listed
}

// acknowledge reports listeners whose writes too few replicas can confirm, now or after a failover, or for
// which one may be promoted that has not confirmed them.
func (s Snapshot) acknowledge(l *list, m sentinel.MasterStats) {
	name, unequal := m.View.Name, false
	linked, unlisted := followers(m)
	for _, r := range m.Replicas {
		unequal = unequal || r.Priority != m.Replicas[0].Priority
	}
	for _, on := range s.Proxy.Listeners {
		n, refuses := int(on.Acknowledge), on.AcknowledgeWithout == config.Refuse
		least := max(n, 1) // "all" is at least one
		switch {
		case on.Master != name || on.Acknowledge == config.ByMaster:
		case linked < least:
			fate := "only the master has them"
			if refuses {
				fate = "writes are refused"
			}
			l.say("acknowledge-short", name, on.Address, "listener %s: %d replicas must confirm each write (acknowledge), and %d follow master %s: %s; start the missing replicas, or lower acknowledge",
				on.Address, least, linked, name, fate).
				mend("%s INFO replication", client(m.View.Master))
		case linked == least && refuses:
			l.say("writes-stop", name, on.Address, "listener %s would refuse all writes after a crash of master %s: %d replicas must confirm each (acknowledge), and there would be %d until the old master is back; add one, or set acknowledge_without to continue",
				on.Address, name, least, linked-1)
		case unequal && 0 < n && n < len(m.Replicas):
			l.say("acknowledge-unequal", name, on.Address, "listener %s: the replicas of master %s have different priorities, so after a crash one may be promoted that is not among the %d that confirm each write (acknowledge): "+
				"give them the same replica-priority, or set acknowledge to all", on.Address, name, n).
				mend("redis-cli -h REPLICA CONFIG SET replica-priority 100")
		case unlisted > 0 && 0 < n && n < linked:
			l.say("acknowledge-unequal", name, on.Address, "listener %s: the Sentinels do not list %d of the replicas of master %s (replica-announced no), so their priority is unknown: one of them may confirm a write (acknowledge), "+
				"and after a crash another be promoted that lacks it; announce them, or set acknowledge to all", on.Address, unlisted, name).
				mend("redis-cli -h REPLICA CONFIG SET replica-announced yes")
		}
	}
}

// farBehind is more than a replica can catch up with while clients wait.
const farBehind = 64 << 20

// other returns another address under which the Sentinels know the node of a replica; "" if there is none.
func other(m sentinel.MasterStats, r sentinel.Replica) string {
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

// replica reports what is wrong with one replica.
func (s Snapshot) replica(l *list, m sentinel.MasterStats, r sentinel.Replica) {
	name, why := m.View.Name, Apart(r)
	switch now := other(m, r); {
	case now != "":
		l.say("replica-twice", name, r.Address, "the Sentinels list %s as a replica of %s, but that node now has the address %s: after a failover to it they would make it a replica of itself; have them forget the old address", r.Address, name, now).
			mend("%s SENTINEL RESET %s", s.voter(name), name)
	case down(r) && r.LinkUp:
		l.say("replica-down", name, r.Address, "replica %s of %s follows the master, but does not answer the Sentinels, so they cannot promote it: check the address that it announces (replica-announce-ip, replica-announce-port), its password (sentinel auth-pass), and the firewall between them", r.Address, name)
	case down(r):
		l.say("replica-down", name, r.Address, "replica %s of %s does not answer the Sentinels: start it, or make the Sentinels forget it", r.Address, name).
			mend("%s SENTINEL RESET %s", s.voter(name), name)
	case !m.View.Serving():
		// Without a master, no replica is linked, which is not a trouble of the replica.
	case r.Sync != "" && r.Sync != "online":
		l.say("replica-syncing", name, r.Address, "replica %s of %s %s and cannot take over before that is finished", r.Address, name, why)
	case !r.LinkUp && r.Sync == "online":
		l.say("replica-lagging", name, r.Address, "replica %s of %s %s: the replica hangs, or the network between it and the master is down", r.Address, name, why)
	case !r.LinkUp && r.Role != "master":
		if n := s.node(r.Address); n.Stranger == m.View.Master {
			l.say("replica-unlinked", name, r.Address, "replica %s of %s is not linked to the master, which refuses the replica's masterauth (%s): set it to the master's password", r.Address, name, n.Estrange).
				mend("%s CONFIG SET masterauth PASSWORD", client(r.Address))
			return
		}
		l.say("replica-unlinked", name, r.Address, "replica %s of %s is not linked to the master: the replica's log says why", r.Address, name).
			mend("%s INFO replication", client(r.Address))
	case r.Lag > farBehind:
		l.say("replica-lagging", name, r.Address, "replica %s of %s is more than %d MiB behind: a failover to it would lose that data", r.Address, name, farBehind>>20)
	}
}

// node returns what a node has said about itself; an empty Node if it was not asked.
func (s Snapshot) node(addr string) Node {
	if i := slices.IndexFunc(s.Nodes, func(n Node) bool { return n.Address == addr }); i >= 0 {
		return s.Nodes[i]
	}
	return Node{}
}

// nodes reports troubles that the nodes' own answers show.
func (s Snapshot) nodes(l *list, m sentinel.MasterStats) {
	name := m.View.Name
	for _, n := range s.Nodes {
		if n.Master == name && m.View.Serving() && !s.settles(m) {
			exchange(l, m, n, s.node(m.View.Master))
		}
		empties := n.Settings["save"] == "" && n.Settings["appendonly"] == "no"
		switch {
		case n.Master != name:
		case n.Refused && n.Address != m.View.Master:
			l.say("login-refused", name, n.Address, "replica %s of %s refuses holdfast's own login (%s): holdfast could not serve clients after a failover to it; correct redis.password, or its file, which holdfast reads without a restart",
				n.Address, name, n.Fault)
		case n.Fault != "" && n.Address != m.View.Master && !s.settles(m) && !slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool { return r.Address == n.Address && down(r) }):
			l.say("node-unreachable", name, n.Address, "holdfast cannot reach replica %s of %s (%s), but the Sentinels can: holdfast could not serve clients after a failover to it; check the firewall, or sentinel.address_map",
				n.Address, name, n.Fault)
		case n.Address == m.View.Master && empties:
			l.say("restart-empties", name, n.Address, "master %s: %s has no persistence: if it restarts before the Sentinels notice, it is empty, and then its replicas are, too: "+
				"turn on appendonly, or delay the restart by more than down-after-milliseconds", name, n.Address).
				mend("%s CONFIG SET appendonly yes", client(n.Address))
		case n.Address == m.View.Master && n.Settings["appendonly"] == "no":
			l.say("restart-loses", name, n.Address, "master %s: %s saves only snapshots: if it crashes and restarts before the Sentinels notice, all writes since the last snapshot are lost, "+
				"on its replicas too, and in spite of acknowledge: turn on appendonly, or delay the restart by more than down-after-milliseconds", name, n.Address).
				mend("%s CONFIG SET appendonly yes", client(n.Address))
		}
	}
}

// exchange reports what prevents that a node and the master take each other's place, though the node
// does its present part.
func exchange(l *list, m sentinel.MasterStats, n, master Node) {
	name := m.View.Name
	linked, _ := followers(m)
	serves := n.Address == m.View.Master
	i := slices.IndexFunc(m.Replicas, func(r sentinel.Replica) bool { return r.Address == n.Address && r.LinkUp })
	if !serves && i < 0 {
		return
	}
	if serves && n.NoWrites != "" {
		l.say("writes-refused", name, n.Address, "master %s: %s refuses all writes: %s", name, n.Address, n.NoWrites)
	}
	if n.Unsaved {
		l.say("save-failed", name, n.Address, "%s of %s could not write its data to disk: a restart would lose them; check its log, its directory and the space there", n.Address, name).
			mend("%s INFO persistence", client(n.Address))
	}
	if n.Estrange != "" {
		l.say("masterauth-refused", name, n.Address, "%s of %s would get no link to %s, which refuses its masterauth (%s): after a failover or an interruption it would be lost as a replica; set masterauth to the nodes' password",
			n.Address, name, n.Stranger, n.Estrange).
			mend("%s CONFIG SET masterauth PASSWORD", client(n.Address))
	}
	if len(n.Missing) > 0 {
		forbidden(l, name, n.Address, "it has no command "+strings.Join(n.Missing, ", ")+" (rename-command), unless \"sentinel rename-command\" tells them another name")
	}
	if !serves && n.Settings["replica-read-only"] == "no" {
		l.say("replica-writable", name, n.Address, "replica %s of %s accepts writes, which the master does not get: its data may differ", n.Address, name).
			mend("%s CONFIG SET replica-read-only yes", client(n.Address))
	}
	if serves || m.Replicas[i].Priority == 0 {
		return // the rest is about a failover to it
	}
	if len(n.Unknown) > 0 {
		l.say("users-differ", name, n.Address, "replica %s of %s lacks users of the master, or has other passwords for them (%s): after a failover to it they could not log in; replicas do not copy users, so create them there, too",
			n.Address, name, strings.Join(n.Unknown, ", ")).
			mend("%s ACL LIST", client(m.View.Master))
	}
	if why := smaller(n, master); why != "" {
		l.say("replica-smaller", name, n.Address, "replica %s of %s would refuse clients after a failover to it: %s", n.Address, name, why)
	}
	if n.Overfull {
		l.say("writes-stop", name, n.Address, "replica %s of %s has more data than its maxmemory allows: after a failover to it, it would delete some or refuse all writes; give it as much as the master", n.Address, name).
			mend("%s CONFIG GET maxmemory", client(m.View.Master))
	}
	if least, _ := strconv.Atoi(n.Settings["min-replicas-to-write"]); least >= linked {
		l.say("writes-stop", name, n.Address, "replica %s of %s would refuse all writes after a crash of the master: it requires %d replicas (min-replicas-to-write), and would have %d until the old master is back; add one, or lower that setting",
			n.Address, name, least, linked-1).
			mend("%s CONFIG SET min-replicas-to-write %d", client(n.Address), linked-1)
	}
}

// smaller returns which clients of the master a replica would refuse, or "".
func smaller(n, master Node) string {
	most, _ := strconv.Atoi(n.Settings["maxclients"])
	databases, _ := strconv.Atoi(n.Settings["databases"])
	needed, _ := strconv.Atoi(master.Settings["databases"])
	switch {
	case 0 < most && most < master.Clients:
		return fmt.Sprintf("its maxclients is %d, and the master has %d clients (a low limit for open files lowers maxclients, too)", most, master.Clients)
	case 0 < databases && databases < needed:
		return fmt.Sprintf("it has %d databases, and the master %d", databases, needed)
	}
	return ""
}

// forbidden reports a node that does not let Sentinels promote or demote it.
func forbidden(l *list, master, addr, why string) {
	l.say("promotion-forbidden", master, addr, "the Sentinels cannot make %s of %s master or replica: %s", addr, master, why)
}

// spaced returns host:port as "host port".
func spaced(address string) shell {
	host, port, _ := net.SplitHostPort(address)
	return word(host) + " " + word(port)
}
