package doctor

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// healthySnapshot has master a:1, replicas b:1 and c:1, and Sentinels s0:1 to s2:1.
func healthySnapshot(name string) Snapshot {
	now := time.Now()
	m := sentinel.MasterStats{
		View: sentinel.View{Name: name, State: sentinel.Serving, Master: "a:1", Proven: true}, Affirmed: now,
		KnownSentinels: 3, SightedSentinels: 3, NeededSentinels: 2, DownAfter: time.Second,
	}
	for _, addr := range []string{"b:1", "c:1"} {
		m.Replicas = append(m.Replicas, sentinel.Replica{Address: addr, Flags: "slave", Master: "a:1", LinkUp: true, Sync: "online", Priority: 100})
	}
	s := Snapshot{Now: now, Sentinel: sentinel.Stats{Masters: []sentinel.MasterStats{m}}, Proxy: proxy.Stats{Masters: []proxy.MasterStats{{Name: name}}}}
	for i := range 3 {
		s.Sentinel.Sentinels = append(s.Sentinel.Sentinels, sentinel.SentinelStats{Address: fmt.Sprintf("s%d:1", i), Configured: true, Connected: true,
			Masters: []sentinel.Report{{Name: name, Known: true, Address: "a:1", Flags: "master", Quorum: 2, Replicas: slices.Clone(m.Replicas)}}})
	}
	return s
}

// change modifies a healthySnapshot, whose master is m.
type change func(s *Snapshot, m *sentinel.MasterStats)

func changeReport(i int, f func(*sentinel.Report)) change {
	return func(s *Snapshot, _ *sentinel.MasterStats) { f(&s.Sentinel.Sentinels[i].Masters[0]) }
}

func masterFlags(flags ...string) change {
	return func(s *Snapshot, _ *sentinel.MasterStats) {
		for i := range flags {
			s.Sentinel.Sentinels[i].Masters[0].Flags = flags[i]
		}
	}
}

func changeReplica(i int, f func(*sentinel.Replica)) change {
	return func(s *Snapshot, m *sentinel.MasterStats) {
		f(&m.Replicas[i])
		for _, sn := range s.Sentinel.Sentinels {
			f(&sn.Masters[0].Replicas[i])
		}
	}
}

func replicaDies(i int) change {
	return changeReplica(i, func(r *sentinel.Replica) { r.Flags, r.LinkUp, r.Sync = "s_down,slave,disconnected", false, "" })
}

func masterDies(s *Snapshot, m *sentinel.MasterStats) {
	m.View.State, m.Affirmed, m.Unserved = sentinel.Doubt, time.Time{}, s.Now.Add(-time.Hour)
}

func sentinelsDie(indexes ...int) change {
	return func(s *Snapshot, m *sentinel.MasterStats) {
		for _, i := range indexes {
			s.Sentinel.Sentinels[i].Connected, s.Sentinel.Sentinels[i].Error = false, "connection refused"
			m.SightedSentinels--
		}
	}
}

func failedOver(s *Snapshot, m *sentinel.MasterStats) {
	m.Failovers = []sentinel.Failover{{From: "b:1", To: "a:1", Served: s.Now}}
}

func expired(addr string) change {
	return func(s *Snapshot, _ *sentinel.MasterStats) {
		s.Sentinel.Servers = append(s.Sentinel.Servers, sentinel.ServerCertificates{Address: addr, Chain: []*x509.Certificate{{NotAfter: s.Now}}})
	}
}

// mastersSince makes holdfast start a second ago in epoch 1, and each Sentinel know the master for
// the given time.
func mastersSince(ages ...time.Duration) change {
	return func(s *Snapshot, m *sentinel.MasterStats) {
		m.View.Epoch, m.View.Since = 1, s.Now.Add(-time.Second)
		for i, age := range ages {
			r := &s.Sentinel.Sentinels[i].Masters[0]
			r.Epoch, r.RoleSince = 1, s.Now.Add(-age)
		}
	}
}

func polled(n Node) change {
	n.Master = "m"
	return func(s *Snapshot, _ *sentinel.MasterStats) { s.Nodes = append(s.Nodes, n) }
}

func abandoned(why string, ago time.Duration) change {
	return func(s *Snapshot, m *sentinel.MasterStats) {
		m.Abandoned = sentinel.Abandoned{Times: 1, Why: why, Last: s.Now.Add(-ago)}
		m.Failovers = []sentinel.Failover{{From: "a:1", To: "a:1", Served: s.Now.Add(-ago)}}
	}
}

