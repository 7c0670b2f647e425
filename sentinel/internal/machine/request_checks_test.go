package machine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/nodeinfo"
)

// crashedCluster returns a dead master m with two level replicas a and b, and three Sentinels whose
// records of the replicas are old.
func crashedCluster() (Failure, *ClusterState) {
	now := time.Unix(1e9, 0)
	c := &ClusterState{Now: now, Nodes: map[string]Probe{"m": {Addr: "m", Status: StatusConnFailed, ConnRefused: true}}}
	for _, addr := range []string{"a", "b"} {
		c.Nodes[addr] = Probe{Addr: addr, Status: StatusReplica, MasterAddr: "m", Info: nodeinfo.Info{Offset: 100, ReplicaOffset: 100, Priority: 100, Keys: 1,
			History: nodeinfo.History{ID: "x"}, HasStream: true, LinkDown: true, LinkLost: true}, FinishedAt: now}
	}
	c.Sentinels.Known = 3
	for _, id := range []string{"2", "1", "3"} {
		r := Report{Via: "s" + id, ID: id, Addr: "m", Epoch: 1, Flags: "master,disconnected", StartedAt: now, Role: "master", ReceivedAt: now, NumReplicas: 2,
			DownAfter: 30 * time.Second, Pings: pingTimes{reported: true, downAfter: 30 * time.Second}}
		for _, addr := range []string{"b", "a"} {
			r.Replicas = append(r.Replicas, Replica{Address: addr, announced: addr, Flags: "slave", Offset: 50, Priority: 100, infoAge: 2 * time.Second})
		}
		c.Sentinels.Reachable = append(c.Sentinels.Reachable, r)
	}
	return Failure{FailureID: FailureID{Kind: masterCrashed, Master: MasterConfig{"m", 1}}, Data: dataSample{ID: "x", Offset: 90, Attached: []string{"a", "b"}}}, c
}

