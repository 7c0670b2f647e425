package proxy

import (
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

const flushedScript, keptScript = "return 1", "return 2"

func (c *client) loadScript(script string) {
	c.t.Helper()
	c.doExpect(bulk(shaOf(script)), "SCRIPT", "LOAD", script)
}

func (c *client) expectOnlyKeptScript() {
	c.t.Helper()
	c.doExpectPrefix("-NOSCRIPT ", "EVALSHA", shaOf(flushedScript), "0")
	c.doExpect(integer(2), "EVALSHA", shaOf(keptScript), "0")
}

func (env *testEnv) awaitFlushNoticed() {
	env.t.Helper()
	eventually(env.t, "the flush to be noticed", func() bool { return !slices.Contains(env.cachedScripts(), flushedScript) })
}

func TestScriptFlushedJustBeforeFailoverStaysFlushed(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, withLongNodeTimeout)
	c := env.dial()
	c.loadScript(flushedScript)
	c.loadScript(keptScript)
	direct := dialTo(t, one.Addr)
	direct.send(encodePipeline("MULTI", "SCRIPT FLUSH"))
	direct.expect(ok, queued)
	direct.doExpect(queued, "SCRIPT", "LOAD", keptScript)
	direct.doExpectPrefix("*2", "EXEC")
	env.switchMaster(two.Addr)
	c.expectOnlyKeptScript()
}

func TestScriptFlushedBeforeCrashStaysFlushed(t *testing.T) {
	for name, test := range map[string]struct {
		ownUser, appRights string
		callsScript        bool
	}{
		"holdfast has no login":       {"", "-@dangerous", false},
		"only holdfast may check":     {"default", "-script|exists", false},
		"only the listener may check": {"listener", "-script|exists -@dangerous", false},
		"holdfast may only run INFO":  {"probe", "-script|exists", false},
		"nobody may check":            {"", "-script|exists -@dangerous", true},
	} {
		t.Run(name, func(t *testing.T) {
			users := strings.Fields("--user probe on >pw +info +ping +role --user app on >pw ~* +@all " + test.appRights)
			one, two := startRedisWithPassword(t, "pw", users...), startRedisWithPassword(t, "pw", users...)
			env := newTestEnv(t, one.Addr, func(cfg *config.Config) {
				if test.ownUser == "listener" {
					cfg.Listeners[0].Redis.Password = "pw"
				} else if test.ownUser != "" {
					cfg.Redis.Username, cfg.Redis.Password = test.ownUser, "pw"
				}
			})
			c := env.dial()
			c.doExpect(ok, "AUTH", "app", "pw")
			c.loadScript(flushedScript)
			c.loadScript(keptScript)
			env.doOnNode(one, "SCRIPT", "FLUSH")
			if test.callsScript {
				c.doExpectPrefix("-NOSCRIPT ", "EVALSHA", shaOf(flushedScript), "0")
			}
			env.awaitFlushNoticed()
			c.loadScript(keptScript)
			one.Kill()
			env.switchMaster(two.Addr)
			c.expectOnlyKeptScript()
		})
	}
}

func TestRestartRestoresOnlyScriptsThatWereNotFlushed(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.loadScript(flushedScript)
	env.doOnNode(node, "SCRIPT", "FLUSH")
	c.loadScript(keptScript)
	env.awaitFlushNoticed()
	c.close()
	defer node.Kill() // must run before the goroutine leak check
	for range 2 {     // no client connects to the second process
		oldRunID := env.tracker.View().RunID
		node.Kill()
		must(t, node.Restart(env.ctx, redistest.KeepData))
		eventually(t, "the restarted master to serve", func() bool { v := env.tracker.View(); return v.Serving() && v.RunID != oldRunID })
		eventually(t, "a check of the restarted master", func() bool {
			info, _ := node.Info(t.Context(), "commandstats")
			return info["cmdstat_script|exists"] != ""
		})
	}
	env.dial().expectOnlyKeptScript()
}

func TestScriptFlushedBeforeFirstClientOfNewMasterStaysFlushed(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.loadScript(flushedScript)
	c.close()
	env.switchMaster(two.Addr)
	eventually(t, "the scripts to be loaded", func() bool { return !env.proxy.masters[0].server.CanLoad(env.tracker.View(), "") })
	env.doOnNode(two, "SCRIPT", "FLUSH")
	env.dial().doExpectPrefix("-NOSCRIPT ", "EVALSHA", shaOf(flushedScript), "0")
}

func TestInheritedScriptStaysFlushed(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, withLongNodeTimeout)
	c := env.dial()
	c.loadScript(flushedScript)
	inherited := env.proxy.ExportScripts(false)
	c.doExpect(ok, "SCRIPT", "FLUSH")
	c.loadScript(keptScript)
	env.proxy.ImportScripts(inherited)
	env.switchMaster(two.Addr)
	c.expectOnlyKeptScript()
}

func TestReplicaReadsDoNotKeepFlushedScript(t *testing.T) {
	cluster := redistest.New(t, redistest.Options{Replicas: 1})
	master, replica := cluster.Nodes[0], cluster.Nodes[1]
	env := newReplicaReadsEnv(t, cluster)
	c, sha := env.writeAndAwaitReplicaRead("k", "v"), shaOf(flushedScript)
	c.loadScript(flushedScript)
	env.awaitReplicaReads(2, func() { c.doExpect(bulk("v"), "GET", "k") })
	env.doOnNode(master, "SCRIPT", "FLUSH")
	c.doExpectPrefix("-NOSCRIPT ", "EVALSHA_RO", sha, "0")

	c.loadScript(flushedScript)
	env.awaitReplicaReads(2, func() { c.doExpect(integer(1), "EVALSHA_RO", sha, "0") })
	env.awaitReplicaReads(2, func() { c.doExpect(integer(1), "EVAL_RO", flushedScript, "0") })
	env.doOnNode(master, "SCRIPT", "FLUSH")
	eventually(t, "the replica to stop running the script", func() bool {
		c.sendCommand("EVALSHA_RO", sha, "0")
		return strings.HasPrefix(c.read(), "-NOSCRIPT ")
	})
	c.loadScript(keptScript)
	env.doOnNode(replica, "REPLICAOF", "NO", "ONE")
	env.switchMaster(replica.Addr)
	c.expectOnlyKeptScript()
}
