package command

import (
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
)

// masterReads lists the read-only commands that stay on the master, by what is not replicated.
var masterReads = map[string]string{
	"cursors":                        "scan hscan sscan zscan clusterscan bf.scandump cf.scandump ft.cursor",
	"delivery counts and idle times": "xpending xinfo xinfo|consumers xinfo|groups xinfo|stream",
	"the hash seed, which must match in a pair":   "hkeys hvals",
	"the hash seed with LIMIT, and the locale":    "sort_ro",
	"access times and frequencies":                "touch object object|freq object|idletime",
	"the layout in memory":                        "object|encoding object|refcount memory memory|usage arinfo json.debug bf.debug bf.info cf.debug cf.info ts.info",
	"the server's version":                        "dump lolwut",
	"the node's own state":                        "time role lastsave ft.config ft.info",
	"expired keys, which a replica may return":    "randomkey",
	"the random numbers of a write":               "vinfo vlinks vemb topk.count topk.list topk.query",
	"changes that a read makes":                   "cf.compact tdigest.quantile tdigest.cdf tdigest.rank tdigest.info",
	"the index, and the timer of a temporary one": "ft.search ft.aggregate ft.hybrid",
	"not commands":                                "post host:",
}

func masterReadNames() (names []string) {
	for _, list := range masterReads {
		names = append(names, strings.Fields(list)...)
	}
	return names
}

// A new server's read-only commands must be added to portableReads or to masterReads.
func TestEveryReadOnlyCommandIsClassified(t *testing.T) {
	extra := []string{redistest.Redis60, redistest.Redis62, redistest.Redis88}
	for _, server := range append(redistest.AvailableServers(t), extra...) {
		t.Run(server, func(t *testing.T) {
			if slices.Contains(extra, server) {
				redistest.RequireServer(t, server)
			}
			reply := fetchCommandReply(t, redistest.New(t, redistest.Options{Server: server}).Nodes[0].Addr)
			table, flags := ParseTable(reply), map[string][]string{}
			collectFlags(flags, reply)
			for name := range flags {
				roams, listed := table.Lookup(Encode(strings.Split(name, "|")...)).Roams, slices.Contains(masterReadNames(), name)
				if slices.Contains(flags[name], "readonly") && !slices.Contains(flags[name], "may_replicate") && roams == listed {
					t.Errorf("%s: may use a replica: %v; in masterReads: %v", name, roams, listed)
				}
			}
		})
	}
}

func TestReadonlyFlagAloneDoesNotAllowReplicas(t *testing.T) {
	route := func(name string) Route { return tableWithFields(10, name+" readonly").Lookup(Encode(name)) }
	for _, name := range append(masterReadNames(), "futureread", "json.future", "other.get") {
		if route(name).Roams {
			t.Errorf("%s may use a replica", name)
		}
	}
	for _, name := range []string{"get", "hgetall", "smembers", "json.get", "bf.exists", "ts.range"} {
		if !route(name).Roams {
			t.Errorf("%s may not use a replica", name)
		}
	}
	if r := route("cf.compact"); r.Reads || !r.Writes || IsPortableModuleRead(splitWords("CF.COMPACT k")) {
		t.Errorf("CF.COMPACT: %+v, want a write", r)
	}
}
