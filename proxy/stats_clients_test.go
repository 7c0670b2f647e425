package proxy

import (
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// clientStats returns the entry of Proxy.Clients for c.
func (env *testEnv) clientStats(c *client) ClientStats {
	env.t.Helper()
	all := env.proxy.Clients()
	i := slices.IndexFunc(all, func(s ClientStats) bool { return s.Address == c.nc.LocalAddr().String() })
	if i < 0 {
		env.t.Fatalf("client %v is not listed in %+v", c.nc.LocalAddr(), all)
	}
	return all[i]
}

func TestListAndKillClients(t *testing.T) {
	skipUnlessShared(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	idle, worker, subscriber := env.dial(), env.dial(), env.dial()
	idle.doExpect(ok, "CLIENT", "SETNAME", "shop")
	idle.doExpect(ok, "SET", "k", "v")
	subscriber.sendCommand("SUBSCRIBE", "news")
	subscriber.read()
	worker.sendCommand("BLPOP", "queue", "0")
	env.waitForBlockedClients(node, 1)
	c := env.clientStats(idle)
	if c.Name != "shop" || c.State != "idle" || c.Pin != "" || c.Commands != 2 || c.BytesIn == 0 || c.BytesOut == 0 || c.Master != "mymaster" {
		t.Errorf("wrong stats for the idle client: %+v", c)
	}
	if c := env.clientStats(worker); c.State != "active" || c.Command != "BLPOP" || c.Pin != "blocking" || c.Commands != 1 {
		t.Errorf("wrong stats for the blocked client: %+v", c)
	}
	if c := env.clientStats(subscriber); c.State != "listening" || c.Pin != "subscribe" {
		t.Errorf("wrong stats for the subscriber: %+v", c)
	}
	if env.proxy.Kill(1) || !env.proxy.Kill(c.ID) {
		t.Error("Kill succeeded for an unknown id or failed for a known one")
	}
	idle.expectClosed()
	if all := env.proxy.Clients(); len(all) != 2 {
		t.Errorf("Clients = %+v, want 2 entries", all)
	}
}

// TestClientStatsSurviveHandover checks that a client's counters are handed over to the new
// process.
func TestClientStatsSurviveHandover(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "v")
	before := env.clientStats(c)
	after := env.reload().clientStats(c)
	if after.ID != before.ID || !after.Since.Equal(before.Since) || after.Commands != 1 || after.BytesIn != before.BytesIn {
		t.Errorf("stats after the handover = %+v, before = %+v", after, before)
	}
}

// TestSlowLogRecordsSlowCommands checks that a slow command is logged with its client, on both
// shared and exclusive upstreams, and that a blocking command is not.
func TestSlowLogRecordsSlowCommands(t *testing.T) {
	for name, pinned := range map[string]bool{"shared": false, "exclusive": true} {
		t.Run(name, func(t *testing.T) {
			node := startRedis(t)
			env := newTestEnv(t, node.Addr, func(cfg *config.Config) { cfg.Log.Slow = config.Duration(50 * time.Millisecond) })
			c, worker := env.dial(), env.dial()
			c.doExpect(ok, "CLIENT", "SETNAME", "shop")
			if pinned {
				c.doExpect(ok, "WATCH", "k")
			}
			worker.sendCommand("BLPOP", "queue", "0")
			env.waitForBlockedClients(node, 1)
			env.doOnNode(node, "CLIENT", "PAUSE", "100", "ALL")
			c.doExpect("$-1\r\n", "GET", "k")
			c.doExpect(":1\r\n", "RPUSH", "queue", "job")
			worker.read()
			var slow []SlowCommand
			for _, s := range env.proxy.SlowCommands() {
				if s.Command == "GET" || s.Command == "BLPOP" {
					slow = append(slow, s)
				}
			}
			if len(slow) != 1 || slow[0].Command != "GET" || slow[0].Took < 0.05 || slow[0].Name != "shop" || slow[0].Address != c.nc.LocalAddr().String() {
				t.Errorf("slow commands = %+v, want only the GET of client shop", slow)
			}
		})
	}
}

// TestSlowLogRecordsScript checks that a script's time is attributed to the script. holdfast sets
// the connection's name just before it, and Redis replies to both commands together.
func TestSlowLogRecordsScript(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Log.Slow = config.Duration(time.Millisecond) })
	c := env.dial()
	c.doExpect(integer(1), "EVAL", "local n = 0 while n < 3000000 do n = n + 1 end return 1", "0")
	if slow := env.proxy.SlowCommands(); len(slow) != 1 || slow[0].Command != "EVAL" {
		t.Errorf("slow commands = %+v, want only EVAL", slow)
	}
}

// TestSlowLogIsBounded checks that only the newest entries are retained.
func TestSlowLogIsBounded(t *testing.T) {
	p := &Proxy{}
	for i := range 3 * maxSlowLogEntries {
		p.slowLog.add(SlowCommand{Client: uint64(i)})
	}
	if all := p.SlowCommands(); len(all) != maxSlowLogEntries || all[0].Client != 3*maxSlowLogEntries-1 || all[maxSlowLogEntries-1].Client != 2*maxSlowLogEntries {
		t.Errorf("%d entries, starting with client %d; want the newest maxSlowLogEntries", len(all), all[0].Client)
	}
}

func TestClientAwaitingAcknowledgementIsActive(t *testing.T) {
	env, a, _, _ := newScriptedAckEnv(t, withAcknowledge(1, time.Hour))
	a.Handle("WAIT", redistest.Hang)
	c := env.dial()
	c.sendCommand("INCR", "k")
	env.awaitUnconfirmedReply()
	if got := env.clientStats(c); got.State != "active" {
		t.Errorf("the client is listed as %q, want active", got.State)
	}
	env.proxy.Kill(env.clientStats(c).ID)
}

// TestSlowReplicaReadIsListed checks the list of clients while a replica delays a read, and the slow
// log afterwards.
func TestSlowReplicaReadIsListed(t *testing.T) {
	cluster := redistest.New(t, redistest.Options{Replicas: 1})
	replica := cluster.Nodes[1]
	env := newReplicaReadsEnv(t, cluster)
	c := env.writeAndAwaitReplicaRead("k", "v")
	env.runOnLoop(env.proxy.loops[0], func(*loop) { env.proxy.slowLog.threshold = time.Nanosecond })
	eventually(t, "a read that the frozen replica delays", func() (delayed bool) {
		replica.Freeze()
		c.sendCommand("KEYS", "k")
		for range 100 {
			got := env.clientStats(c)
			delayed = delayed || got.State == "active" && got.Command == "KEYS"
		}
		replica.Thaw()
		c.expect(array(bulk("k")))
		return delayed && slices.ContainsFunc(env.proxy.SlowCommands(), func(s SlowCommand) bool { return s.Command == "KEYS" && s.Node == replica.Addr })
	})
}
