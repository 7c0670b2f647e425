package sentinel

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/internal/nodeinfo"
)

// crashedCluster returns a dead master m with two level replicas a and b, and three Sentinels whose
// records of the replicas are old.
func crashedCluster() (failure, *clusterState) {
	now := time.Unix(1e9, 0)
	c := &clusterState{now: now, nodes: map[string]probeResult{"m": {addr: "m", status: statusConnFailed, connRefused: true}}}
	for _, addr := range []string{"a", "b"} {
		c.nodes[addr] = probeResult{addr: addr, status: statusReplica, Info: nodeinfo.Info{Master: "m", Offset: 100, ReplicaOffset: 100, Priority: 100, Keys: 1,
			History: nodeinfo.History{ID: "x"}, HasStream: true, LinkDown: true}}
	}
	c.sentinels.known = 3
	for _, id := range []string{"2", "1", "3"} {
		r := report{via: "s" + id, id: id, addr: "m", epoch: 1, flags: "master", role: "master", receivedAt: now, numReplicas: 2,
			downAfter: 30 * time.Second, pings: pingTimes{downAfter: 30 * time.Second}}
		for _, addr := range []string{"b", "a"} {
			r.replicas = append(r.replicas, Replica{Address: addr, announced: addr, Flags: "slave", Offset: 50, Priority: 100, infoAge: 2 * time.Second})
		}
		c.sentinels.reachable = append(c.sentinels.reachable, r)
	}
	return failure{failureID: failureID{kind: masterCrashed, master: masterConfig{"m", 1}}, data: dataSample{ID: "x", Offset: 90, Attached: []string{"a", "b"}}}, c
}

