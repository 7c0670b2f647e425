package machine

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/nodeinfo"
)

// preflightInput is a master m:1 with replicas a:1 and b:1, as the servers report them. Each field
// has changes to the healthy state of b:1, in the form "name=value name=value".
type preflightInput struct {
	info    string // its INFO; or "refuses" or "silent"
	earlier string // its INFO a second ago, if that differs
	listing string // the Sentinels' record; or "hidden" or "unknown"
	link    string // the master's line; or "none"
	a       string // the INFO of a:1, and the Sentinels' record of it
	change  func(*ClusterState)
}

func fieldsOf(text string) map[string]string {
	fields := make(map[string]string)
	for pair := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(pair, "=")
		fields[name] = value
	}
	return fields
}

func (in preflightInput) state(crashed bool) ClusterState {
	now := time.Unix(1e9, 0)
	probe := func(addr, info string) Probe {
		p := Probe{Addr: addr, StartedAt: now, FinishedAt: now, Status: StatusConnFailed, ConnRefused: info == "refuses", Reason: info}
		if info == "refuses" || info == "silent" {
			return p
		}
		if crashed {
			info = "master_link_status=down master_link_down_since_seconds=0 " + info
		}
		if addr == "b:1" && in.listing == "hidden" {
			info += " replica_announced=0"
		}
		p.SetInfo("", nodeinfo.Parse(fieldsOf("run_id="+addr+" role=slave master_host=m master_port=1 master_link_status=up master_replid=aa "+
			"master_repl_offset=100000000 slave_repl_offset=100000000 slave_priority=100 "+info)))
		p.MasterAddr = p.Master
		p.ResolveLinks(func(name string) []string { return []string{name} })
		return p
	}
	master := "role=master slave0=ip=a,port=1,state=online,offset=5,lag=0"
	if in.link != "none" {
		master += " slave1=ip=b,port=1,state=online,offset=5,lag=0," + in.link
	}
	c := ClusterState{Now: now, Askable: []string{"s1", "s2", "s3"}, Sentinels: Tally{Known: 3, Quorum: 2},
		Nodes: map[string]Probe{"m:1": probe("m:1", master), "a:1": probe("a:1", in.a), "b:1": probe("b:1", in.info)}}
	m := New("mymaster", Options{Timeout: time.Second}, now)
	m.addr, m.epoch, m.verified = "m:1", 1, c.Nodes["m:1"]
	for _, via := range c.Askable {
		r := Report{Via: via, ID: via, Addr: "m:1", StartedAt: now, ReceivedAt: now}
		r.ParseMaster(fieldsOf("config-epoch=1 flags=master,disconnected num-slaves=2 down-after-milliseconds=30000 last-ping-sent=0 last-ok-ping-reply=0"))
		const record = "port=1 flags=slave slave-repl-offset=100000000 "
		list := []map[string]string{fieldsOf(record + "ip=a runid=a:1 " + in.a)}
		if in.listing == "unknown" {
			r.NumReplicas--
		} else if in.listing != "hidden" {
			list = append(list, fieldsOf(record+"ip=b runid=b:1 "+in.listing))
		}
		r.ParseReplicas(list, func(host, port string) string { return map[string]string{"a": "a:1", "b": "b:1"}[host] })
		m.sentinels[via] = &sentinelState{Member: Member{Addr: via, ID: via}, report: r}
		r.Peers = make([]Member, 2)
		c.Sentinels.Reachable = append(c.Sentinels.Reachable, r)
	}
	m.node("b:1").recordProbe(probe("b:1", cmp.Or(in.earlier, in.info)))
	m.probes = maps.Clone(c.Nodes)
	m.updateNodes()
	c.Table, c.TableLinks = m.otherNodes, m.verified.Links
	if crashed {
		c.Nodes["m:1"] = probe("m:1", "refuses")
	}
	if in.change != nil {
		in.change(&c)
	}
	return c
}

