package proxy

import (
	"context"
	"strings"
	"testing"
	"time"

	"holdfast/config"
)

func TestExpiredPopIsUncertainOnlyIfSent(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) {
		cfg.Hold.MaxWait = config.Duration(200 * time.Millisecond)
	})
	env.doOnNode(node, "XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
	clients := map[*client]string{}
	for cmd, want := range map[string]string{"BLPOP q 0": "-UNCERTAIN ", "BLMOVE q r LEFT LEFT 0": "-UNCERTAIN ", "BZPOPMIN z 0": "-UNCERTAIN ",
		"XREADGROUP GROUP g c BLOCK 0 STREAMS s >": "-UNCERTAIN ", "XREAD BLOCK 0 STREAMS s 0": "-MASTERDOWN "} {
		c := env.dial()
		c.send(encodePipeline(cmd, "SET x 1"))
		clients[c] = want
	}
	env.waitForBlockedClients(node, len(clients))
	node.Kill()
	for c, want := range clients {
		c.expectPrefix(want)
		c.expectPrefix("-MASTERDOWN ")
	}
	env.dial().doExpectPrefix("-MASTERDOWN ", "BLPOP", "q", "0")
}

func TestWriteBehindBlockingCommandSurvivesFailover(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(testTimeout) })
	pop, read, wait := env.dial(), env.dial(), env.dial()
	pop.send(encodePipeline("BLPOP q 0", "INCR a"))
	read.send(encodeCommand("XREAD BLOCK 0 STREAMS s 0"))
	env.waitForBlockedClients(one, 2)
	read.send(encodePipeline("MULTI", "INCR b", "EXEC"))
	ctx, cancel := context.WithTimeout(env.ctx, testTimeout)
	defer cancel()
	must(t, env.proxy.WaitIdle(ctx, masterName)) // as a switchover does
	wait.send(encodePipeline("WAIT 1 0", "INCR c"))
	env.waitForBlockedClients(one, 3)

	env.fenceMaster()
	env.switchMaster(two.Addr)
	wait.expect(integer(0), integer(1))
	env.doOnNode(two, "RPUSH", "q", "x")
	pop.expect(array(bulk("q"), bulk("x")), integer(1))
	env.doOnNode(two, "XADD", "s", "1-1", "f", "v")
	read.expectPrefix("*1\r\n")
	read.expect(ok, queued, array(integer(1)))
	if got := env.doOnNode(one, "DBSIZE"); got != int64(0) {
		t.Errorf("the old master has %v keys, want none", got)
	}
}

func TestDrainUnblocksWithEitherLogin(t *testing.T) {
	for _, users := range [][2]string{{"limited", "admin"}, {"admin", "limited"}} {
		t.Run("holdfast is "+users[0], func(t *testing.T) {
			node := startRedis(t, strings.Fields("--user limited on >pw ~* +@all -client|unblock --user admin on >pw ~* +@all")...)
			env := newTestEnv(t, node.Addr, withLongDrainTimeout, func(cfg *config.Config) { cfg.Redis.Username, cfg.Redis.Password = users[0], "pw" })
			c := env.dial()
			c.doExpect(ok, "AUTH", users[1], "pw")
			c.send(encodeCommand("BLPOP q 0"))
			env.waitForBlockedClients(node, 1)
			env.waitForDrain(env.startDrain())
			c.expectClosed()
			if stats, err := node.Info(env.ctx, "errorstats"); stats["errorstat_UNBLOCKED"] != "count=1" {
				t.Errorf("errorstats = %v, %v; want one unblocked client", stats, err)
			}
		})
	}
}

func TestDisconnectIsNoticedBehindLongPipeline(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.send(encodeCommand("BLPOP q 0"))
	env.waitForBlockedClients(node, 1)
	must(t, c.nc.SetWriteDeadline(time.Now().Add(testTimeout)))
	c.send(strings.Repeat(encodeCommand("SET k "+strings.Repeat("x", 1<<10)), 8<<10))
	c.close()
	env.waitForBlockedClients(node, 0)
	env.doOnNode(node, "RPUSH", "q", "job")
	env.dial().doExpect(bulk("job"), "LPOP", "q")
}
