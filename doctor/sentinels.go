package doctor

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/internal/plural"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// forgetRemedy says how to make the Sentinels forget one that is gone, if that is safe now. As long
// as they list it, holdfast discovers it again.
func (s Snapshot) forgetRemedy() string {
	if slices.ContainsFunc(s.Sentinel.Masters, func(m sentinel.MasterStats) bool { return s.resetObstacle(m) != "" }) {
		return ""
	}
	return "; if it is gone permanently and the others still list it, run SENTINEL RESET on each, 30 s apart, while the master is healthy"
}

// checkSentinels reports the troubles of each Sentinel.
func (s Snapshot) checkSentinels(l *troubleList) {
	unmonitored := s.checkUnmonitoredMasters(l)
	for _, sn := range s.Sentinel.Sentinels {
		reported := false
		for _, r := range sn.Masters {
			reported = unmonitored[r.Name] || s.checkAnnouncedMaster(l, sn, r) || reported
		}
		switch {
		case !sn.Connected && sn.Reached:
			l.add("sentinel-unheard", "", sn.Address, "Sentinel %s accepts connections, but holdfast cannot query it: %s", sn.Address, sn.Error)
		case !sn.Connected && sn.Error != "" && !sn.Configured:
			l.add("sentinel-unheard", "", sn.Address, "discovered Sentinel %s does not answer: %s; a planned failover that it leads could lose writes; start it, or make it reachable from holdfast (sentinel.address_map)%s",
				sn.Address, sn.Error, s.forgetRemedy())
		case !sn.Connected && sn.Error != "":
			l.add("sentinel-unheard", "", sn.Address, "Sentinel %s does not answer: %s; start it, or make it reachable from holdfast; if the address is wrong, correct sentinel.addresses and reload%s", sn.Address, sn.Error, s.forgetRemedy())
		case !sn.Connected:
			l.add("sentinel-unheard", "", sn.Address, "Sentinel %s has not answered yet", sn.Address)
		case sn.Error != "" && !reported:
			l.add("sentinel-partial", "", sn.Address, "Sentinel %s is connected, but some queries fail: %s", sn.Address, sn.Error)
		}
		if sn.Connected && !sn.Subscribed && sn.EventError != "" {
			l.add("sentinel-deaf", "", sn.Address, "holdfast receives no events from Sentinel %s and relies on polling it: %s", sn.Address, sn.EventError)
		}
		if sn.Connected && sn.Tilt {
			l.add("sentinel-tilt", "", sn.Address, "Sentinel %s is in TILT mode and takes no part in failovers, because its clock jumped or its process stalled; "+
				"TILT ends after 30 s without another jump or stall", sn.Address)
		}
		for _, m := range s.Sentinel.Masters {
			if !s.justFailedOver(m) {
				s.checkAgainstView(l, sn, m)
			}
		}
	}
}

// checkUnmonitoredMasters reports each master that none of several connected Sentinels monitors,
// once instead of once per Sentinel. It returns the names of those masters.
func (s Snapshot) checkUnmonitoredMasters(l *troubleList) map[string]bool {
	unmonitored := make(map[string]bool)
	for _, m := range s.Sentinel.Masters {
		name := m.View.Name
		var addrs []string
		var known string
		for _, sn := range s.Sentinel.Sentinels {
			if sn.Connected && slices.ContainsFunc(sn.Masters, func(r sentinel.Report) bool { return r.Name == name }) {
				addrs, known = append(addrs, sn.Address), cmp.Or(known, monitoredNames(sn))
			}
		}
		if len(addrs) > 1 && len(s.masterReports(name)) == 0 {
			unmonitored[name] = true
			l.add("sentinel-no-master", name, "", "Sentinels %s do not monitor a master named %q%s; "+unmonitoredRemedy, strings.Join(addrs, ", "), name, known).
				withCommand("%s SENTINEL MASTERS", s.sentinelCLI().at(addrs[0]))
		}
	}
	return unmonitored
}

// monitoredNames returns the masters that sn monitors instead, for the middle of a sentence, or "" if
// they are unknown. The error for an unknown master lists them.
func monitoredNames(sn sentinel.SentinelStats) string {
	if _, names, found := strings.Cut(sn.Error, "(this Sentinel monitors "); found {
		return " (" + sn.Address + " monitors " + names
	}
	return ""
}

