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
	for _, sn := range s.Sentinel.Sentinels {
		reported := false
		for _, r := range sn.Masters {
			reported = checkAnnouncedMaster(l, sn, r) || reported
		}
		switch {
		case !sn.Connected && sn.Error != "" && !sn.Configured:
			l.add("sentinel-unheard", "", sn.Address, "Sentinel %s, which others name, does not answer: %s; start it, or let holdfast reach it (sentinel.address_map): a planned failover that it leads could lose writes",
				sn.Address, sn.Error)
		case !sn.Connected && sn.Error != "":
			l.add("sentinel-unheard", "", sn.Address, "Sentinel %s does not answer: %s; start it, or remove it from sentinel.addresses", sn.Address, sn.Error)
		case !sn.Connected:
			l.add("sentinel-unheard", "", sn.Address, "Sentinel %s has not answered yet", sn.Address)
		case sn.Error != "" && !reported:
			l.add("sentinel-partial", "", sn.Address, "Sentinel %s answers only some questions: %s", sn.Address, sn.Error)
		}
		if sn.Connected && !sn.Subscribed && sn.EventError != "" {
			l.add("sentinel-deaf", "", sn.Address, "Sentinel %s is polled, but its events do not arrive: %s", sn.Address, sn.EventError)
		}
		if sn.Tilt {
			l.add("sentinel-tilt", "", sn.Address, "Sentinel %s is in TILT and takes no part in a failover, because its clock jumped or its machine stood still; "+
				"TILT ends 30 s after the last jump", sn.Address)
		}
		for _, m := range s.Sentinel.Masters {
			if !s.justFailedOver(m) {
				checkAgainstView(l, sn, m)
			}
		}
	}
}

// checkAnnouncedMaster reports problems with the master address that a Sentinel announces. It
// returns true if the problem leaves no address to dial.
func checkAnnouncedMaster(l *troubleList, sn sentinel.SentinelStats, r sentinel.Report) bool {
	switch {
	case !sn.Connected:
	case !r.Known:
		l.add("sentinel-no-master", r.Name, sn.Address, "Sentinel %s has no master called %s: listeners[].master is misspelt, or \"sentinel monitor\" is missing in the configuration of that Sentinel", sn.Address, r.Name).
			withCommand("%s SENTINEL MASTERS", redisCLI(sn.Address))
		return true
	case r.Own:
		l.add("announces-holdfast", r.Name, sn.Address, "Sentinel %s announces %s as the master %s, but that is holdfast's own listener: "+
			"make the Sentinel monitor the address of the Redis node, or translate the address with sentinel.address_map", sn.Address, r.Announced, r.Name).
			withCommand("%s SENTINEL REMOVE %s; %[1]s SENTINEL MONITOR %[2]s HOST PORT QUORUM", redisCLI(sn.Address), r.Name)
		return true
	case isLoopback(r.Announced) && isLoopback(r.Address) && !isLoopback(sn.Address):
		l.add("announces-loopback", r.Name, sn.Address, "Sentinel %s announces %s as the master %s, which only programs on that machine can use: "+
			"make the Sentinel monitor an address that other machines reach, or translate the address with sentinel.address_map", sn.Address, r.Announced, r.Name).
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
			l.add("sentinel-disagrees", v.Name, sn.Address, "Sentinel %s names %s as %s in epoch %d, but holdfast serves %s in epoch %d; if that lasts, make the Sentinel ask the others again",
				sn.Address, r.Address, v.Name, r.Epoch, v.Master, v.Epoch).
				withCommand("%s SENTINEL RESET %s", redisCLI(sn.Address), v.Name)
		}
		if r.Name == v.Name && sn.Connected && v.Serving() && v.Proven && r.Address == v.Master && strings.Contains(r.Flags, "_down") {
			l.add("sentinel-blind", v.Name, sn.Address, "Sentinel %s considers the master %s down, though %s answers holdfast: compare its \"sentinel auth-pass\" and \"auth-user\" with the node's password, and check the firewall between them",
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
		l.add("sentinels-missing", name, "", "master %s: the quorum is %d, but the number of Sentinels is %d, so no failover is possible: lower the quorum at each, or add Sentinels", name, minQuorum, known).
			withCommand("%s SENTINEL SET %s quorum %d", redisCLI(reports[0].sentinelAddr), name, known/2+1)
	case m.SightedSentinels < needed:
		l.add("sentinels-missing", name, "", "master %s: %d of %d Sentinels answer, but a failover needs %d: start the others, or let holdfast reach them",
			name, m.SightedSentinels, known, needed).
			withCommand("%s SENTINEL SENTINELS %s", redisCLI(reports[0].sentinelAddr), name)
	}
	checkSentinelLinks(l, name, needed, reports)
	switch {
	case known == 1:
		l.add("sentinels-few", name, "", "master %s has 1 Sentinel: if it fails, no failover is possible; run three, on three machines", name)
	case known == 2:
		l.add("sentinels-few", name, "", "master %s has 2 Sentinels: if one fails, no failover is possible; add one, on a third machine", name)
	case needed >= known && minQuorum <= known:
		l.add("quorum-all", name, "", "master %s: a failover needs all %d Sentinels, so one dead Sentinel prevents it: lower the quorum at each", name, known).
			withCommand("%s SENTINEL SET %s quorum %d", redisCLI(reports[0].sentinelAddr), name, known/2+1)
	case known%2 == 0:
		l.add("sentinels-even", name, "", "master %s has %d Sentinels, which tolerate no more failures than %d do: add one, or remove one", name, known, known-1)
	}
	if host, n := busiestHost(reports); n > 1 && known > 2 && known-n < needed {
		l.add("sentinels-together", name, "", "master %s: %d of %d Sentinels are at %s: if that machine fails, the others cannot elect a leader, and no failover is possible; run them on three machines", name, n, known, host)
	}
	if slices.ContainsFunc(reports, func(r masterReport) bool { return r.Quorum != reports[0].Quorum }) {
		l.add("quorum-differs", name, "", "master %s: the Sentinels have different quorums (%s): set the same at each", name,
			formatPerSentinel(reports, func(r masterReport) string { return fmt.Sprint(r.Quorum) })).
			withCommand("%s SENTINEL SET %s quorum %d", redisCLI(reports[0].sentinelAddr), name, known/2+1)
	}
}

// busiestHost returns the host with the most Sentinels and their number. Loopback addresses are
// ignored, because they indicate a test setup.
func busiestHost(reports []masterReport) (host string, count int) {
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
			missingLinks = append(missingLinks, r.sentinelAddr+" not "+strings.Join(unreachable, " and "))
		}
	}
	if len(missingLinks) == 0 {
		return
	}
	consequence := "a failover may come late or not at all"
	if maxReachable < needed {
		consequence = "no failover is possible"
	}
	l.add("sentinels-apart", name, "", "master %s: Sentinels answer holdfast, but do not reach each other (%s), so %s: "+
		"compare requirepass with \"sentinel sentinel-pass\", check the address that each announces (sentinel announce-ip), and the firewall between them", name, strings.Join(missingLinks, "; "), consequence).
		withCommand("%s SENTINEL CKQUORUM %s", redisCLI(reports[0].sentinelAddr), name)
}

