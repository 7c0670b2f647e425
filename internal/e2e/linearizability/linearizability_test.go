package linearizability

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// listeners are the settings of the listeners that each holdfast has, by workload.
var listeners = map[string][]string{
	"strong": {
		"consistency: strong, acknowledge: all, reads: replicas",
		"consistency: strong, acknowledge: all, reads: master",
	},
	// Two controls show that the check finds what consistency: strong is meant to prevent.
	"stale":       {"consistency: session, reads: replicas"},                 // misses writes through the other holdfast
	"unconfirmed": {"consistency: session, acknowledge: all, reads: master"}, // sees writes that a crash undoes
}

// TestStrongConsistencyIsLinearizable kills two masters in a row. Each time, the Sentinels prefer
// the replica that lags most.
func TestStrongConsistencyIsLinearizable(t *testing.T) {
	suite.FullOnly(t, "waits for two failovers under load")
	const ms = time.Millisecond
	c := redistest.New(t, redistest.Options{
		Replicas: 3, Sentinels: 3, DownAfter: 3 * time.Second,
		Lags:       []time.Duration{0, 40 * ms, 15 * ms, 2 * ms},
		Priorities: []int{100, 10, 20, 100},
	})
	addrs := map[string][]string{}
	for range 2 {
		startHoldfast(t, c, addrs)
	}

	// The controls start later, because every write keeps strong reads off the replicas for a while.
	strong := startWorkload(t, "strong", addrs["strong"])
	strong.awaitReplies(t, 50, 10)
	await(t, func() error {
		for _, n := range c.Nodes[1:] {
			if info, err := n.Info(t.Context(), "commandstats"); err == nil && info["cmdstat_get"]+info["cmdstat_getrange"] != "" {
				return nil
			}
		}
		return errors.New("no replica has been read from")
	})
	stale := startWorkload(t, "stale", addrs["stale"])
	unconfirmed := startWorkload(t, "unconfirmed", addrs["unconfirmed"])
	stale.awaitReplies(t, 100, 20)
	if len(stale.check(t)) == 0 {
		t.Error("the check found no stale read with consistency: session")
	}

	master := c.Nodes[0]
	for replicas := 2; replicas > 0; replicas-- {
		master.CutReplication()
		// Long enough for every writer to send a write, and for the readers to find it.
		time.Sleep(200 * ms)
		unconfirmed.awaitReplies(t, 20, 0)
		master.Kill()
		var err error
		if master, err = c.AwaitMaster(t.Context(), (*redistest.Node).Alive); err != nil {
			t.Fatal(err)
		}
		t.Log("promoted:", master)
		strong.awaitReplies(t, 30, 10)
		unconfirmed.awaitReplies(t, 30, 1)
		awaitSentinels(t, c, replicas)
	}
	strong.stop()
	if len(unconfirmed.check(t)) == 0 {
		t.Error("the check found no read of a lost write with consistency: session")
	}
	if keys := strong.check(t); len(keys) > 0 {
		t.Errorf("not linearizable with consistency: strong:\n%s", strings.Join(keys, ""))
	}
}

// awaitSentinels waits until the failover has ended, and every Sentinel has that many usable replicas.
func awaitSentinels(t *testing.T, c *redistest.Cluster, replicas int) {
	t.Helper()
	await(t, func() error {
		for _, s := range c.Sentinels {
			records, err := c.SentinelReplicas(t.Context(), s)
			if err != nil {
				return err
			}
			records = slices.DeleteFunc(records, func(r map[string]string) bool { return r["flags"] != "slave" || r["runid"] == "" })
			if len(records) != replicas {
				return fmt.Errorf("%s has %d usable replicas, want %d", s, len(records), replicas)
			}
		}
		return nil
	})
}

// startHoldfast starts a holdfast, and adds the addresses of its listeners to addrs.
func startHoldfast(t *testing.T, c *redistest.Cluster, addrs map[string][]string) {
	t.Helper()
	text := fmt.Sprintf("sentinel: {addresses: [%s], address_map: %s}\nlisteners:\n", strings.Join(c.SentinelAddrs(), ", "), c.AddressMap())
	for name, list := range listeners {
		for _, settings := range list {
			var addr string
			if err := rig.FreeAddrs(nil, &addr); err != nil {
				t.Fatal(err)
			}
			addrs[name] = append(addrs[name], addr)
			text += fmt.Sprintf("  - {address: %q, master: mymaster, %s}\n", addr, settings)
		}
	}
	if err := rig.New(t, rig.Options{Config: text}).AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
}