const unmonitoredRemedy = `correct the name if it is misspelt (--master, HOLDFAST_MASTER or listeners[].master), or add "sentinel monitor" to sentinel.conf`

// monitorRemedy avoids SENTINEL REMOVE, which also drops auth-pass and the other settings of the
// master, and SENTINEL RESET, which keeps its address.
const monitorRemedy = `stop the Sentinel, put the master's network address into "sentinel monitor" in its sentinel.conf and start it again`

// checkAnnouncedMaster reports problems with the master address that a Sentinel announces. It
// returns true if the problem leaves no address to dial.
func (s Snapshot) checkAnnouncedMaster(l *troubleList, sn sentinel.SentinelStats, r sentinel.Report) bool {
	switch {
	case !sn.Connected:
	case !r.Known:
		l.add("sentinel-no-master", r.Name, sn.Address, "Sentinel %s does not monitor a master named %q%s; "+unmonitoredRemedy, sn.Address, r.Name, monitoredNames(sn)).
			withCommand("%s SENTINEL MASTERS", s.sentinelCLI().at(sn.Address))
		return true
	case r.Own:
		l.add("announces-holdfast", r.Name, sn.Address, "Sentinel %s announces %s as master %s, but that is holdfast's own listener; "+
			monitorRemedy+", or translate the address with sentinel.address_map", sn.Address, r.Announced, r.Name).
			withCommand("%s SENTINEL MASTER %s", s.sentinelCLI().at(sn.Address), r.Name)
		return true
	case isLoopback(r.Announced) && isLoopback(r.Address) && !isLoopback(sn.Address):
		l.add("announces-loopback", r.Name, sn.Address, "Sentinel %s announces %s as master %s, but other machines cannot reach a loopback address; "+
			monitorRemedy+", or translate the address with sentinel.address_map", sn.Address, r.Announced, r.Name).
			withCommand("%s SENTINEL MASTER %s", s.sentinelCLI().at(sn.Address), r.Name)
	}
	return false
}

func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback() || host == "localhost"
}

// checkAgainstView reports a Sentinel that disagrees with the current View.
func (s Snapshot) checkAgainstView(l *troubleList, sn sentinel.SentinelStats, m sentinel.MasterStats) {
	v := m.View
	for _, r := range sn.Masters {
		if r.Name != v.Name || !sn.Connected || !r.Known || r.Address == "" || !s.isMasterUp(m) {
			continue
		}
		if v.Serving() && (r.Address != v.Master || r.Epoch < v.Epoch) {
			l.add("sentinel-disagrees", v.Name, sn.Address, "Sentinel %s reports %s as master %s (epoch %d), but holdfast uses %s (epoch %d); check that it reaches the nodes and the other Sentinels; if it monitors the wrong node, "+monitorRemedy,
				sn.Address, r.Address, v.Name, r.Epoch, v.Master, v.Epoch).
				withCommand("%s SENTINEL MASTER %s", s.sentinelCLI().at(sn.Address), v.Name)
		}
		if r.Address == v.Master && nodeinfo.ParseFlags(r.Flags).Down {
			s.checkBlindSentinel(l, sn, m)
		}
	}
}

// checkBlindSentinel reports a Sentinel that considers the master down, if the master answers
// holdfast.
func (s Snapshot) checkBlindSentinel(l *troubleList, sn sentinel.SentinelStats, m sentinel.MasterStats) {
	v, n := m.View, s.findNode(m.View.Master)
	switch {
	case m.Affirmed.IsZero() || v.Serving() && !v.Proven: // the last probe did not find role:master
	case n.PingError != "": // the Sentinel is right; see writes-refused
	case n.errorReply() != "":
		l.add("sentinel-blind", v.Name, sn.Address, "Sentinel %s considers master %s down, because %s answers with an error: %s", sn.Address, v.Name, v.Master, n.errorReply())
	default:
		trouble := l.add("sentinel-blind", v.Name, sn.Address, "Sentinel %s considers master %s down, although %s answers holdfast; check the Sentinel's login for that node (\"sentinel auth-user\", \"sentinel auth-pass\") and the firewall between them",
			sn.Address, v.Name, v.Master)
		s.suggestAuthPass(trouble, v.Name, sn.Address)
	}
}

