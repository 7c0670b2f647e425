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

// sentinels reports the troubles of each Sentinel.
func (s Snapshot) sentinels(l *list) {
	for _, seen := range s.Sentinel.Sentinels {
		told := false
		for _, r := range seen.Masters {
			told = answers(l, seen, r) || told
		}
		switch {
		case !seen.Connected && seen.Error != "" && !seen.Configured:
			l.say("sentinel-unheard", "", seen.Address, "Sentinel %s, which others name, does not answer: %s; start it, or let holdfast reach it (sentinel.address_map): a planned failover that it leads could lose writes",
				seen.Address, seen.Error)
		case !seen.Connected && seen.Error != "":
			l.say("sentinel-unheard", "", seen.Address, "Sentinel %s does not answer: %s; start it, or remove it from sentinel.addresses", seen.Address, seen.Error)
		case !seen.Connected:
			l.say("sentinel-unheard", "", seen.Address, "Sentinel %s has not answered yet", seen.Address)
		case seen.Error != "" && !told:
			l.say("sentinel-partial", "", seen.Address, "Sentinel %s answers only some questions: %s", seen.Address, seen.Error)
		}
		if seen.Connected && !seen.Subscribed && seen.EventError != "" {
			l.say("sentinel-deaf", "", seen.Address, "Sentinel %s is polled, but its events do not arrive: %s", seen.Address, seen.EventError)
		}
		if seen.Tilt {
			l.say("sentinel-tilt", "", seen.Address, "Sentinel %s is in TILT and takes no part in a failover, because its clock jumped or its machine stood still; "+
				"TILT ends 30 s after the last jump", seen.Address)
		}
		for _, m := range s.Sentinel.Masters {
			if !s.settles(m) {
				contradicts(l, seen, m)
			}
		}
	}
}

// answers reports what is wrong with the address that a Sentinel gives for a master. It returns
// true if no address can be dialled for that reason.
func answers(l *list, seen sentinel.SentinelStats, r sentinel.Report) bool {
	switch {
	case !seen.Connected:
	case !r.Known:
		l.say("sentinel-no-master", r.Name, seen.Address, "Sentinel %s has no master called %s: listeners[].master is misspelt, or \"sentinel monitor\" is missing in the configuration of that Sentinel", seen.Address, r.Name).
			mend("%s SENTINEL MASTERS", client(seen.Address))
		return true
	case r.Own:
		l.say("announces-holdfast", r.Name, seen.Address, "Sentinel %s announces %s as the master %s, but that is holdfast's own listener: "+
			"make the Sentinel monitor the address of the Redis node, or translate the address with sentinel.address_map", seen.Address, r.Announced, r.Name).
			mend("%s SENTINEL REMOVE %s; %[1]s SENTINEL MONITOR %[2]s HOST PORT QUORUM", client(seen.Address), r.Name)
		return true
	case loopback(r.Announced) && loopback(r.Address) && !loopback(seen.Address):
		l.say("announces-loopback", r.Name, seen.Address, "Sentinel %s announces %s as the master %s, which only programs on that machine can use: "+
			"make the Sentinel monitor an address that other machines reach, or translate the address with sentinel.address_map", seen.Address, r.Announced, r.Name).
			mend("%s SENTINEL REMOVE %s; %[1]s SENTINEL MONITOR %[2]s HOST PORT QUORUM", client(seen.Address), r.Name)
	}
	return false
}

func loopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback() || host == "localhost"
}

// client returns the command line to ask the server at address.
func client(address string) shell {
	host, port, _ := net.SplitHostPort(address)
	return "redis-cli -h " + word(host) + " -p " + word(port)
}