func TestFailoverIsRequestedOnlyIfSafe(t *testing.T) {
	var f Failure
	var c *ClusterState
	node := func(addr string, change func(*Probe)) {
		p := c.Nodes[addr]
		change(&p)
		c.Nodes[addr] = p
	}
	last := func() *Report { return &c.Sentinels.Reachable[2] } // not the one that is asked
	records := func(addr string, change func(*Replica)) {
		for _, r := range c.Sentinels.Reachable {
			for i := range r.Replicas {
				if r.Replicas[i].Address == addr {
					change(&r.Replicas[i])
				}
			}
		}
	}
	lag := func() { node("a", func(p *Probe) { p.Offset, p.ReplicaOffset = 70, 70 }) }
	knownLag := func() {
		lag()
		records("a", func(r *Replica) { r.Offset = 70 })
		records("b", func(r *Replica) { r.Offset = 100 })
	}
	priority := func(addr string, n int) {
		node(addr, func(p *Probe) { p.Priority = n })
		records(addr, func(r *Replica) {
			if r.Priority = n; n == 0 {
				r.Refused = "has replica-priority 0"
			}
		})
	}
	down := func() {
		delete(c.Nodes, "b")
		records("b", func(r *Replica) { r.Flags, r.Refused = "s_down,slave", "is down" })
	}
	restarted := func(h nodeinfo.History) { f.Kind, f.Restarted = masterOutdated, h }
	both := func(change func(*Probe)) { node("a", change); node("b", change) }
	unlinked := func(p *Probe) { p.LinkDownFor = 2 * time.Second }
	justRead := func(r *Replica) { r.infoAge = 400 * time.Millisecond }
	wiped := func(p *Probe) { p.History.ID, p.Keys = "y", 0 }
	demoted := func() { // m follows a, and b follows m
		f.Kind = masterDemoted
		c.Nodes["m"] = c.Nodes["b"]
		node("m", func(p *Probe) { p.Addr, p.MasterAddr = "m", "a" })
		node("a", func(p *Probe) { p.Status = StatusMaster })
	}
	for name, test := range map[string]struct {
		change func()
		wait   string // "" if the request may be sent
	}{
		"level":                      {func() {}, ""},
		"level, started since":       {func() { f.Data = dataSample{} }, ""},
		"level, one Sentinel dead":   {func() { c.Sentinels.Reachable = c.Sentinels.Reachable[:2] }, ""},
		"two Sentinels dead":         {func() { c.Sentinels.Reachable = c.Sentinels.Reachable[:1] }, "too few Sentinels"},
		"another master":             {func() { last().Addr = "a" }, "reports master a"},
		"failover in progress":       {func() { last().FailoverState = "wait_start" }, "already leading"},
		"tilt":                       {func() { last().Tilt = true }, "TILT"},
		"down for a Sentinel":        {func() { last().Flags = "s_down,master" }, "starts a failover itself"},
		"down soon":                  {func() { last().Pings.sinceOK = 29 * time.Second }, "starts a failover itself"},
		"master is back":             {func() { c.Nodes["m"] = Probe{Status: StatusMaster} }, "no longer refuses"},
		"firewall":                   {func() { node("b", func(p *Probe) { p.LinkDown = false }) }, "still has its link"},
		"replica is silent":          {func() { c.Nodes["b"] = Probe{Status: StatusTimeout} }, "INFO of replica b cannot be read"},
		"replica was promoted":       {func() { node("b", func(p *Probe) { p.Status, p.Reason = StatusMaster, "b is master" }) }, "b is master"},
		"replica has other data":     {func() { node("b", wiped) }, "current data set"},
		"all have other data":        {func() { node("a", wiped); node("b", wiped) }, "current data set"},
		"replica has flushed":        {func() { node("b", func(p *Probe) { p.Empty = true }) }, "current data set"},
		"unlisted replica":           {func() { last().NumReplicas = 3 }, "cannot check"},
		"replica unknown to one":     {func() { last().Replicas, last().NumReplicas = last().Replicas[1:], 1 }, "does not know replica b"},
		"replica disconnected":       {func() { last().Replicas[0].Flags = "slave,disconnected" }, "flags replica b"},
		"replica down for long":      {func() { down(); f.Data.Attached = []string{"a"} }, ""},
		"replica down, but attached": {down, "flags replica b"},
		"no replica is eligible":     {func() { priority("a", 0); priority("b", 0) }, "no replica that it would promote"},

		"a Sentinel hears the master":  {func() { last().Flags = "master" }, "s3 still gets replies"},
		"a Sentinel is cut off":        {func() { last().Flags, last().Pings.sinceOK = "master", 3*time.Second }, ""},
		"links had stalled":            {func() { f.Data.Offset = 101 }, "lacks at least 1 byte"},
		"idle":                         {func() { f.Data.Offset = 100 }, ""},
		"idle, no link at the probe":   {func() { f.Data.Offset, f.Data.Attached = 100, nil }, "before the crash"},
		"linked since the probe":       {func() { f.Data.Attached = nil }, ""},
		"links lost since the probe":   {func() { both(unlinked) }, "before the crash"},
		"started since, links lost":    {func() { f.Data = dataSample{}; both(unlinked) }, "before the crash"},
		"started since, links stalled": {func() { f.Data = dataSample{}; both(func(p *Probe) { p.StartedAt = c.Now.Add(4 * time.Second) }) }, "noticed the crash late"},
		"one link lost":                {func() { node("a", unlinked) }, ""},
		"a second has just begun":      {func() { both(func(p *Probe) { p.LinkDownFor = time.Second }) }, ""},
		"replicas have restarted":      {func() { both(func(p *Probe) { p.LinkLost = false }) }, "before the crash"},
		"outdated, and crashed again":  {func() { both(unlinked); f.wasOutdated = true }, ""},

		"lag is unknown":               {lag, "does not know them yet"},
		"lag is known":                 {knownLag, ""},
		"lag is unknown to one":        {func() { knownLag(); last().Replicas[0].Offset = 99 }, "s3 does not know them yet"},
		"lagging replica is preferred": {func() { knownLag(); priority("a", 10) }, "could promote a, which has 30 bytes less than b"},
		"priority has just changed":    {func() { knownLag(); node("a", func(p *Probe) { p.Priority = 10 }) }, "does not know them yet"},
		"best replica is preferred":    {func() { knownLag(); priority("b", 10) }, ""},
		"best replica has priority 0":  {func() { knownLag(); priority("b", 0) }, "could promote a"},
		"lagging one has priority 0":   {func() { knownLag(); priority("a", 0) }, ""},

		"restarted empty, lag is unknown":   {func() { restarted(nodeinfo.History{ID: "y"}); lag() }, ""},
		"restarted, lag, records are new":   {func() { restarted(nodeinfo.History{ID: "y"}); lag(); records("b", justRead) }, "would not read them again"},
		"restarted, level, records are new": {func() { restarted(nodeinfo.History{ID: "y"}); records("b", justRead) }, ""},
		"restarted, one replica wiped":      {func() { restarted(nodeinfo.History{ID: "y"}); node("a", wiped) }, ""},
		"restarted soon after a failover": {func() {
			restarted(nodeinfo.History{ID: "y"})
			f.Data = dataSample{ID: "w", PrevID: "x", PrevOffset: 90}
		}, ""},
		"restarted, replicas are older": {func() {
			restarted(nodeinfo.History{ID: "y", PrevID: "w", PrevOffset: 95})
			f.Data = dataSample{ID: "w", PrevID: "x", PrevOffset: 90}
		}, "no replica that has"},
		"restarted, all wiped":         {func() { restarted(nodeinfo.History{ID: "y"}); node("a", wiped); node("b", wiped) }, "no replica that has"},
		"restarted, older snapshot":    {func() { restarted(nodeinfo.History{ID: "y", PrevID: "x", PrevOffset: 99}) }, ""},
		"restarted, complete snapshot": {func() { restarted(nodeinfo.History{ID: "y", PrevID: "x", PrevOffset: 100}) }, "no replica that has"},

		"demoted":               {demoted, ""},
		"demoted, replica lags": {func() { demoted(); node("b", func(p *Probe) { p.Offset = 99 }) }, "b lacks data"},
		"demoted, with its own data": {func() {
			demoted()
			node("m", func(p *Probe) {
				p.History, p.Offset = nodeinfo.History{ID: "y", PrevID: "x", PrevOffset: 100}, 120
			})
		}, "a lacks data that m has"},
		"demoted to another cluster":    {func() { demoted(); node("m", func(p *Probe) { p.MasterAddr = "z" }) }, "not one of its replicas"},
		"demoted, a Sentinel is silent": {func() { demoted(); c.Sentinels.Reachable = c.Sentinels.Reachable[:2] }, "may be leading a failover"},
		"demoted, down soon":            {func() { demoted(); last().Role, last().RoleSince = "slave", c.Now.Add(-49*time.Second) }, "starts a failover itself"},
	} {
		t.Run(name, func(t *testing.T) {
			f, c = crashedCluster()
			test.change()
			m := New("mymaster", Options{Timeout: time.Second}, c.Now)
			m.addr, m.epoch = f.Master.Addr, f.Master.Epoch
			for _, r := range c.Sentinels.Reachable {
				m.sentinels[r.Via] = &sentinelState{Member: Member{Addr: r.Via, ID: r.ID}, report: r}
			}
			m.updateNodes()
			c.Table = m.otherNodes
			plan, err := f.Preflight(*c)
			if test.wait == "" && (err != nil || plan.LeaseReplica != "a" || plan.Sentinel != "s1") {
				t.Errorf("plan = %+v, %v; want the lease on a and a request to s1", plan, err)
			}
			if test.wait != "" && !strings.Contains(fmt.Sprint(err), test.wait) {
				t.Errorf("error = %v, want %q", err, test.wait)
			}
		})
	}
}