// noSentinelAnswers reports whether all Sentinels of m have stopped reporting on it.
func (s Snapshot) noSentinelAnswers(m sentinel.MasterStats) bool {
	return len(s.Sentinel.Sentinels) > 0 && len(s.trustedReports(m)) == 0
}

// masterReport is one connected Sentinel's report about a master.
type masterReport struct {
	sentinelAddr, sentinelID string
	sentinel.Report
}

func (r masterReport) flags() nodeinfo.Flags { return nodeinfo.ParseFlags(r.Flags) }

// masterReports returns the reports of all connected Sentinels that know the named master.
func (s Snapshot) masterReports(name string) (reports []masterReport) {
	for _, sn := range s.Sentinel.Sentinels {
		for _, r := range sn.Masters {
			if sn.Connected && r.Name == name && r.Known {
				reports = append(reports, masterReport{sn.Address, sn.ID, r})
			}
		}
	}
	return reports
}

// trustedReports returns the masterReports without those of Sentinels that holdfast ignores, which
// may belong to another deployment.
func (s Snapshot) trustedReports(m sentinel.MasterStats) []masterReport {
	return slices.DeleteFunc(s.masterReports(m.View.Name), func(r masterReport) bool {
		return slices.ContainsFunc(m.Troubles, func(t sentinel.Trouble) bool { return t.Kind == "sentinel-stranger" && t.About == r.sentinelAddr })
	})
}

// suggestSentinelQuery suggests a SENTINEL subcommand that shows something about m, if a Sentinel
// can be queried.
func (s Snapshot) suggestSentinelQuery(t *Trouble, m sentinel.MasterStats, subcommand string) {
	if reports := s.trustedReports(m); len(reports) > 0 {
		t.withCommand("%s SENTINEL %s %s", s.sentinelCLI().at(reports[0].sentinelAddr), s.nameFor(m, subcommand), m.View.Name)
	}
}

// checkElection reports conditions that prevent or endanger the election of a failover leader.
func (s Snapshot) checkElection(l *troubleList, m sentinel.MasterStats) {
	name, known, needed := m.View.Name, m.KnownSentinels, m.NeededSentinels
	reports := s.masterReports(name)
	if len(reports) == 0 {
		return // no Sentinel responds; each one is reported separately
	}
	minQuorum := slices.MinFunc(reports, func(a, b masterReport) int { return cmp.Compare(a.Quorum, b.Quorum) }).Quorum
	switch {
	case minQuorum > known:
		s.suggestQuorum(l.add("sentinels-missing", name, "", "master %s has a quorum of %d but only %s, so no failover is possible; add Sentinels, or lower the quorum on each", name, minQuorum, plural.Count(known, "Sentinel")), m)
	case m.SightedSentinels < needed:
		l.add("sentinels-missing", name, "", "master %s: holdfast reaches %d of %s, but a failover needs %d; start the others, or make sure that holdfast can query them",
			name, m.SightedSentinels, plural.Count(known, "Sentinel"), needed).
			withCommand("%s SENTINEL SENTINELS %s", s.sentinelCLI().at(reports[0].sentinelAddr), name)
	}
	s.checkSentinelLinks(l, name, needed, reports)
	switch {
	case known == 1:
		l.add("sentinels-few", name, "", "master %s has only 1 Sentinel, so no failover is possible if it fails; run three, on three machines", name)
	case known == 2:
		l.add("sentinels-few", name, "", "master %s has only 2 Sentinels, so no failover is possible if one fails; add one, on a third machine", name)
	case needed >= known && minQuorum <= known:
		s.suggestQuorum(l.add("quorum-all", name, "", "master %s: the quorum requires all %d Sentinels, so no failover is possible if one fails; lower the quorum on each Sentinel", name, known), m)
	case known%2 == 0 && m.SightedSentinels < known: // removing a running one could prevent a failover
		l.add("sentinels-even", name, "", "master %s has %d Sentinels, including %d that holdfast does not reach; if one has been replaced, see sentinel-unheard", name, known, known-m.SightedSentinels)
	case known%2 == 0:
		l.add("sentinels-even", name, "", "master %s has %d Sentinels, which is no more fault-tolerant than having %d; add or remove one", name, known, known-1)
	}
	if host, n := hostWithMostSentinels(reports); n > 1 && known > 2 && known-n < needed {
		l.add("sentinels-together", name, "", "master %s: %d of %d Sentinels run on %s, so if that machine fails, the others cannot elect a leader for a failover; spread them over three machines", name, n, known, host)
	}
	if slices.ContainsFunc(reports, func(r masterReport) bool { return r.Quorum != reports[0].Quorum }) {
		s.suggestQuorum(l.add("quorum-differs", name, "", "master %s: the Sentinels have different quorums (%s); set the same quorum on each", name,
			formatPerSentinel(reports, func(r masterReport) string { return fmt.Sprint(r.Quorum) })), m)
	}
}

