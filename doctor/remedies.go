package doctor

import (
	"cmp"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/sentinel"
)

// This file has every suggested command that changes a server. Each must be safe in the state that
// the Snapshot shows, contain no placeholder, and last through a restart. A Sentinel saves its
// configuration after SENTINEL SET and a failover; every other change must be saved explicitly.

// isStable reports whether the master is served, and every Sentinel that holdfast can query agrees
// that it is up and that no failover is under way.
func (s Snapshot) isStable(m sentinel.MasterStats) bool {
	return m.View.Serving() && !m.Affirmed.IsZero() && !s.justFailedOver(m) && !slices.ContainsFunc(s.trustedReports(m), func(r masterReport) bool {
		return r.Address != m.View.Master || r.Flags == "" || r.flags() != nodeinfo.Flags{}
	})
}

// suggestSetting suggests changing a setting on the nodes at addrs.
func (s Snapshot) suggestSetting(t *Trouble, m sentinel.MasterStats, name, value string, addrs ...string) {
	s.suggestSaved(t, m, addrs, func(node shellText) []shellText {
		return []shellText{shellf("%s CONFIG SET %s %s", node, s.nameFor(m, name), value)}
	})
}

type settingChange struct{ name, value string }

// suggestChanges suggests changing different settings on each node. changes is keyed by address.
func (s Snapshot) suggestChanges(t *Trouble, m sentinel.MasterStats, changes map[string][]settingChange) {
	steps := make(map[shellText][]shellText)
	for addr, list := range changes {
		node := s.nodeCLI(m).step(addr)
		for _, c := range list {
			steps[node] = append(steps[node], shellf("%s CONFIG SET %s %s", node, c.name, c.value))
		}
	}
	s.suggestSaved(t, m, slices.Sorted(maps.Keys(changes)), func(node shellText) []shellText { return steps[node] })
}

// suggestSaved suggests running the steps that change returns on each node, and saving the result.
// A change that cannot be saved would hide the trouble only until the next restart, so the first
// CONFIG REWRITE checks that the file is writable.
func (s Snapshot) suggestSaved(t *Trouble, m sentinel.MasterStats, addrs []string, change func(node shellText) []shellText) {
	cli := s.nodeCLI(m)
	var steps []shellText
	for _, addr := range addrs {
		if slices.Contains(s.findNode(addr).Missing, "CONFIG") {
			return // the command would fail
		}
		if s.findNode(addr).NoConfigFile {
			t.addText("; %s has no configuration file, so after CONFIG SET also change the arguments that it is started with", addr)
			return
		}
		save := []shellText{cli.step(addr) + " CONFIG REWRITE"}
		steps = slices.Concat(steps, save, change(cli.step(addr)), save)
	}
	if len(steps) > 0 {
		t.setCommand(cli.script(steps...))
	}
}

// suggestAppendOnly suggests turning on appendonly. The setting may be saved only once the first
// rewrite has finished: a node that starts with appendonly and no such file ignores its snapshot,
// and is empty.
func (s Snapshot) suggestAppendOnly(t *Trouble, m sentinel.MasterStats, n Node) {
	// A node that cannot write the file refuses writes. And a master that is not served may need a
	// snapshot restored, which it would then ignore.
	if !m.View.Serving() || n.Unsaved {
		return
	}
	s.suggestSaved(t, m, []string{n.Address}, func(node shellText) []shellText {
		return []shellText{
			node + " CONFIG SET appendonly yes",
			"until " + node + ` INFO persistence | grep -Ec "^aof_rewrite_(in_progress|scheduled):0" | grep -qx 2; do sleep 1; done`,
		}
	})
}