func TestPreflightOfPlannedFailover(t *testing.T) {
	type in = preflightInput
	const (
		both, onlyA  = "s1 [a:1 b:1]", "s1 [a:1]"
		short, long  = shortPatience, longPatience
		unlinked     = "master_link_status=down master_link_down_since_seconds=3 "
		longUnlinked = "master_link_status=down master_link_down_since_seconds=400"
		down         = "flags=s_down,slave,disconnected "
		disconnected = "flags=slave,disconnected "
	)
	first := func(change func(*Report)) in {
		return in{change: func(c *ClusterState) { change(&c.Sentinels.Reachable[0]) }}
	}
	for name, test := range map[string]struct {
		in
		want     string // the Sentinel and the candidates, or a part of the error
		patience time.Duration
	}{
		"healthy":              {in{}, both, 0},
		"no quorum":            {in{change: func(c *ClusterState) { c.Sentinels.Quorum = 4 }}, "too few Sentinels", 0},
		"older epoch":          {first(func(r *Report) { r.Epoch = 0 }), "in epoch 0", 0},
		"failover in progress": {first(func(r *Report) { r.FailoverState = "wait_start" }), "already leading", 0},
		"master down":          {first(func(r *Report) { r.Flags = "s_down,master" }), "considers m:1 down", 0},
		"one in TILT mode":     {first(func(r *Report) { r.Tilt = true }), "s2 [a:1 b:1]", 0},
		"one was reset":        {first(func(r *Report) { r.Replicas, r.NumReplicas = nil, 0 }), "s2 [a:1 b:1]", 0},
		"table is behind":      {in{change: func(c *ClusterState) { c.TableLinks = nil }}, "only just connected", short},

		"unreachable":             {in{info: "silent"}, "cannot be checked", 0},
		"unlinked":                {in{info: unlinked, link: "none"}, "link to the master is down", 0},
		"far behind":              {in{info: "slave_repl_offset=5"}, "64 MiB behind", 0},
		"link has stalled":        {in{info: "slave_repl_offset=99999999", link: "lag=9"}, "has not acknowledged", 0},
		"another history":         {in{info: "master_replid=bb master_host=z slave_repl_offset=200000000", link: "none"}, "another data set", 0},
		"chained":                 {in{info: "master_host=a", link: "none"}, both, 0},
		"chained, without ids":    {in{info: "master_replid= master_host=a", link: "none"}, both, 0},
		"elsewhere, without ids":  {in{info: "master_replid= master_host=z", link: "none"}, "another data set", 0},
		"old master":              {in{info: "role=master", listing: disconnected, link: "none"}, "reports role:master", short},
		"old master, demoted":     {in{listing: disconnected}, both, short},
		"old master, stale role":  {in{listing: "role-reported=master"}, "still considers b:1 a master", long},
		"long dead":               {in{info: "silent", listing: down, link: "none"}, onlyA, 0},
		"long dead, name is gone": {in{info: "silent", listing: down + "ip=gone", link: "none"}, onlyA, 0},
		"name does not resolve":   {in{info: "silent", listing: "ip=other", link: "none"}, "no address for it", 0},
		"just killed":             {in{info: "refuses", listing: disconnected, link: "none"}, onlyA, 0},
		"firewall, reconnecting":  {in{info: "refuses", listing: disconnected}, "cannot be checked", short},
		"down, but back":          {in{listing: down}, both, short},
		"down, but copying":       {in{info: unlinked, listing: down, link: "state=wait_bgsave"}, "link to the master is down", short},
		"long unlinked":           {in{info: longUnlinked, listing: "master-link-down-time=400000", link: "none"}, onlyA, 0},
		"long unlinked, but back": {in{listing: "master-link-down-time=400000"}, both, 0},
		"priority 0":              {in{info: "silent", listing: "slave-priority=0"}, onlyA, 0},
		"priority was 0":          {in{listing: "slave-priority=0"}, both, 0},
		"none is eligible yet":    {in{listing: "slave-priority=0", a: "slave-priority=0"}, "no replica of m:1 can take over", 0},
		"not yet discovered":      {in{listing: "unknown"}, both, 0},
		"migration tool":          {in{info: "refuses", listing: "unknown"}, onlyA, 0},

		"hidden":                      {in{listing: "hidden"}, both, 0},
		"hidden, the only one":        {in{listing: "hidden", a: "slave-priority=0 slave_priority=0"}, "s1 [b:1]", 0},
		"hidden, unlinked":            {in{info: unlinked, listing: "hidden", link: "none"}, "hidden replica b:1 could be promoted", 0},
		"hidden, long unlinked":       {in{info: longUnlinked, listing: "hidden", link: "none"}, onlyA, 0},
		"hidden, priority 0":          {in{info: unlinked + "slave_priority=0", listing: "hidden", link: "none"}, onlyA, 0},
		"hidden, priority 0 is new":   {in{info: unlinked + "slave_priority=0", earlier: unlinked, listing: "hidden"}, "until the Sentinels know", long},
		"hidden, never reached":       {in{info: "silent", listing: "hidden"}, "1 replica with replica-announced no", 0},
		"hidden, gone":                {in{info: "refuses", earlier: unlinked, listing: "hidden", link: "none"}, "SENTINEL RESET", 0},
		"hidden, gone, after a reset": {in{info: "refuses", earlier: "replica_announced=0", listing: "unknown", link: "none"}, onlyA, 0},
	} {
		t.Run(name, func(t *testing.T) {
			plan, err := Planned(&View{Master: "m:1", Epoch: 1}).Preflight(test.state(false))
			var candidates []string
			for _, p := range plan.Candidates {
				candidates = append(candidates, p.Announced)
			}
			got := fmt.Sprintf("%s %s", plan.Sentinel, candidates)
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, test.want) || plan.Patience != test.patience {
				t.Errorf("got %q with patience %v, want %q with %v", got, plan.Patience, test.want, test.patience)
			}
		})
	}
}