// contradicts reports a Sentinel that disagrees with the present View.
func contradicts(l *list, seen sentinel.SentinelStats, m sentinel.MasterStats) {
	v := m.View
	for _, r := range seen.Masters {
		if r.Name == v.Name && seen.Connected && r.Known && r.Address != "" && v.Serving() && (r.Address != v.Master || r.Epoch < v.Epoch) {
			l.say("sentinel-disagrees", v.Name, seen.Address, "Sentinel %s names %s as %s in epoch %d, but holdfast serves %s in epoch %d; if that lasts, make the Sentinel ask the others again",
				seen.Address, r.Address, v.Name, r.Epoch, v.Master, v.Epoch).
				mend("%s SENTINEL RESET %s", client(seen.Address), v.Name)
		}
		if r.Name == v.Name && seen.Connected && v.Serving() && v.Proven && r.Address == v.Master && strings.Contains(r.Flags, "_down") {
			l.say("sentinel-blind", v.Name, seen.Address, "Sentinel %s considers the master %s down, though %s answers holdfast: compare its \"sentinel auth-pass\" and \"auth-user\" with the node's password, and check the firewall between them",
				seen.Address, v.Name, v.Master).
				mend("%s SENTINEL SET %s auth-pass PASSWORD", client(seen.Address), v.Name)
		}
	}
}

// blind reports whether a Sentinel considers this master down.
func (s Snapshot) blind(master string) bool {
	return slices.ContainsFunc(s.opinions(master), func(o opinion) bool { return strings.Contains(o.Flags, "_down") })
}

// opinion is what one answering Sentinel says about a master.
type opinion struct {
	by, id string
	sentinel.Report
}

// opinions returns those about one master.
func (s Snapshot) opinions(name string) (all []opinion) {
	for _, seen := range s.Sentinel.Sentinels {
		for _, r := range seen.Masters {
			if seen.Connected && r.Name == name && r.Known {
				all = append(all, opinion{seen.Address, seen.ID, r})
			}
		}
	}
	return all
}

// voter returns the command line to ask a Sentinel that answers and knows the master.
func (s Snapshot) voter(name string) shell {
	if said := s.opinions(name); len(said) > 0 {
		return client(said[0].by)
	}
	return "redis-cli -h SENTINEL -p 26379"
}

// election reports why the Sentinels could not elect the leader of a failover, or only just.
func (s Snapshot) election(l *list, m sentinel.MasterStats) {
	name, known, needed := m.View.Name, m.KnownSentinels, m.NeededSentinels
	said := s.opinions(name)
	if len(said) == 0 {
		return // no Sentinel answers; each is reported separately
	}
	lowest := slices.MinFunc(said, func(a, b opinion) int { return cmp.Compare(a.Quorum, b.Quorum) }).Quorum
	switch {
	case lowest > known:
		l.say("sentinels-missing", name, "", "master %s: the quorum is %d, but the number of Sentinels is %d, so no failover is possible: lower the quorum at each, or add Sentinels", name, lowest, known).
			mend("%s SENTINEL SET %s quorum %d", client(said[0].by), name, known/2+1)
	case m.SightedSentinels < needed:
		l.say("sentinels-missing", name, "", "master %s: %d of %d Sentinels answer, but a failover needs %d: start the others, or let holdfast reach them",
			name, m.SightedSentinels, known, needed).
			mend("%s SENTINEL SENTINELS %s", client(said[0].by), name)
	}
	apart(l, name, needed, said)
	switch {
	case known == 1:
		l.say("sentinels-few", name, "", "master %s has 1 Sentinel: if it fails, no failover is possible; run three, on three machines", name)
	case known == 2:
		l.say("sentinels-few", name, "", "master %s has 2 Sentinels: if one fails, no failover is possible; add one, on a third machine", name)
	case needed >= known && lowest <= known:
		l.say("quorum-all", name, "", "master %s: a failover needs all %d Sentinels, so one dead Sentinel prevents it: lower the quorum at each", name, known).
			mend("%s SENTINEL SET %s quorum %d", client(said[0].by), name, known/2+1)
	case known%2 == 0:
		l.say("sentinels-even", name, "", "master %s has %d Sentinels, which tolerate no more failures than %d do: add one, or remove one", name, known, known-1)
	}
	if host, n := together(said); n > 1 && known > 2 && known-n < needed {
		l.say("sentinels-together", name, "", "master %s: %d of %d Sentinels are at %s: if that machine fails, the others cannot elect a leader, and no failover is possible; run them on three machines", name, n, known, host)
	}
	if slices.ContainsFunc(said, func(o opinion) bool { return o.Quorum != said[0].Quorum }) {
		l.say("quorum-differs", name, "", "master %s: the Sentinels have different quorums (%s): set the same at each", name,
			each(said, func(o opinion) string { return fmt.Sprint(o.Quorum) })).
			mend("%s SENTINEL SET %s quorum %d", client(said[0].by), name, known/2+1)
	}
}

