package proxy

import (
	"slices"
	"testing"
	"time"

	"holdfast/config"
)

// clientOf is what is shown of the client on this connection.
func (w *world) clientOf(c *client) ClientStats {
	w.t.Helper()
	all := w.p.Clients()
	i := slices.IndexFunc(all, func(s ClientStats) bool { return s.Address == c.nc.LocalAddr().String() })
	if i < 0 {
		w.t.Fatalf("%v is not among %+v", c.nc.LocalAddr(), all)
	}
	return all[i]
}

func TestClients(t *testing.T) {
	onlyShared(t)
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	idle, worker, subscriber := w.dial(), w.dial(), w.dial()
	idle.want(ok, "CLIENT", "SETNAME", "shop")
	idle.want(ok, "SET", "k", "v")
	subscriber.cmd("SUBSCRIBE", "news")
	subscriber.read()
	worker.cmd("BLPOP", "queue", "0")
	w.blocked(node, 1)
	c := w.clientOf(idle)
	if c.Name != "shop" || c.State != "idle" || c.Pin != "" || c.Commands != 2 || c.BytesIn == 0 || c.BytesOut == 0 || c.Master != "mymaster" {
		t.Errorf("%+v", c)
	}
	if c := w.clientOf(worker); c.State != "active" || c.Command != "BLPOP" || c.Pin != "blocking" || c.Commands != 1 {
		t.Errorf("%+v", c)
	}
	if c := w.clientOf(subscriber); c.State != "listening" || c.Pin != "subscribe" {
		t.Errorf("%+v", c)
	}
	if w.p.Kill(1) || !w.p.Kill(c.ID) {
		t.Error("somebody else was ended, or nobody")
	}
	idle.expectEnd()
	if all := w.p.Clients(); len(all) != 2 {
		t.Errorf("%+v", all)
	}
}

// TestClientsAreKnownToASuccessor: what was counted of a client goes along with it.
func TestClientsAreKnownToASuccessor(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr)
	c := w.dial()
	c.want(ok, "SET", "k", "v")
	before := w.clientOf(c)
	after := w.succeed().clientOf(c)
	if after.ID != before.ID || !after.Since.Equal(before.Since) || after.Commands != 1 || after.BytesIn != before.BytesIn {
		t.Errorf("%+v, before %+v", after, before)
	}
}

// TestSlow: a command that takes long is noted with who sent it, whether it travels with
// others or not; one that waits as it should is not.
func TestSlow(t *testing.T) {
	for name, apart := range map[string]bool{"shared": false, "own": true} {
		t.Run(name, func(t *testing.T) {
			node := realRedis(t)
			w := newWorld(t, node.Addr, func(cfg *config.Config) { cfg.Log.Slow = config.Duration(50 * time.Millisecond) })
			c, worker := w.dial(), w.dial()
			c.want(ok, "CLIENT", "SETNAME", "shop")
			if apart {
				c.want(ok, "WATCH", "k")
			}
			worker.cmd("BLPOP", "queue", "0")
			w.blocked(node, 1)
			w.do(node, "CLIENT", "PAUSE", "100", "ALL")
			c.want("$-1\r\n", "GET", "k")
			c.want(":1\r\n", "RPUSH", "queue", "job")
			worker.read()
			var slow []SlowCommand
			for _, s := range w.p.SlowCommands() {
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

// TestSlowScript: a script has a connection that holdfast names just before it. Redis answers both at
// once, and the script is what took long.
func TestSlowScript(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) { cfg.Log.Slow = config.Duration(time.Millisecond) })
	c := w.dial()
	c.want(integer(1), "EVAL", "local n = 0 while n < 3000000 do n = n + 1 end return 1", "0")
	if slow := w.p.SlowCommands(); len(slow) != 1 || slow[0].Command != "EVAL" {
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