// suggestDemotion suggests making an old master a replica. Its data is downloaded first, because
// nothing shows whether it has writes of its own: the Sentinels' messages advance its offset too.
// The file's name keeps a second run from replacing it.
func (s Snapshot) suggestDemotion(t *Trouble, m sentinel.MasterStats, addr string) {
	if !m.View.Serving() || m.Silent || slices.ContainsFunc(s.trustedReports(m), func(r masterReport) bool { return r.Address == addr }) {
		t.addText(" once the master replies and the Sentinels agree on it")
		return // the node may have the only copy of the data, or be the next master
	}
	cli := s.nodeCLI(m)
	host, port, _ := net.SplitHostPort(s.announcedMaster(m))
	steps := []shellText{cli.step(addr) + ` --rdb "old-master-$(date +%s).rdb"`, shellf("%s %s %s %s", cli.step(addr), s.nameFor(m, "REPLICAOF"), host, port)}
	if s.findNode(addr).NoConfigFile {
		t.addText("; it has no configuration file, so also add --replicaof to the arguments that it is started with")
	} else {
		steps = append(steps, cli.step(addr)+" CONFIG REWRITE")
	}
	t.setCommand(cli.script(steps...))
}

// suggestBind suggests making n listen only on the given addresses.
func suggestBind(t *Trouble, cfg *config.Config, n Node, addrs []string) {
	s := Snapshot{Config: cfg, Nodes: []Node{n}}
	s.suggestSetting(t, sentinel.MasterStats{View: sentinel.View{Name: n.Master}}, "bind", strings.Join(addrs, " "), n.Address)
}

// readSecret is a step that asks for a password, and sendSecret passes it to redis-cli -x. This
// keeps it out of the shell's history and the process list.
const (
	readSecret shellText = `IFS= read -rsp "Password of the Redis nodes for this login: " secret && echo`
	sendSecret shellText = `printf %s "$secret" | `
)

// suggestMasterauth suggests setting n's masterauth to a password that the operator enters, provided
// that the node that refuses the current one accepts it.
func (s Snapshot) suggestMasterauth(t *Trouble, m sentinel.MasterStats, n Node) {
	s.suggestSaved(t, m, []string{n.Address}, func(node shellText) []shellText {
		return []shellText{
			readSecret,
			sendSecret + shellf("%s -x AUTH %s", s.nodeCLI(m).step(n.Stranger), cmp.Or(n.Settings["masteruser"], "default")),
			sendSecret + node + " -x CONFIG SET masterauth",
		}
	})
}

// suggestAuthPass suggests setting a Sentinel's password for the nodes to one that the operator
// enters.
func (s Snapshot) suggestAuthPass(t *Trouble, master, sentinelAddr string) {
	cli := s.sentinelCLI()
	t.setCommand(cli.script(readSecret, sendSecret+shellf("%s -x SENTINEL SET %s auth-pass", cli.step(sentinelAddr), master)))
}

// suggestSentinelSetting suggests changing a setting of the master on all Sentinels, because they
// do not pass it on.
func (s Snapshot) suggestSentinelSetting(t *Trouble, m sentinel.MasterStats, name string, value int) {
	cli := s.sentinelCLI()
	var steps []shellText
	for _, r := range s.trustedReports(m) {
		steps = append(steps, shellf("%s SENTINEL SET %s %s %s", cli.step(r.sentinelAddr), m.View.Name, name, strconv.Itoa(value)))
	}
	if len(steps) > 0 {
		t.setCommand(cli.script(steps...))
	}
}

// suggestQuorum suggests a majority as the quorum. A Sentinel that knows no other is its own
// majority, and only its quorum keeps it from a failover on its own.
func (s Snapshot) suggestQuorum(t *Trouble, m sentinel.MasterStats) {
	if m.KnownSentinels < 2 || slices.ContainsFunc(s.trustedReports(m), func(r masterReport) bool { return r.Alone }) {
		t.addText("; first make sure that the Sentinels know each other")
		s.suggestSentinelQuery(t, m, "SENTINELS")
		return
	}
	s.suggestSentinelSetting(t, m, "quorum", m.KnownSentinels/2+1)
}

