package proxy

import (
	"slices"
	"testing"
	"time"

	"holdfast/config"
)

// clientOf is what is shown of the client on this connection.
func (env *world) clientOf(c *client) ClientStats {
	env.t.Helper()
	all := env.p.Clients()
	i := slices.IndexFunc(all, func(s ClientStats) bool { return s.Address == c.nc.LocalAddr().String() })
	if i < 0 {
		env.t.Fatalf("%v is not among %+v", c.nc.LocalAddr(), all)
	}
	return all[i]
}

func TestListAndKillClients(t *testing.T) {
	onlyShared(t)
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	idle, worker, subscriber := env.dial(), env.dial(), env.dial()
	idle.want(ok, "CLIENT", "SETNAME", "shop")
	idle.want(ok, "SET", "k", "v")
	subscriber.cmd("SUBSCRIBE", "news")
	subscriber.read()
	worker.cmd("BLPOP", "queue", "0")
	env.blocked(node, 1)
	c := env.clientOf(idle)
	if c.Name != "shop" || c.State != "idle" || c.Pin != "" || c.Commands != 2 || c.BytesIn == 0 || c.BytesOut == 0 || c.Master != "mymaster" {
		t.Errorf("%+v", c)
	}
	if c := env.clientOf(worker); c.State != "active" || c.Command != "BLPOP" || c.Pin != "blocking" || c.Commands != 1 {
		t.Errorf("%+v", c)
	}
	if c := env.clientOf(subscriber); c.State != "listening" || c.Pin != "subscribe" {
		t.Errorf("%+v", c)
	}
	if env.p.Kill(1) || !env.p.Kill(c.ID) {
		t.Error("somebody else was ended, or nobody")
	}
	idle.expectEnd()
	if all := env.p.Clients(); len(all) != 2 {
		t.Errorf("%+v", all)
	}
}

// TestClientStatsSurviveHandover: what was counted of a client goes along with it.
func TestClientStatsSurviveHandover(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr)
	c := env.dial()
	c.want(ok, "SET", "k", "v")
	before := env.clientOf(c)
	after := env.succeed().clientOf(c)
	if after.ID != before.ID || !after.Since.Equal(before.Since) || after.Commands != 1 || after.BytesIn != before.BytesIn {
		t.Errorf("%+v, before %+v", after, before)
	}
}

// TestSlowLogRecordsSlowCommands: a command that takes long is noted with who sent it, whether it travels with
// others or not; one that waits as it should is not.
func TestSlowLogRecordsSlowCommands(t *testing.T) {
	for name, pinned := range map[string]bool{"shared": false, "own": true} {
		t.Run(name, func(t *testing.T) {
			node := realRedis(t)
			env := newWorld(t, node.Addr, func(cfg *config.Config) { cfg.Log.Slow = config.Duration(50 * time.Millisecond) })
			c, worker := env.dial(), env.dial()
			c.want(ok, "CLIENT", "SETNAME", "shop")
			if pinned {
				c.want(ok, "WATCH", "k")
			}
			worker.cmd("BLPOP", "queue", "0")
			env.blocked(node, 1)
			env.do(node, "CLIENT", "PAUSE", "100", "ALL")
			c.want("$-1\r\n", "GET", "k")
			c.want(":1\r\n", "RPUSH", "queue", "job")
			worker.read()
			var slow []SlowCommand
			for _, s := range env.p.SlowCommands() {
				if s.Command == "GET" || s.Command == "BLPOP" {
					slow = append(slow, s)
				}
			}
			if len(slow) != 1 || slow[0].Command != "GET" || slow[0].Took < 0.05 || slow[0].Name != "shop" || slow[0].Address != c.nc.LocalAddr().String() {
				t.Errorf("%+v", slow)
			}
		})
	}
}

// TestSlowLogRecordsScript: a script has a connection that holdfast names just before it. Redis answers both at
// once, and the script is what took long.
func TestSlowLogRecordsScript(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) { cfg.Log.Slow = config.Duration(time.Millisecond) })
	c := env.dial()
	c.want(integer(1), "EVAL", "local n = 0 while n < 3000000 do n = n + 1 end return 1", "0")
	if slow := env.p.SlowCommands(); len(slow) != 1 || slow[0].Command != "EVAL" {
		t.Errorf("%+v", slow)
	}
}

// TestSlowlogIsBounded: the last ones are kept.
func TestSlowlogIsBounded(t *testing.T) {
	p := &Proxy{}
	for i := range 3 * maxSlowLogEntries {
		p.slowLog.add(SlowCommand{Client: uint64(i)})
	}
	if all := p.SlowCommands(); len(all) != maxSlowLogEntries || all[0].Client != 3*maxSlowLogEntries-1 || all[maxSlowLogEntries-1].Client != 2*maxSlowLogEntries {
		t.Errorf("%d, from %d", len(all), all[0].Client)
	}
}