// hostWithMostSentinels returns the host with the most Sentinels and their number. Loopback addresses are
// ignored, because they indicate a test setup.
func hostWithMostSentinels(reports []masterReport) (host string, count int) {
	perHost := make(map[string]int)
	for _, r := range reports {
		if h, _, _ := net.SplitHostPort(r.sentinelAddr); !isLoopback(r.sentinelAddr) {
			if perHost[h]++; perHost[h] > count {
				host, count = h, perHost[h]
			}
		}
	}
	return host, count
}

// peerDiscoveryTime is how long a Sentinel may need to find the others after a reset. Each announces
// itself every two seconds.
const peerDiscoveryTime = 5 * time.Second

func isDiscoveringPeers(now time.Time, r sentinel.Report) bool {
	return !r.RoleSince.IsZero() && now.Sub(r.RoleSince) < peerDiscoveryTime
}

// isCountIncomplete reports whether holdfast may know too few Sentinels only because those that it
// knows have just been reset.
func (s Snapshot) isCountIncomplete(m sentinel.MasterStats) bool {
	reports := s.masterReports(m.View.Name)
	return len(reports) > 0 && !slices.ContainsFunc(reports, func(r masterReport) bool {
		return !isDiscoveringPeers(s.Now, r.Report) || m.KnownSentinels >= 2*r.Quorum-1 // a quorum is normally a majority
	})
}

// checkSentinelLinks reports Sentinels that respond to holdfast but cannot reach each other, and so
// cannot vote.
func (s Snapshot) checkSentinelLinks(l *troubleList, name string, needed int, reports []masterReport) {
	var missingLinks []string
	maxReachable := 0
	for _, r := range reports {
		var unreachable []string
		for _, other := range reports {
			if other.sentinelAddr != r.sentinelAddr && !isDiscoveringPeers(s.Now, r.Report) && (r.Alone || slices.Contains(r.Apart, other.sentinelID)) {
				unreachable = append(unreachable, other.sentinelAddr)
			}
		}
		maxReachable = max(maxReachable, len(reports)-len(unreachable))
		if len(unreachable) > 0 {
			missingLinks = append(missingLinks, r.sentinelAddr+" cannot reach "+strings.Join(unreachable, " or "))
		}
	}
	if len(missingLinks) == 0 {
		return
	}
	consequence := "a failover may be late or fail"
	if maxReachable < needed {
		consequence = "no failover is possible"
	}
	l.add("sentinels-apart", name, "", "master %s: some Sentinels cannot reach each other, so %s; "+
		"check that requirepass matches \"sentinel sentinel-pass\", the announced addresses (\"sentinel announce-ip\") and the firewall between them (%s)", name, consequence, strings.Join(missingLinks, "; ")).
		withCommand("%s SENTINEL CKQUORUM %s", s.sentinelCLI().at(reports[0].sentinelAddr), name)
}

// formatPerSentinel lists a value for each Sentinel: "2 at 10.0.0.1:26379, 3 at 10.0.0.2:26379".
func formatPerSentinel(reports []masterReport, value func(masterReport) string) string {
	parts := make([]string, len(reports))
	for i, r := range reports {
		parts[i] = value(r) + " at " + r.sentinelAddr
	}
	return strings.Join(parts, ", ")
}

// crashFailoverDuration is how long a failover takes after a crash, on top of
// down-after-milliseconds.
const crashFailoverDuration = 3 * time.Second