func TestFailoverIsRequestedOnlyIfSafe(t *testing.T) {
	var f failure
	var c *clusterState
	node := func(addr string, change func(*probeResult)) {
		p := c.nodes[addr]
		change(&p)
		c.nodes[addr] = p
	}
	last := func() *report { return &c.sentinels.reachable[2] } // not the one that is asked
	records := func(addr string, change func(*Replica)) {
		for _, r := range c.sentinels.reachable {
			for i := range r.replicas {
				if r.replicas[i].Address == addr {
					change(&r.replicas[i])
				}
			}
		}
	}
	lag := func() { node("a", func(p *probeResult) { p.Offset, p.ReplicaOffset = 70, 70 }) }
	knownLag := func() {
		lag()
		records("a", func(r *Replica) { r.Offset = 70 })
		records("b", func(r *Replica) { r.Offset = 100 })
	}
	priority := func(addr string, n int) {
		node(addr, func(p *probeResult) { p.Priority = n })
		records(addr, func(r *Replica) {
			if r.Priority = n; n == 0 {
				r.Refused = "has replica-priority 0"
			}
		})
	}
	down := func() {
		delete(c.nodes, "b")
		records("b", func(r *Replica) { r.Flags, r.Refused = "s_down,slave", "is down" })
	}
	restarted := func(h nodeinfo.History) { f.kind, f.restarted = masterOutdated, h }
	justRead := func(r *Replica) { r.infoAge = 400 * time.Millisecond }
	wiped := func(p *probeResult) { p.History.ID, p.Keys = "y", 0 }
	demoted := func() { // m follows a, and b follows m
		f.kind = masterDemoted
		c.nodes["m"] = c.nodes["b"]
		node("m", func(p *probeResult) { p.addr, p.Master = "m", "a" })
		node("a", func(p *probeResult) { p.status = statusMaster })
	}
	for name, test := range map[string]struct {
		change func()
		wait   string // "" if the request may be sent
	}{
		"level":                      {func() {}, ""},
		"level, started since":       {func() { f.data = dataSample{} }, ""},
		"level, one Sentinel dead":   {func() { c.sentinels.reachable = c.sentinels.reachable[:2] }, ""},
		"two Sentinels dead":         {func() { c.sentinels.reachable = c.sentinels.reachable[:1] }, "too few Sentinels"},
		"another master":             {func() { last().addr = "a" }, "reports master a"},
		"failover in progress":       {func() { last().failoverState = "wait_start" }, "already leading"},
		"tilt":                       {func() { last().tilt = true }, "TILT"},
		"down for a Sentinel":        {func() { last().flags = "s_down,master" }, "starts a failover itself"},
		"down soon":                  {func() { last().pings.sinceOK = 29 * time.Second }, "starts a failover itself"},
		"master is back":             {func() { c.nodes["m"] = probeResult{status: statusMaster} }, "no longer refuses"},
		"firewall":                   {func() { node("b", func(p *probeResult) { p.LinkDown = false }) }, "still has its link"},
		"replica is silent":          {func() { c.nodes["b"] = probeResult{status: statusTimeout} }, "INFO of replica b cannot be read"},
		"replica was promoted":       {func() { node("b", func(p *probeResult) { p.status, p.reason = statusMaster, "b is master" }) }, "b is master"},
		"replica has other data":     {func() { node("b", wiped) }, "current data set"},
		"all have other data":        {func() { node("a", wiped); node("b", wiped) }, "current data set"},
		"replica has flushed":        {func() { node("b", func(p *probeResult) { p.Empty = true }) }, "current data set"},
		"unlisted replica":           {func() { last().numReplicas = 3 }, "cannot check"},
		"replica unknown to one":     {func() { last().replicas, last().numReplicas = last().replicas[1:], 1 }, "does not know replica b"},
		"replica disconnected":       {func() { last().replicas[0].Flags = "slave,disconnected" }, "flags replica b"},
		"replica down for long":      {func() { down(); f.data.Attached = []string{"a"} }, ""},
		"replica down, but attached": {down, "flags replica b"},
		"no replica is eligible":     {func() { priority("a", 0); priority("b", 0) }, "no replica that it would promote"},

		"lag is unknown":               {lag, "does not know them yet"},
		"lag is known":                 {knownLag, ""},
		"lag is unknown to one":        {func() { knownLag(); last().replicas[0].Offset = 99 }, "s3 does not know them yet"},
		"lagging replica is preferred": {func() { knownLag(); priority("a", 10) }, "could promote a, which has 30 bytes less than b"},
		"priority has just changed":    {func() { knownLag(); node("a", func(p *probeResult) { p.Priority = 10 }) }, "does not know them yet"},
		"best replica is preferred":    {func() { knownLag(); priority("b", 10) }, ""},
		"best replica has priority 0":  {func() { knownLag(); priority("b", 0) }, "could promote a"},
		"lagging one has priority 0":   {func() { knownLag(); priority("a", 0) }, ""},

		"restarted empty, lag is unknown":   {func() { restarted(nodeinfo.History{ID: "y"}); lag() }, ""},
		"restarted, lag, records are new":   {func() { restarted(nodeinfo.History{ID: "y"}); lag(); records("b", justRead) }, "would not read them again"},
		"restarted, level, records are new": {func() { restarted(nodeinfo.History{ID: "y"}); records("b", justRead) }, ""},
		"restarted, one replica wiped":      {func() { restarted(nodeinfo.History{ID: "y"}); node("a", wiped) }, ""},
		"restarted soon after a failover": {func() {
			restarted(nodeinfo.History{ID: "y"})
			f.data = dataSample{ID: "w", PrevID: "x", PrevOffset: 90}
		}, ""},
		"restarted, replicas are older": {func() {
			restarted(nodeinfo.History{ID: "y", PrevID: "w", PrevOffset: 95})
			f.data = dataSample{ID: "w", PrevID: "x", PrevOffset: 90}
		}, "no replica that has"},
		"restarted, all wiped":         {func() { restarted(nodeinfo.History{ID: "y"}); node("a", wiped); node("b", wiped) }, "no replica that has"},
		"restarted, older snapshot":    {func() { restarted(nodeinfo.History{ID: "y", PrevID: "x", PrevOffset: 99}) }, ""},
		"restarted, complete snapshot": {func() { restarted(nodeinfo.History{ID: "y", PrevID: "x", PrevOffset: 100}) }, "no replica that has"},

		"demoted":               {demoted, ""},
		"demoted, replica lags": {func() { demoted(); node("b", func(p *probeResult) { p.Offset = 99 }) }, "b lacks data"},
		"demoted, with its own data": {func() {
			demoted()
			node("m", func(p *probeResult) {
				p.History, p.Offset = nodeinfo.History{ID: "y", PrevID: "x", PrevOffset: 100}, 120
			})
		}, "a lacks data that m has"},
		"demoted to another cluster":    {func() { demoted(); node("m", func(p *probeResult) { p.Master = "z" }) }, "not one of its replicas"},
		"demoted, a Sentinel is silent": {func() { demoted(); c.sentinels.reachable = c.sentinels.reachable[:2] }, "may be leading a failover"},
		"demoted, down soon":            {func() { demoted(); last().role, last().roleSince = "slave", c.now.Add(-49*time.Second) }, "starts a failover itself"},
	} {
		t.Run(name, func(t *testing.T) {
			f, c = crashedCluster()
			test.change()
			plan, err := f.plan(*c)
			if test.wait == "" && (err != nil || plan != requestPlan{leaseReplica: "a", sentinel: "s1"}) {
				t.Errorf("plan = %+v, %v; want the lease on a and a request to s1", plan, err)
			}
			if test.wait != "" && !strings.Contains(fmt.Sprint(err), test.wait) {
				t.Errorf("error = %v, want %q", err, test.wait)
			}
		})
	}
}