// together returns the machine with the most Sentinels, and their number. Those at loopback addresses do not
// count: that is somebody who tries it out.
func together(said []opinion) (host string, most int) {
	at := make(map[string]int)
	for _, o := range said {
		if h, _, _ := net.SplitHostPort(o.by); !loopback(o.by) {
			if at[h]++; at[h] > most {
				host, most = h, at[h]
			}
		}
	}
	return host, most
}

// apart reports Sentinels that answer holdfast but cannot reach each other, and so cannot vote.
func apart(l *list, name string, needed int, said []opinion) {
	var gaps []string
	best := 0
	for _, o := range said {
		var away []string
		for _, other := range said {
			if other.by != o.by && (o.Alone || slices.Contains(o.Apart, other.id)) {
				away = append(away, other.by)
			}
		}
		best = max(best, len(said)-len(away))
		if len(away) > 0 {
			gaps = append(gaps, o.by+" not "+strings.Join(away, " and "))
		}
	}
	if len(gaps) == 0 {
		return
	}
	means := "a failover may come late or not at all"
	if best < needed {
		means = "no failover is possible"
	}
	l.say("sentinels-apart", name, "", "master %s: Sentinels answer holdfast, but do not reach each other (%s), so %s: "+
		"compare requirepass with \"sentinel sentinel-pass\", check the address that each announces (sentinel announce-ip), and the firewall between them", name, strings.Join(gaps, "; "), means).
		mend("%s SENTINEL CKQUORUM %s", client(said[0].by), name)
}

// each lists a value for every Sentinel: "10.0.0.1:26379 2, 10.0.0.2:26379 3".
func each(said []opinion, what func(opinion) string) string {
	words := make([]string, len(said))
	for i, o := range said {
		words[i] = o.by + " " + what(o)
	}
	return strings.Join(words, ", ")
}

// crashTime is how long a failover takes after a crash, in addition to down-after-milliseconds.
const crashTime = 3 * time.Second

// patience reports if clients would give up just before the new master serves.
func (s Snapshot) patience(l *list, m sentinel.MasterStats, t proxy.MasterStats) {
	longest, said := m.DownAfter, s.opinions(t.Name)
	wait := time.Duration(t.MaxWait * float64(time.Second))
	if wait == 0 || len(said) == 0 || longest+crashTime <= wait {
		return // 0: commands do not wait by choice
	}
	l.say("hold-short", t.Name, "", "master %s: the Sentinels notice a crash after %v (down-after-milliseconds) and commands wait for %v, so every client gets an error "+
		"before there is a new master: lower down-after-milliseconds, or raise hold.max_wait to %v", t.Name, longest, wait, longest+15*time.Second).
		mend("%s SENTINEL SET %s down-after-milliseconds 5000", client(said[0].by), t.Name)
}

// abandonedLately is how long an abandoned failover is reported.
const abandonedLately = 10 * time.Minute

// abandoned reports why Sentinels gave up a failover.
func (s Snapshot) abandoned(l *list, m sentinel.MasterStats) {
	a := m.Abandoned
	if a.Times == 0 || s.Now.Sub(a.Last) > abandonedLately {
		return
	}
	why, known := map[string]string{
		"no-good-slave": "no replica may be promoted: each is down, has replica-priority 0 or was cut off from the master for too long",
		"not-elected":   "no majority of the Sentinels voted for the one that began it: check whether they reach each other",
		"slave-timeout": "the chosen replica did not become master in time: check the replica's log",
	}[a.Why]
	if !known {
		why = legible.Line(a.Why)
	}
	l.say("failover-abandoned", m.View.Name, "", "master %s: the Sentinels gave up %d failovers, because %s", m.View.Name, a.Times, why).
		mend("%s SENTINEL REPLICAS %s", s.voter(m.View.Name), m.View.Name)
}