// formatPerSentinel lists a value for each Sentinel: "10.0.0.1:26379 2, 10.0.0.2:26379 3".
func formatPerSentinel(reports []masterReport, value func(masterReport) string) string {
	parts := make([]string, len(reports))
	for i, r := range reports {
		parts[i] = r.sentinelAddr + " " + value(r)
	}
	return strings.Join(parts, ", ")
}

// crashFailoverDuration is how long a failover takes after a crash, on top of
// down-after-milliseconds.
const crashFailoverDuration = 3 * time.Second

// checkMaxWait reports a hold.max_wait that would expire before a new master is served.
func (s Snapshot) checkMaxWait(l *troubleList, m sentinel.MasterStats, t proxy.MasterStats) {
	downAfter, reports := m.DownAfter, s.masterReports(t.Name)
	wait := time.Duration(t.MaxWait * float64(time.Second))
	if wait == 0 || len(reports) == 0 || downAfter+crashFailoverDuration <= wait {
		return // a wait of 0 means that holding is deliberately disabled
	}
	l.add("hold-short", t.Name, "", "master %s: the Sentinels notice a crash after %v (down-after-milliseconds) and commands wait for %v, so every client gets an error "+
		"before there is a new master: lower down-after-milliseconds, or raise hold.max_wait to %v", t.Name, downAfter, wait, downAfter+15*time.Second).
		withCommand("%s SENTINEL SET %s down-after-milliseconds 5000", redisCLI(reports[0].sentinelAddr), t.Name)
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
		"no-good-slave": "no replica may be promoted: each is down, has replica-priority 0 or was cut off from the master for too long",
		"not-elected":   "no majority of the Sentinels voted for the one that began it: check whether they reach each other",
		"slave-timeout": "the chosen replica did not become master in time: check the replica's log",
	}[a.Why]
	if !known {
		reason = legible.Line(a.Why)
	}
	l.add("failover-abandoned", m.View.Name, "", "master %s: the Sentinels gave up %d failovers, because %s", m.View.Name, a.Times, reason).
		withCommand("%s SENTINEL REPLICAS %s", s.sentinelCLI(m.View.Name), m.View.Name)
}
