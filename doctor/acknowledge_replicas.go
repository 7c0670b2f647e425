package doctor

import (
	"slices"
	"strconv"
	"strings"

	"holdfast/config"
	"holdfast/internal/plural"
	"holdfast/internal/replicalimit"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// This file checks that a master has the replicas that acknowledge needs.

// confirmers describes the replicas of a master that confirm writes.
type confirmers struct {
	count    int
	hidden   int      // those among them with replica-announced no
	excluded []string // why other linked replicas do not, and the remedy
}

// findConfirmers takes the count from the ReplicaSet, by which writes are refused. Only if the
// master refuses INFO is it derived from the list.
func findConfirmers(m sentinel.MasterStats) (c confirmers) {
	listed := 0
	for _, r := range m.Replicas {
		switch {
		case !r.LinkUp:
		case r.Older:
			c.excluded = append(c.excluded, r.Address+" may skip commands (upgrade the replicas that are older than the master)")
		case flagsOf(r).Down || flagsOf(r).Disconnected && r.RunID == "":
			c.excluded = append(c.excluded, r.Address+" does not answer the Sentinels (if it is a Redis server, make it reachable)")
		case r.Priority == 0:
			c.excluded = append(c.excluded, r.Address+" has replica-priority 0 (raise that only if it may become the master)")
		default:
			listed++
		}
	}
	_, unlisted := countLinkedReplicas(m)
	c.count = listed + unlisted
	if set := m.ReplicaSet; set != nil && !set.ObservedAt.IsZero() {
		c.count = set.Usable
	}
	c.hidden = min(unlisted, max(c.count-listed, 0))
	if n := listed + unlisted - c.count; n > 0 {
		c.excluded = append(c.excluded, "the master lists "+plural.Count(n, "replica")+
			" that holdfast does not know to be promotable (a migration tool, a replica with replica-priority 0, or a hidden one that is unreachable or older)")
	}
	return c
}

// explain adds to t why linked replicas do not count. It names only the first few.
func (c confirmers) explain(t *Trouble) {
	if len(c.excluded) > 0 {
		t.addText("; only a replica that could take over counts: %s", strings.Join(c.excluded[:min(len(c.excluded), 3)], ", "))
	}
}

// checkAcknowledge reports listeners that have too few replicas to acknowledge writes, now or after
// a failover.
func (s Snapshot) checkAcknowledge(l *troubleList, m sentinel.MasterStats) {
	name, c := m.View.Name, findConfirmers(m)
	for _, listener := range s.Proxy.Listeners {
		required, refuses := max(int(listener.Acknowledge), 1), listener.AcknowledgeWithout == config.Refuse // "all" requires at least one
		consequence := "writes succeed without confirmation"
		if refuses {
			consequence = "writes are refused"
		}
		switch {
		case listener.Master != name || listener.Acknowledge == config.AckMaster:
		case c.count < required:
			remedy := "start or add replicas"
			if slices.ContainsFunc(m.Replicas, isReplacingData) {
				remedy = "wait until the replicas have loaded their full copies, start any that are missing"
			}
			trouble := l.add("acknowledge-short", name, listener.Address, "listener %s: %s must confirm each write (acknowledge), but master %s has %s that can, so %s; %s, or lower acknowledge",
				listener.Address, plural.Count(required, "replica"), name, plural.Count(c.count, "linked replica"), consequence, remedy)
			c.explain(trouble)
			trouble.withCommand("%s INFO replication", s.nodeCLI(m).at(m.View.Master))
		case listener.Acknowledge == config.AckAll && m.ReplicaSet != nil && m.ReplicaSet.Preferred != "":
			l.add("acknowledge-short", name, listener.Address, "listener %s: replica %s of %s cannot confirm writes, but Sentinel would promote it first (acknowledge: all), so %s; repair or stop that replica, or give all replicas the same replica-priority",
				listener.Address, m.ReplicaSet.Preferred, name, consequence).
				withCommand("%s INFO replication", s.nodeCLI(m).at(m.ReplicaSet.Preferred))
		case c.count == required && refuses:
			c.explain(l.add("writes-stop", name, listener.Address, "listener %s would refuse all writes after a crash of master %s: %s must confirm each write (acknowledge), but %d would be left until the old master is back; add a replica, or set acknowledge_without: continue",
				listener.Address, name, plural.Count(required, "replica"), c.count-1))
		default:
			s.checkPriorities(l, m, listener, c)
		}
	}
}

// checkPriorities reports when a failover could promote a replica that has not confirmed a write.
func (s Snapshot) checkPriorities(l *troubleList, m sentinel.MasterStats, listener proxy.ListenerStats, c confirmers) {
	name, n, all := m.View.Name, int(listener.Acknowledge), listener.Acknowledge == config.AckAll
	// Sentinel shows the default priority for what it has never reached.
	promotable := slices.DeleteFunc(slices.Clone(replicalimit.First(m.Replicas)), func(r sentinel.Replica) bool {
		return r.Priority == 0 || flagsOf(r).Disconnected && r.RunID == ""
	})
	differ := slices.ContainsFunc(promotable, func(r sentinel.Replica) bool { return r.Priority != promotable[0].Priority })
	switch {
	case differ && (all || n < len(promotable)):
		risk := "only " + strconv.Itoa(n) + " must confirm each write (acknowledge), so a failover may promote one that lacks confirmed writes"
		if all {
			risk = "acknowledge: all continues without one that is down, so a failover just after a preferred one has returned may lose confirmed writes"
		}
		trouble := l.add("acknowledge-unequal", name, listener.Address, "listener %s: the replicas of master %s have different priorities and %s; give all replicas that may be promoted the same replica-priority", listener.Address, name, risk)
		var addrs []string
		for _, r := range promotable {
			if r.Priority != 100 && !flagsOf(r).Down {
				addrs = append(addrs, r.Address)
			}
		}
		if s.isStable(m) { // priorities decide the result of a failover
			s.suggestSetting(trouble, m, "replica-priority", "100", addrs...)
		}
	case c.hidden > 0 && !all && n < c.count:
		l.add("acknowledge-unequal", name, listener.Address, "listener %s: master %s has %s that the Sentinels do not list (replica-announced no); if the priorities differ, a failover may promote a replica that lacks confirmed writes (acknowledge); "+
			"set replica-announced yes and the same replica-priority on all replicas, and in their configuration files", listener.Address, name, plural.Count(c.hidden, "replica")).
			withCommand("%s INFO replication", s.nodeCLI(m).at(m.View.Master))
	}
}
