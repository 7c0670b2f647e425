package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
)

func withIdleCheck(cfg *config.Config) { cfg.Listeners[0].CheckMaster = config.CheckIdle }

// ignoreSilence sends writes to a node that does not reply, as if they had come before its reply was overdue.
func (env *testEnv) ignoreSilence() {
	env.proxy.runOnAllLoops(func(l *loop) { l.backends[0].silence.ignored = true })
}

// awaitIdleMaster waits until the next write needs a check with check_master: idle.
func (env *testEnv) awaitIdleMaster() {
	for _, l := range env.proxy.loops {
		eventually(env.t, "the master to be idle", func() (idle bool) {
			env.runOnLoop(l, func(l *loop) {
				si := &l.backends[0].silence
				idle = si.isIdle(l.now) || si.isOverdue(l.now)
			})
			return idle
		})
	}
}

func TestMasterCheckNeedsNoRight(t *testing.T) {
	master := startRedis(t)
	env, direct := newTestEnv(t, master.Addr, withIdleCheck), dialTo(t, master.Addr)
	direct.doExpect(ok, "ACL", "SETUSER", "app", "on", ">word", "~*", "-@all", "+set")
	env.dial().doExpect(pong, "PING")
	c := env.dial()
	c.doExpect(ok, "AUTH", "app", "word")
	c.doExpect(ok, "SET", "k", "v")
	direct.doExpect(ok, "ACL", "LOG", "RESET")
	before := env.counters().MasterChecks
	eventually(t, "a check", func() bool {
		env.awaitIdleMaster()
		c.doExpect(ok, "SET", "k", "v")
		return env.counters().MasterChecks > before
	})
	direct.doExpect("*0\r\n", "ACL", "LOG")
}

func TestMasterCheckKeepsConnectionState(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withIdleCheck)
	c := env.dial()
	for _, step := range [][2]string{
		{"HELLO 3", "%"}, {"WATCH n", ok}, {"MULTI", ok}, {"INCR n", "+QUEUED"}, {"EXEC", "*1\r\n:1\r\n"},
		{"CLIENT REPLY SKIP", ""}, {"INCR n", ""}, {"INCR n", integer(3)}, {"GETDEL none", "_"},
		{"SET k " + strings.Repeat("v", 300<<10), ok},
	} {
		env.awaitIdleMaster()
		if c.send(encodeCommand(step[0])); step[1] != "" {
			c.expectPrefix(step[1])
		}
	}
}

// A busy master answers the check, so writes get its -BUSY.
func TestSilentMasterGetsScriptKill(t *testing.T) {
	testScriptKillAfterSilence(t, startRedis(t))
}

// Redis 6.2 lists no subcommands, and SCRIPT as a whole may write.
func TestSilentOldMasterGetsScriptKill(t *testing.T) {
	redistest.RequireServer(t, "redis-6.2")
	testScriptKillAfterSilence(t, redistest.New(t, redistest.Options{Server: "redis-6.2"}).Nodes[0])
}

func testScriptKillAfterSilence(t *testing.T, master *redistest.Node) {
	env := newTestEnv(t, master.Addr, withIdleCheck)
	env.doOnNode(master, "CONFIG", "SET", "lua-time-limit", "200")
	c := env.dial()
	c.doExpect(pong, "PING")
	env.dial().send(respclient.Request("EVAL", "while true do end", "0"))
	eventually(t, "a write to get -BUSY", func() bool { return strings.HasPrefix(c.do("SET", "k", "v"), "-BUSY") })
	env.awaitIdleMaster()
	before := env.counters().MasterChecks
	c.doExpect(ok, "SCRIPT", "KILL")
	if env.counters().MasterChecks != before {
		t.Error("SCRIPT KILL waited for a check")
	}
}

// The master is silent only because its replies are not read, and this client reads none before it has
// sent everything.
func TestUnreadRepliesDeferNoWrite(t *testing.T) {
	master := startRedis(t)
	env := newTestEnv(t, master.Addr, withIdleCheck, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	c, direct := env.dial(), dialTo(t, master.Addr)
	c.doExpect(ok, "SET", "k", strings.Repeat("v", 1<<20))
	c.send(strings.Repeat(encodeCommand("GET k"), 40))
	eventually(t, "the upstream to be throttled", func() (throttled bool) {
		env.proxy.runOnAllLoops(func(l *loop) {
			for s := range l.allSessions() {
				throttled = throttled || s.upstream != nil && s.upstream.throttled
			}
		})
		return throttled
	})
	env.awaitIdleMaster()
	c.sendCommand("SET", "last", "1")
	eventually(t, "the write to run", func() bool { return direct.do("EXISTS", "last") == integer(1) })
}