// suggestedDownAfter is the shortest down-after-milliseconds that doctor suggests. With less, a slow
// command can cause a failover.
const suggestedDownAfter = 5 * time.Second

// checkMaxWait reports a hold.max_wait that would expire before a new master is served.
func (s Snapshot) checkMaxWait(l *troubleList, m sentinel.MasterStats, traffic proxy.MasterStats) {
	downAfter, reports := m.DownAfter, s.masterReports(traffic.Name)
	wait := time.Duration(traffic.MaxWait * float64(time.Second))
	if wait == 0 || len(reports) == 0 || downAfter+crashFailoverDuration <= wait {
		return // a wait of 0 means that holding is deliberately disabled
	}
	failure := "a crash"
	if s.requestsFailovers() {
		failure = "a frozen master or a dead machine" // for which holdfast requests no failover
	}
	trouble := l.add("hold-short", traffic.Name, "", "master %s: the Sentinels need %v to detect %s (down-after-milliseconds) and commands wait only %v for a new master, so clients get errors "+
		"before the failover ends; raise hold.max_wait to %v", traffic.Name, downAfter, failure, wait, downAfter+15*time.Second)
	if suggestedDownAfter+crashFailoverDuration <= wait && s.isStable(m) { // during an outage, a lower value could make all replicas ineligible
		trouble.addText(", or lower down-after-milliseconds on each Sentinel")
		s.suggestSentinelSetting(trouble, m, "down-after-milliseconds", int(suggestedDownAfter.Milliseconds()))
	}
}

// abandonedWindow is how long an abandoned failover stays reported if the master needs none any
// more.
const abandonedWindow = time.Minute

// keepsAbandoning reports whether the Sentinels have abandoned a failover just now, or one that they
// will try again. They wait twice failover-timeout before that.
func (s Snapshot) keepsAbandoning(m sentinel.MasterStats) bool {
	a := m.Abandoned
	agreedDown := slices.ContainsFunc(s.masterReports(m.View.Name), func(r masterReport) bool { return r.flags().AgreedDown })
	return a.Times > 0 && (s.Now.Sub(a.Last) <= abandonedWindow ||
		!m.Unserved.IsZero() && a.Last.After(m.Unserved) ||
		!m.Affirmed.IsZero() && agreedDown) // such a master is served between the attempts
}

// describeAbandoned returns the text of failover-abandoned up to the cause.
func describeAbandoned(m sentinel.MasterStats) string {
	a := m.Abandoned
	return fmt.Sprintf("master %s: the Sentinels aborted %s, most recently at %s, because ", m.View.Name, plural.Count(a.Times, "failover"), a.Last.UTC().Format("15:04:05 MST"))
}

// checkAbandonedFailovers reports why the Sentinels gave up a failover.
func (s Snapshot) checkAbandonedFailovers(l *troubleList, m sentinel.MasterStats) {
	if !s.keepsAbandoning(m) {
		return
	}
	a := m.Abandoned
	t := l.add("failover-abandoned", m.View.Name, "", "%s", describeAbandoned(m))
	switch {
	case a.Why == "no-good-slave" && (s.noSentinelAnswers(m) || slices.ContainsFunc(m.Replicas, isEligible)):
		t.addText("no replica was eligible then; while they consider the master down, they try again after twice failover-timeout")
		s.suggestSentinelQuery(t, m, "REPLICAS")
	case a.Why == "no-good-slave":
		t.addText("no replica is eligible: each is considered down, has replica-priority 0 or has been disconnected from the master for too long; fix the troubles of the replicas")
		s.suggestSentinelQuery(t, m, "REPLICAS")
	case a.Why == "not-elected":
		t.addText("no Sentinel got enough votes; after a split vote they try again after twice failover-timeout; if that fails too, check that a majority can reach each other")
		s.suggestSentinelQuery(t, m, "CKQUORUM")
	case a.Why == "slave-timeout":
		t.addText(`the chosen replica did not become master within failover-timeout; check its log, and that the Sentinels may run SLAVEOF on it (rename-command, the ACL of "sentinel auth-user"), which "holdfast doctor" tests`)
	default:
		t.addText("of %s; see the Sentinels' logs", a.Why)
	}
}
