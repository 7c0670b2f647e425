package doctor

import (
	"fmt"
	"slices"
	"strings"

	"holdfast/internal/plural"
	"holdfast/internal/replicalimit"
	"holdfast/internal/rights"
	"holdfast/node"
	"holdfast/sentinel"
)

// This file reports the checks that an examination could not make. A running holdfast does not
// report them, because a user that is restricted on purpose must not cause a permanent alert.

// What a check is about, as in "doctor could not check ...".
const (
	aboutState      = "the state in INFO"
	aboutModules    = "modules"
	aboutSettings   = "settings (persistence, masterauth, limits)"
	aboutUsers      = "ACL users"
	aboutUserRights = "whether users have the same rights as on the master"
	aboutWrites     = "whether writes are accepted"
	aboutPing       = "the reply to the Sentinels' PING"
	aboutPromotion  = "whether the Sentinels can promote and demote"
	aboutMasterauth = "whether the other nodes accept masterauth"
	aboutBypass     = "whether Redis answers on a virtual address"
	aboutRoleSwap   = "what a failover would change for clients"
	aboutEverything = "anything (persistence, masterauth, ACL users, settings, modules, writes, promotion)"
)

// skipCause is a reason and its remedy. Checks with equal causes share a trouble. In the reason,
// commandList stands for their commands.
type skipCause struct{ reason, remedy string }

const commandList = "\x00"

var (
	causeForbidden = skipCause{"holdfast's Redis user may not run " + commandList,
		`grant the rights that "holdfast acl" prints, or set redis.admin to a user that has them`}
	causeUnknown = skipCause{"rename-command has renamed or disabled " + commandList, "check that by hand"}
	causeRenamed = skipCause{"rename-command has renamed " + commandList + ", and a Sentinel does not show the names that it uses",
		`check that each sentinel.conf has "sentinel rename-command" with the new name`}
	causeNoLogin = skipCause{"Redis requires a login and holdfast has none",
		"set redis.password (HOLDFAST_REDIS_PASSWORD) or redis.admin"}
	causeNoReply  = skipCause{"there was no reply within sentinel.timeout", "check the server and the network to it, and run doctor again"}
	causeNoDryRun = skipCause{"the Sentinels' user is restricted, and ACL DRYRUN needs Redis 7",
		"check with ACL GETUSER that it may run MULTI, EXEC, SLAVEOF, CONFIG REWRITE and CLIENT KILL"}
	causeNoSentinel = skipCause{"CLIENT LIST shows no connection that a Sentinel has named",
		`check that the Sentinels reach the node, and that their user ("sentinel auth-user") has +client|setname`}
	causeVersions = skipCause{"each version lists rights differently", "run doctor again once all nodes have the same version"}
	causeFailover = skipCause{"a failover has just ended", fmt.Sprintf("run doctor again in %v", failoverSettleTime)}
	causeUnlinked = skipCause{"the replica is not linked to the master", "run doctor again once it is"}
	causeTooMany  = skipCause{fmt.Sprintf("doctor examines only the first %d replicas", replicalimit.Examined), "check the others by hand"}
)

// causeOf classifies the error of a command that was sent with holdfast's login.
func causeOf(err error) skipCause {
	switch {
	case node.Refused(err) && node.LoginRefused(err):
		return skipCause{"holdfast's login is refused", "correct it (see login-refused)"}
	case rights.IsForbidden(err):
		return causeForbidden
	case isUnknownToNode(err):
		return causeUnknown
	case node.IsUnreachable(err):
		return causeNoReply
	}
	return skipCause{fmt.Sprintf("the query failed (%.200s)", node.StripAddrs(err)), "fix that, and run doctor again"}
}

// skippedCheck is a check that could not be made on one server.
type skippedCheck struct {
	master, server string
	about, command string
	cause          skipCause
}

// skippedChecks collects them.
type skippedChecks []skippedCheck

func (s *skippedChecks) add(n Node, about, command string, cause skipCause) {
	*s = append(*s, skippedCheck{n.Master, n.Address, about, command, cause})
}

// addError records a check whose command has failed. It does nothing if err is nil.
func (s *skippedChecks) addError(n Node, about, command string, err error) {
	if err != nil {
		s.add(n, about, command, causeOf(err))
	}
}

// wasQueried reports whether the poll has reached n and logged in. If not, all its checks count as
// skipped already.
func (n Node) wasQueried() bool {
	return !slices.ContainsFunc(n.skipped, func(c skippedCheck) bool { return c.about == aboutEverything })
}

// skippedFor returns the checks of m that the poll could not make, or that Troubles leaves out in
// this state.
func (s Snapshot) skippedFor(m sentinel.MasterStats) (skipped skippedChecks) {
	for _, n := range s.Nodes {
		if n.Master != m.View.Name {
			continue
		}
		skipped = append(skipped, n.skipped...)
		for _, command := range n.renamed {
			skipped.add(n, aboutPromotion, command, causeRenamed)
		}
		switch {
		case !n.wasQueried() || !s.isMasterUp(m): // master-unserved says more
		case s.justFailedOver(m):
			skipped.add(n, aboutRoleSwap, "", causeFailover)
		case slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool { return r.Address == n.Address && !r.LinkUp }):
			skipped.add(n, aboutRoleSwap, "", causeUnlinked)
		}
	}
	for i, r := range m.Replicas {
		n := Node{Master: m.View.Name, Address: r.Address}
		if i >= replicalimit.Examined {
			skipped.add(n, aboutEverything, "", causeTooMany)
		} else if s.findNode(r.Address).Address == "" {
			skipped.add(n, aboutEverything, "", skipCause{"the Sentinels list it as down", "run doctor again once it is back"})
		}
	}
	return skipped
}

// report adds one trouble for each master and cause.
func (s skippedChecks) report(l *troubleList) {
	for len(s) > 0 {
		first := s[0]
		var servers, checks, commands []string
		var rest skippedChecks
		for _, c := range s {
			if c.master != first.master || c.cause != first.cause {
				rest = append(rest, c)
				continue
			}
			servers, checks, commands = appendNew(servers, c.server), appendNew(checks, c.about), appendNew(commands, c.command)
		}
		l.add("checks-skipped", first.master, "", "master %s: on %s, doctor could not check %s, because %s; %s", first.master, nameServers(servers), strings.Join(checks, ", "),
			strings.Replace(first.cause.reason, commandList, strings.Join(commands, ", "), 1), first.cause.remedy)
		s = rest
	}
}

func appendNew(list []string, s string) []string {
	if s == "" || slices.Contains(list, s) {
		return list
	}
	return append(list, s)
}

// nameServers names only the first few, so that the remedy fits into the line.
func nameServers(addrs []string) string {
	const named = 3
	if len(addrs) <= named {
		return strings.Join(addrs, ", ")
	}
	return strings.Join(addrs[:named], ", ") + " and " + plural.Count(len(addrs)-named, "other")
}

// reportSkippedAttempts adds a trouble for the attempts that say nothing about a listener. A partial
// attempt does say something: the listener has passed on the reply of a node. It is no warning, because
// a healthy listener may exclude doctor, as with networks.
func reportSkippedAttempts(l *troubleList, attempts []Attempt) {
	var skipped []string
	for _, a := range attempts {
		if a.Outcome == Skipped {
			skipped = append(skipped, a.Text)
		}
	}
	if len(skipped) > 0 {
		l.add("checks-skipped", "", "", "doctor could not check what an application gets, so try that with its own client: %s", strings.Join(skipped, "; ")).Severity = Info
	}
}