// Statements and remedies depend on the state of the whole deployment.
func TestTroublesFitTheState(t *testing.T) {
	const down = "s_down,o_down,master"
	allDown := masterFlags(down, down, down)
	fenced := func(_ *Snapshot, m *sentinel.MasterStats) { m.View.State = sentinel.Fenced }
	unlinked := func(r *sentinel.Replica) { r.LinkUp, r.Sync = false, "" }
	holdShort := func(wait float64) change {
		return func(s *Snapshot, m *sentinel.MasterStats) {
			s.Proxy.Masters[0].MaxWait, m.DownAfter = wait, time.Minute
		}
	}
	noAOF := map[string]string{"appendonly": "no"}
	minReplicas := polled(Node{Address: "c:1", Settings: map[string]string{"min-replicas-to-write": "2"}})
	fullDisk := polled(Node{Address: "a:1", Unsaved: true, PingError: "MISCONF disk"})
	const recent, leading = 2 * time.Second, "master,failover_in_progress"
	disconnected := changeReplica(0, func(r *sentinel.Replica) { r.Flags, r.LinkUp, r.Sync = "slave,disconnected", false, "" })
	refuses := polled(Node{Address: "b:1", Fault: "connection refused"})
	staysMaster := changeReplica(0, func(r *sentinel.Replica) { r.Role, r.LinkUp, r.Sync = "master", false, "" })
	silent := func(_ *Snapshot, m *sentinel.MasterStats) { m.Silent, m.Affirmed = true, time.Time{} }
	replacesData := func(flags, sync string) change {
		return changeReplica(0, func(r *sentinel.Replica) { r.Flags, r.LinkUp, r.Sync, r.Loading = flags, false, sync, sync == "online" })
	}
	requests := func(s *Snapshot, _ *sentinel.MasterStats) {
		s.Config = &config.Config{Failover: config.Failover{OnCrash: config.OnCrashRequest}}
	}
	timesOut := polled(Node{Address: "b:1", Fault: "i/o timeout"})
	for name, c := range map[string]struct {
		changes       []change
		want, wantNot string // in the output of Format
	}{
		"reset":                        {[]change{replicaDies(0)}, "-h s0 -p 1 SENTINEL RESET m", ""},
		"reset, master dead":           {[]change{replicaDies(0), masterDies}, "[replica-down]", "RESET"},
		"reset, master down for one":   {[]change{replicaDies(0), masterFlags("master", "s_down,master")}, "[replica-down]", "RESET"},
		"reset, failover starts":       {[]change{replicaDies(0), masterFlags("master", "master,failover_in_progress")}, "[replica-down]", "RESET"},
		"reset, Sentinel minority":     {[]change{replicaDies(0), sentinelsDie(1, 2)}, "[replica-down]", "RESET"},
		"reset, master hangs":          {[]change{replicaDies(0), func(_ *Snapshot, m *sentinel.MasterStats) { m.Affirmed = time.Time{} }}, "[replica-down]", "RESET"},
		"reset, another was just":      {[]change{replicaDies(0), changeReport(0, func(r *sentinel.Report) { r.Replicas = nil })}, "until s0:1 has discovered", "RESET"},
		"reset, old master may return": {[]change{replicaDies(0), changeReplica(0, func(r *sentinel.Replica) { r.Master = "" })}, "b:1 will never return", "RESET"},
		"reset keeps a wrong master":   {[]change{changeReport(0, func(r *sentinel.Report) { r.Address = "x:1" })}, "[sentinel-disagrees]", "RESET"},
		"remove loses settings":        {[]change{changeReport(0, func(r *sentinel.Report) { r.Own = true })}, "[announces-holdfast]", "REMOVE"},

		"failover":                   {[]change{masterDies, allDown}, "SENTINEL FAILOVER m", ""},
		"failover, master is up":     {[]change{masterDies}, "do not consider a:1 down", "FAILOVER"},
		"failover, minority":         {[]change{masterDies, allDown, sentinelsDie(1, 2)}, "only if you know", "FAILOVER"},
		"failover, one sees master":  {[]change{masterDies, masterFlags(down, down)}, "only if you know", "FAILOVER"},
		"failover, no replica":       {[]change{masterDies, allDown, replicaDies(0), replicaDies(1)}, "make a replica eligible", "FAILOVER"},
		"failover, one is under way": {[]change{masterDies, masterFlags(down, down, down+",failover_in_progress")}, "wait for its result", "FAILOVER"},
		"failover, no Sentinel":      {[]change{masterDies, sentinelsDie(0, 1, 2)}, "[master-stuck]", "redis-cli"},

		"alone after a reset":          {[]change{changeReport(0, func(r *sentinel.Report) { r.Alone = true }), mastersSince(recent, time.Hour, time.Hour)}, "no trouble", ""},
		"alone for longer":             {[]change{changeReport(0, func(r *sentinel.Report) { r.Alone = true }), mastersSince(peerDiscoveryTime, time.Hour, time.Hour)}, "[sentinels-apart]", ""},
		"quorum, Sentinel alone":       {[]change{changeReport(0, func(r *sentinel.Report) { r.Quorum, r.Alone = 3, true })}, "[quorum-differs]", "SENTINEL SET"},
		"down-after":                   {[]change{holdShort(10)}, "-h s2 -p 1 SENTINEL SET m down-after-milliseconds 5000", ""},
		"down-after would not help":    {[]change{holdShort(2)}, "[hold-short]", "SENTINEL SET"},
		"down-after, master dead":      {[]change{holdShort(10), masterDies}, "[hold-short]", "SENTINEL SET"},
		"down-after with requests":     {[]change{holdShort(10), requests}, "to detect a frozen master", "detect a crash"},
		"min-replicas":                 {[]change{minReplicas}, "min-replicas-to-write 1", ""},
		"min-replicas, replica dead":   {[]change{minReplicas, replicaDies(0)}, "bring back", "CONFIG SET"},
		"appendonly, disk full":        {[]change{polled(Node{Address: "a:1", Settings: noAOF, Unsaved: true})}, "[restart-empties]", "CONFIG SET"},
		"appendonly, master unserved":  {[]change{polled(Node{Address: "a:1", Settings: noAOF}), masterDies}, "[restart-empties]", "CONFIG SET"},
		"masterauth suits the master":  {[]change{polled(Node{Address: "b:1", Stranger: "c:1", Estrange: "WRONGPASS"})}, "give all nodes the same password", "CONFIG SET"},
		"dead master, replicas remain": {[]change{masterDies, changeReplica(0, unlinked), changeReplica(1, unlinked)}, "[master-unserved]", "promotion-impossible"},
		"dead master, dead replicas":   {[]change{masterDies, replicaDies(0), replicaDies(1)}, "none could take over", ""},
		"dead master, old link status": {[]change{masterDies, changeReplica(0, func(r *sentinel.Replica) { r.Flags = "s_down,slave" })}, "start it", "is running"},
		"hanging master":               {[]change{allDown, func(_ *Snapshot, m *sentinel.MasterStats) { m.Affirmed = time.Time{} }}, "", "answers holdfast"},
		"nobody reaches a replica":     {[]change{polled(Node{Address: "b:1", Fault: "refused"}), sentinelsDie(0, 1, 2)}, "", "node-unreachable"},
		"replica just died":            {[]change{polled(Node{Address: "b:1", Fault: "refused"}), changeReplica(0, func(r *sentinel.Replica) { r.Flags = "slave,disconnected" })}, "", "node-unreachable"},
		"replica answers an error":     {[]change{polled(Node{Address: "b:1", Fault: "ERR max number of clients reached"})}, "[node-unreachable]", "firewall"},
		"old flags of a replica":       {[]change{replicaDies(0), sentinelsDie(0, 1, 2)}, "", "replica-down"},
		"old TILT":                     {[]change{sentinelsDie(0), func(s *Snapshot, _ *sentinel.MasterStats) { s.Sentinel.Sentinels[0].Tilt = true }}, "", "TILT"},

		"dead replica, not yet down":  {[]change{disconnected, refuses}, "start it if it is stopped  [replica-down]", "replica-unlinked"},
		"dead replica after failover": {[]change{replicaDies(0), failedOver}, "[replica-down]", "RESET"},
		"dead old master":             {[]change{disconnected, refuses, failedOver}, "[replica-down]", "RESET"},
		"Sentinels reconnect":         {[]change{disconnected, failedOver}, "no trouble", ""},
		"started during a failover":   {[]change{changeReplica(0, unlinked), mastersSince(time.Hour, recent, recent), masterFlags(leading)}, "no trouble", ""},
		"one Sentinel restarted":      {[]change{changeReplica(0, unlinked), mastersSince(time.Hour, recent, recent)}, "[replica-unlinked]", ""},
		"Sentinels restarted later":   {[]change{changeReplica(0, unlinked), mastersSince(0, 0, 0)}, "[replica-unlinked]", ""},
		"demotion":                    {[]change{staysMaster}, "REPLICAOF a 1", "maxmemory"},
		"demotion, maxmemory":         {[]change{staysMaster, polled(Node{Address: "b:1", Settings: map[string]string{"maxmemory": "1"}})}, "maxmemory", ""},
		"demotion, master hangs":      {[]change{staysMaster, silent}, "[old-master-stays]", "REPLICAOF"},
		"demotion, Sentinel names it": {[]change{staysMaster, changeReport(0, func(r *sentinel.Report) { r.Address = "b:1" })}, "[old-master-stays]", "REPLICAOF"},
		"Sentinel replaced":           {[]change{sentinelsDie(0), func(_ *Snapshot, m *sentinel.MasterStats) { m.KnownSentinels, m.SightedSentinels = 4, 3 }}, "SENTINEL RESET", "remove one"},
		"expired replica, abandoned":  {[]change{masterDies, replicaDies(0), replicaDies(1), expired("c:1"), abandoned("no-good-slave", 0)}, "c:1 has expired; renew it  [failover-abandoned]", ""},
		"expired replica, promotion":  {[]change{replicaDies(0), replicaDies(1), expired("c:1")}, "c:1 has expired; renew it  [promotion-impossible]", ""},
		"expired Sentinel, abandoned": {[]change{masterDies, expired("s1:1"), abandoned("not-elected", 0)}, "s1:1 has expired; renew it  [failover-abandoned]", "split vote"},
		"expired master":              {[]change{masterDies, allDown, expired("a:1")}, "a:1 has expired; renew it  [master-stuck]", "FAILOVER"},
		"expired, but still eligible": {[]change{masterDies, expired("c:1"), abandoned("no-good-slave", 0)}, "was eligible", ""},

		"flushing":                 {[]change{replacesData("slave", "online"), timesOut}, "flushing its old data", "warning"},
		"flushing, down":           {[]change{replacesData("s_down,slave", "online"), timesOut}, "flushing its old data", "warning"},
		"flushing, diskless load":  {[]change{replacesData("s_down,slave", "send_bulk"), timesOut}, "is copying", "warning"},
		"down before a copy":       {[]change{replacesData("s_down,slave", "wait_bgsave")}, "[replica-down]", ""},
		"loading from its disk":    {[]change{changeReplica(0, unlinked), polled(Node{Address: "b:1", Loading: true})}, "is loading its data set", "warning"},
		"only replica is flushing": {[]change{replacesData("s_down,slave", "online"), changeReplica(0, func(r *sentinel.Replica) { r.Refused = "is not replying" }), replicaDies(1)}, "(b:1 is flushing", ""},

		"split vote":                  {[]change{masterDies, abandoned("not-elected", 0)}, "SENTINEL CKQUORUM m", "REPLICAS"},
		"promotion timed out":         {[]change{masterDies, abandoned("slave-timeout", 0)}, "SLAVEOF", "REPLICAS"},
		"replica is eligible again":   {[]change{masterDies, abandoned("no-good-slave", 0)}, "was eligible", "is eligible"},
		"abandoned, master recovered": {[]change{abandoned("not-elected", 2*time.Minute)}, "no trouble", ""},
		"abandoned, outage lasts":     {[]change{masterDies, abandoned("not-elected", 30*time.Minute)}, "[failover-abandoned]", ""},
		"abandoned in earlier outage": {[]change{masterDies, allDown, abandoned("not-elected", 2*time.Hour)}, "", "failover-abandoned"},
		"abandoned, disk still full":  {[]change{fullDisk, allDown, abandoned("no-good-slave", 30*time.Minute)}, "[failover-abandoned]", "sentinel-blind"},
		"full disk during an attempt": {[]change{fullDisk, fenced}, "[writes-refused]", ""},
		"replica trouble after abort": {[]change{minReplicas, abandoned("not-elected", 0)}, "[writes-stop]", ""},
		"replica trouble in next try": {[]change{minReplicas, abandoned("not-elected", 0), fenced}, "[writes-stop]", ""},
	} {
		s := healthySnapshot("m")
		for _, change := range c.changes {
			change(&s, &s.Sentinel.Masters[0])
		}
		if got := Format(s.Troubles()); !strings.Contains(got, c.want) || c.wantNot != "" && strings.Contains(got, c.wantNot) {
			t.Errorf("%s: want %q and not %q, got:\n%s", name, c.want, c.wantNot, got)
		}
	}
}