func TestPreflightOfRequestCoversAllPromotableReplicas(t *testing.T) {
	type in = preflightInput
	const behind, preferred = "slave_repl_offset=70 slave-repl-offset=70 ", "slave_priority=1 slave-priority=1 "
	for name, test := range map[string]struct {
		in
		want string
	}{
		"hidden":                        {in{listing: "hidden"}, "<nil>"},
		"hidden, behind":                {in{listing: "hidden", info: behind}, "<nil>"},
		"hidden, behind and preferred":  {in{listing: "hidden", info: behind + preferred}, "could promote b:1"},
		"hidden, ahead":                 {in{listing: "hidden", a: behind}, "could promote a:1"},
		"hidden, another history":       {in{listing: "hidden", info: "master_replid=bb"}, "current data set"},
		"hidden, silent":                {in{listing: "hidden", info: "silent", earlier: behind}, "cannot be read"},
		"hidden, never reached":         {in{listing: "hidden", info: "silent"}, "cannot check"},
		"hidden, priority 0":            {in{listing: "hidden", info: "silent", earlier: "slave_priority=0"}, "<nil>"},
		"hidden, priority 0, with link": {in{listing: "hidden", info: "slave_priority=0 master_link_status=up"}, "still has its link"},
		"refused for the moment":        {in{listing: behind + preferred + "last-ok-ping-reply=6000", info: behind + preferred}, "could promote b:1"},
	} {
		t.Run(name, func(t *testing.T) {
			f := Failure{FailureID: FailureID{Kind: masterCrashed, Master: MasterConfig{"m:1", 1}}, Data: dataSample{ID: "aa", Offset: 60}}
			if _, err := f.Preflight(test.state(true)); !strings.Contains(fmt.Sprint(err), test.want) {
				t.Errorf("error = %v, want %q", err, test.want)
			}
		})
	}
}

// Earlier releases do not know hidden replicas, and must compete for the same lease.
func TestLeaseIsOnListedReplica(t *testing.T) {
	table := preflightInput{listing: "hidden"}.state(false).Table
	table[0].Announced = "z:1"
	slices.Reverse(table)
	if live := (Failure{}).LiveReplicas(table); len(live) != 2 || live[0].Address != "a:1" {
		t.Errorf("live replicas = %+v, want a:1 before the hidden one", live)
	}
}

// The Sentinels list a dead replica as up until down-after-milliseconds has passed.
func TestLeaseOfSwitchoverIsOnRunningReplica(t *testing.T) {
	c := preflightInput{info: "refuses", listing: "flags=slave,disconnected", link: "none"}.state(false)
	c.Table[0].Announced = "z:1"
	if plan, err := Planned(&View{Master: "m:1", Epoch: 1}).Preflight(c); err != nil || plan.LeaseReplica != "a:1" {
		t.Errorf("lease on %s, error %v", plan.LeaseReplica, err)
	}
}