// suggestReset suggests resetting the first Sentinel that lists the replica at addr, or says why
// that is not safe now.
func (s Snapshot) suggestReset(t *Trouble, m sentinel.MasterStats, addr string) {
	if obstacle := s.resetObstacle(m); obstacle != "" {
		t.addText("; %s", obstacle)
		return
	}
	for _, r := range s.trustedReports(m) {
		if listsReplica(r.Replicas, addr) {
			t.addText("; to remove the address for good, reset each Sentinel in turn")
			cli := s.sentinelCLI()
			t.setCommand(cli.script(shellf("%s SENTINEL RESET %s", cli.step(r.sentinelAddr), m.View.Name), cli.step(r.sentinelAddr)+" SENTINEL FLUSHCONFIG"))
			return
		}
	}
}

// resetObstacle returns why no Sentinel should be reset now, or "". A Sentinel that is reset
// forgets all replicas and Sentinels, and learns of them again only through the master.
func (s Snapshot) resetObstacle(m sentinel.MasterStats) string {
	if !s.isStable(m) || m.SightedSentinels < m.NeededSentinels {
		return "do not reset a Sentinel until the master and the Sentinels are healthy, because it would forget all replicas"
	}
	reports := s.trustedReports(m)
	for _, report := range reports {
		if report.Alone && len(reports) > 1 || slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool {
			return r.LinkUp && !flagsOf(r).Down && !listsReplica(report.Replicas, r.Address)
		}) {
			return "do not reset a Sentinel until " + report.sentinelAddr + " has discovered the replicas and the other Sentinels"
		}
	}
	for _, r := range m.Replicas {
		// Only a Sentinel that lists an old master, or one of its replicas, reconfigures it.
		if (!r.LinkUp || flagsOf(r).Down) && r.Master != m.View.Master && currentAddress(m, r) == "" {
			return "reset the Sentinels, one at a time, only if " + r.Address + " will never return, because they would no longer make it a replica of the current master"
		}
	}
	return ""
}

// suggestFailover advises on a master that has been unavailable for too long. A forced failover
// skips the Sentinels' vote, so it is suggested only if enough of them see the master down.
func (s Snapshot) suggestFailover(t *Trouble, m sentinel.MasterStats) {
	reports := s.trustedReports(m)
	down := slices.DeleteFunc(slices.Clone(reports), func(r masterReport) bool { return r.Address != m.View.Master || !r.flags().Down })
	leader := slices.IndexFunc(down, func(r masterReport) bool { return slices.ContainsFunc(r.Replicas, isEligible) })
	s.suggestSentinelQuery(t, m, "MASTER")
	switch {
	case len(reports) == 0 || m.View.Master == "":
		t.addText("; fix the troubles of the Sentinels first")
	case len(down) == 0:
		t.addText("; the Sentinels do not consider %s down, so they will start no failover", m.View.Master)
	case len(down) < max(m.NeededSentinels, len(reports)) || !m.Affirmed.IsZero():
		t.addText("; force a failover only if you know that %s is stopped, because it may still serve other clients", m.View.Master)
	case leader < 0:
		t.addText("; start %s again, or make a replica eligible for promotion", m.View.Master)
	case slices.ContainsFunc(reports, func(r masterReport) bool { return r.flags().FailingOver }):
		t.addText("; the Sentinels are attempting a failover, so wait for its result")
	default:
		t.addText("; start %s again, or force a failover", m.View.Master)
		t.setCommand(shellf("%s SENTINEL FAILOVER %s", s.sentinelCLI().at(down[leader].sentinelAddr), m.View.Name))
	}
}

// suggestRights suggests granting a user rules, which must be constants. That user may not change its own
// rights, so the command logs in as default. A server does not tell whether it has an aclfile, except
// in its reply to ACL SAVE; without one, the command save is used.
func suggestRights(t *Trouble, tls config.ClientTLS, addr, user string, rules []string, save shellText) {
	cli := newRedisCLI(tls, config.Login{Username: "default"})
	t.setCommand(cli.script(
		shellf(`%s ACL SETUSER %s "`+strings.Join(rules, `" "`)+`"`, cli.step(addr), user),
		shellf(`if %[1]s ACL SAVE 2>&1 | grep -q "not configured"; then %[1]s %[2]s; else %[1]s ACL SAVE; fi`, cli.step(addr), save),
	))
}
