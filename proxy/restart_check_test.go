package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
)

// TestRestartedMasterIsCheckedForRestrictedUser restarts a master that has no client, so that no lost
// upstream causes a probe.
func TestRestartedMasterIsCheckedForRestrictedUser(t *testing.T) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated, config.Tunnel} {
		t.Run(string(mode), func(t *testing.T) {
			master := startRedis(t)
			env := newTestEnv(t, master.Addr, func(cfg *config.Config) {
				if cfg.Listeners[0].Mode = mode; mode == config.Tunnel {
					withTunnelMode(cfg)
				}
			})
			env.doOnNode(master, "ACL", "SETUSER", "app", "on", ">word", "~*", "+@all", "-info", "-role", "-ping")
			env.doOnNode(master, "CONFIG", "REWRITE")
			before := env.tracker.View().RunID
			master.Kill()
			must(t, master.Restart(env.ctx, redistest.KeepData))
			defer master.Kill() // must run before the goroutine leak check
			c := env.dial()
			c.doExpect(ok, "AUTH", "app", "word")
			c.doExpect(ok, "SET", "k", "v")
			if env.tracker.View().RunID == before {
				t.Error("the write ran under the View of the earlier process")
			}
			dialTo(t, master.Addr).doExpect("*0\r\n", "ACL", "LOG")
		})
	}
}

func TestRestartCheckAllowsScriptKill(t *testing.T) {
	master := startRedis(t)
	env := newTestEnv(t, master.Addr, func(cfg *config.Config) { cfg.Failover.Lineage = config.LineageRequire })
	env.doOnNode(master, "CONFIG", "SET", "lua-time-limit", "10")
	env.dial().send(respclient.Request("EVAL", "while true do end", "0"))
	eventually(t, "a new client to get -BUSY", func() bool { return strings.HasPrefix(env.dial().do("GET", "k"), "-BUSY") })
	env.dial().doExpect(ok, "SCRIPT", "KILL")
}
