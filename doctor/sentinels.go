package doctor

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"holdfast/legible"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// checkSentinels reports the troubles of each Sentinel.
func (s Snapshot) checkSentinels(l *troubleList) {
	unmonitored := s.checkUnmonitoredMasters(l)
	for _, sn := range s.Sentinel.Sentinels {
		reported := false
		for _, r := range sn.Masters {
			reported = unmonitored[r.Name] || checkAnnouncedMaster(l, sn, r) || reported
		}
		switch {
		case !sn.Connected && sn.Error != "" && !sn.Configured:
			l.add("sentinel-unheard", "", sn.Address, "discovered Sentinel %s does not answer: %s; a planned failover that it leads could lose writes; start it, or make it reachable from holdfast (sentinel.address_map)",
				sn.Address, sn.Error)
		case !sn.Connected && sn.Error != "":
			l.add("sentinel-unheard", "", sn.Address, "Sentinel %s does not answer: %s; start it, or remove it from sentinel.addresses", sn.Address, sn.Error)
		case !sn.Connected:
			l.add("sentinel-unheard", "", sn.Address, "Sentinel %s has not answered yet", sn.Address)
		case sn.Error != "" && !reported:
			l.add("sentinel-partial", "", sn.Address, "Sentinel %s is connected, but some queries fail: %s", sn.Address, sn.Error)
		}
		if sn.Connected && !sn.Subscribed && sn.EventError != "" {
			l.add("sentinel-deaf", "", sn.Address, "holdfast receives no events from Sentinel %s and relies on polling it: %s", sn.Address, sn.EventError)
		}
		if sn.Tilt {
			l.add("sentinel-tilt", "", sn.Address, "Sentinel %s is in TILT mode and takes no part in failovers, because its clock jumped or its process stalled; "+
				"TILT ends after 30 s without another jump or stall", sn.Address)
		}
		for _, m := range s.Sentinel.Masters {
			if !s.justFailedOver(m) {
				checkAgainstView(l, sn, m)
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
		for _, sn := range s.Sentinel.Sentinels {
			if sn.Connected && slices.ContainsFunc(sn.Masters, func(r sentinel.Report) bool { return r.Name == name }) {
				addrs = append(addrs, sn.Address)
			}
		}
		if len(addrs) > 1 && len(s.masterReports(name)) == 0 {
			unmonitored[name] = true
			l.add("sentinel-no-master", name, "", "Sentinels %s do not monitor a master named %q; "+unmonitoredRemedy, strings.Join(addrs, ", "), name).
				withCommand("%s SENTINEL MASTERS", redisCLI(addrs[0]))
		}
	}
	return unmonitored
}

const unmonitoredRemedy = `correct listeners[].master if it is misspelt (SENTINEL MASTERS lists the names), or add "sentinel monitor" to sentinel.conf`

// checkAnnouncedMaster reports problems with the master address that a Sentinel announces. It
// returns true if the problem leaves no address to dial.
func checkAnnouncedMaster(l *troubleList, sn sentinel.SentinelStats, r sentinel.Report) bool {
	switch {
	case !sn.Connected:
	case !r.Known:
		l.add("sentinel-no-master", r.Name, sn.Address, "Sentinel %s does not monitor a master named %q; "+unmonitoredRemedy, sn.Address, r.Name).
			withCommand("%s SENTINEL MASTERS", redisCLI(sn.Address))
		return true
	case r.Own:
		l.add("announces-holdfast", r.Name, sn.Address, "Sentinel %s announces %s as master %s, but that is holdfast's own listener; "+
			"make the Sentinel monitor the address of the Redis node, or translate the address with sentinel.address_map", sn.Address, r.Announced, r.Name).
			withCommand("%s SENTINEL REMOVE %s; %[1]s SENTINEL MONITOR %[2]s HOST PORT QUORUM", redisCLI(sn.Address), r.Name)
		return true
	case isLoopback(r.Announced) && isLoopback(r.Address) && !isLoopback(sn.Address):
		l.add("announces-loopback", r.Name, sn.Address, "Sentinel %s announces %s as master %s, but other machines cannot reach a loopback address; "+
			"make the Sentinel monitor the node's network address, or translate the address with sentinel.address_map", sn.Address, r.Announced, r.Name).
			withCommand("%s SENTINEL REMOVE %s; %[1]s SENTINEL MONITOR %[2]s HOST PORT QUORUM", redisCLI(sn.Address), r.Name)
	}
	return false
}

func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback() || host == "localhost"
}

// redisCLI returns the redis-cli command line for the server at address.
func redisCLI(address string) shellText {
	host, port, _ := net.SplitHostPort(address)
	return "redis-cli -h " + shellQuote(host) + " -p " + shellQuote(port)
}

// checkAgainstView reports a Sentinel that disagrees with the current View.
func checkAgainstView(l *troubleList, sn sentinel.SentinelStats, m sentinel.MasterStats) {
	v := m.View
	for _, r := range sn.Masters {
		if r.Name == v.Name && sn.Connected && r.Known && r.Address != "" && v.Serving() && (r.Address != v.Master || r.Epoch < v.Epoch) {
			l.add("sentinel-disagrees", v.Name, sn.Address, "Sentinel %s reports %s as master %s (epoch %d), but holdfast uses %s (epoch %d); if this persists, reset that Sentinel",
				sn.Address, r.Address, v.Name, r.Epoch, v.Master, v.Epoch).
				withCommand("%s SENTINEL RESET %s", redisCLI(sn.Address), v.Name)
		}
		if r.Name == v.Name && sn.Connected && v.Serving() && v.Proven && r.Address == v.Master && strings.Contains(r.Flags, "_down") {
			l.add("sentinel-blind", v.Name, sn.Address, "Sentinel %s considers master %s down, although %s answers holdfast; check the Sentinel's login for that node (\"sentinel auth-user\", \"sentinel auth-pass\") and the firewall between them",
				sn.Address, v.Name, v.Master).
				withCommand("%s SENTINEL SET %s auth-pass PASSWORD", redisCLI(sn.Address), v.Name)
		}
	}
}

func (s Snapshot) anySentinelReportsDown(master string) bool {
	return slices.ContainsFunc(s.masterReports(master), func(r masterReport) bool { return strings.Contains(r.Flags, "_down") })
}

// masterReport is one connected Sentinel's report about a master.
type masterReport struct {
	sentinelAddr, sentinelID string
	sentinel.Report
}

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

// sentinelCLI returns the redis-cli command line for a connected Sentinel that knows the master, or
// a placeholder if there is none.
func (s Snapshot) sentinelCLI(name string) shellText {
	if reports := s.masterReports(name); len(reports) > 0 {
		return redisCLI(reports[0].sentinelAddr)
	}
	return "redis-cli -h SENTINEL -p 26379"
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
		l.add("sentinels-missing", name, "", "master %s has a quorum of %d but only %s, so no failover is possible; lower the quorum on each Sentinel, or add Sentinels", name, minQuorum, countOf(known, "Sentinel")).
			withCommand("%s SENTINEL SET %s quorum %d", redisCLI(reports[0].sentinelAddr), name, known/2+1)
	case m.SightedSentinels < needed:
		l.add("sentinels-missing", name, "", "master %s: holdfast reaches %d of %s, but a failover needs %d; start the others, or make them reachable from holdfast",
			name, m.SightedSentinels, countOf(known, "Sentinel"), needed).
			withCommand("%s SENTINEL SENTINELS %s", redisCLI(reports[0].sentinelAddr), name)
	}
	checkSentinelLinks(l, name, needed, reports)
	switch {
	case known == 1:
		l.add("sentinels-few", name, "", "master %s has only 1 Sentinel, so no failover is possible if it fails; run three, on three machines", name)
	case known == 2:
		l.add("sentinels-few", name, "", "master %s has only 2 Sentinels, so no failover is possible if one fails; add one, on a third machine", name)
	case needed >= known && minQuorum <= known:
		l.add("quorum-all", name, "", "master %s: the quorum requires all %d Sentinels, so no failover is possible if one fails; lower the quorum on each Sentinel", name, known).
			withCommand("%s SENTINEL SET %s quorum %d", redisCLI(reports[0].sentinelAddr), name, known/2+1)
	case known%2 == 0:
		l.add("sentinels-even", name, "", "master %s has %d Sentinels, which is no more fault-tolerant than having %d; add or remove one", name, known, known-1)
	}
	if host, n := hostWithMostSentinels(reports); n > 1 && known > 2 && known-n < needed {
		l.add("sentinels-together", name, "", "master %s: %d of %d Sentinels run on %s, so if that machine fails, the others cannot elect a leader for a failover; spread them over three machines", name, n, known, host)
	}
	if slices.ContainsFunc(reports, func(r masterReport) bool { return r.Quorum != reports[0].Quorum }) {
		l.add("quorum-differs", name, "", "master %s: the Sentinels have different quorums (%s); set the same quorum on each", name,
			formatPerSentinel(reports, func(r masterReport) string { return fmt.Sprint(r.Quorum) })).
			withCommand("%s SENTINEL SET %s quorum %d", redisCLI(reports[0].sentinelAddr), name, known/2+1)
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

// checkSentinelLinks reports Sentinels that respond to holdfast but cannot reach each other, and so
// cannot vote.
func checkSentinelLinks(l *troubleList, name string, needed int, reports []masterReport) {
	var missingLinks []string
	maxReachable := 0
	for _, r := range reports {
		var unreachable []string
		for _, other := range reports {
			if other.sentinelAddr != r.sentinelAddr && (r.Alone || slices.Contains(r.Apart, other.sentinelID)) {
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
		withCommand("%s SENTINEL CKQUORUM %s", redisCLI(reports[0].sentinelAddr), name)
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

// checkMaxWait reports a hold.max_wait that would expire before a new master is served.
func (s Snapshot) checkMaxWait(l *troubleList, m sentinel.MasterStats, traffic proxy.MasterStats) {
	downAfter, reports := m.DownAfter, s.masterReports(traffic.Name)
	wait := time.Duration(traffic.MaxWait * float64(time.Second))
	if wait == 0 || len(reports) == 0 || downAfter+crashFailoverDuration <= wait {
		return // a wait of 0 means that holding is deliberately disabled
	}
	l.add("hold-short", traffic.Name, "", "master %s: the Sentinels need %v to detect a crash (down-after-milliseconds) and commands wait only %v for a new master, so clients get errors "+
		"before the failover ends; lower down-after-milliseconds, or raise hold.max_wait to %v", traffic.Name, downAfter, wait, downAfter+15*time.Second).
		withCommand("%s SENTINEL SET %s down-after-milliseconds 5000", redisCLI(reports[0].sentinelAddr), traffic.Name)
}

// abandonedWindow is how long an abandoned failover stays reported.
const abandonedWindow = 10 * time.Minute

// checkAbandonedFailovers reports why the Sentinels recently gave up a failover.
func (s Snapshot) checkAbandonedFailovers(l *troubleList, m sentinel.MasterStats) {
	a := m.Abandoned
	if a.Times == 0 || s.Now.Sub(a.Last) > abandonedWindow {
		return
	}
	reason, known := map[string]string{
		"no-good-slave": "no replica is eligible: each is down, has replica-priority 0 or has been disconnected from the master for too long",
		"not-elected":   "no Sentinel won the leader election; check that they can reach each other",
		"slave-timeout": "the chosen replica did not become master in time; check its log",
	}[a.Why]
	if !known {
		reason = "of " + legible.Line(a.Why)
	}
	l.add("failover-abandoned", m.View.Name, "", "master %s: the Sentinels aborted %s because %s", m.View.Name, countOf(a.Times, "failover"), reason).
		withCommand("%s SENTINEL REPLICAS %s", s.sentinelCLI(m.View.Name), m.View.Name)
}
