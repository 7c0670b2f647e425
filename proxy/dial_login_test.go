package proxy

import (
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/sentinel"
)

func TestRefusedProbesBorrowOrAreReported(t *testing.T) {
	master := startRedis(t)
	admin := dialTo(t, master.Addr)
	admin.doExpect(ok, "ACL", "SETUSER", "own", "on", ">old", "~*", "+@all")
	admin.doExpect(ok, "ACL", "SETUSER", "restricted", "on", ">word", "~*", "+@all", "-info")
	admin.doExpect(ok, "ACL", "SETUSER", "app", "on", ">word", "~*", "+@all")
	admin.doExpect(ok, "ACL", "SETUSER", "default", "-info") // a connection remains that user after a refused login
	env := newTestEnv(t, master.Addr, func(cfg *config.Config) { cfg.Redis.Login = config.Login{Username: "own", Password: "old"} })
	await := func(way string, unchecked bool) {
		t.Helper()
		eventually(t, "a probe that says: "+way, func() bool {
			m := env.tracker.LastServing()
			reported := slices.ContainsFunc(m.Troubles, func(t sentinel.Trouble) bool { return t.Kind == "master-unchecked" })
			return m.LoginRefused && strings.Contains(m.LastProbe, way) && reported == unchecked && m.View.Proven != unchecked
		})
	}
	env.dial().doExpect(ok, "AUTH", "restricted", "word")
	admin.doExpect(ok, "ACL", "SETUSER", "own", "resetpass", ">new")
	await("on an earlier connection", false)
	admin.do("CLIENT", "KILL", "USER", "own")
	await("refuses holdfast's own login", true)
	env.dial().doExpect(ok, "AUTH", "app", "word")
	await("reports role:master", false)
	admin.do("ACL", "DELUSER", "app")
	await("refuses holdfast's own login", true)
}

func TestOwnUserWithoutInfoIsReported(t *testing.T) {
	master := startRedis(t)
	admin := dialTo(t, master.Addr)
	admin.doExpect(ok, "ACL", "SETUSER", "own", "on", ">word", "~*", "+@all", "-info")
	env := newTestEnv(t, master.Addr, func(cfg *config.Config) { cfg.Redis.Login = config.Login{Username: "own", Password: "word"} })
	reported := func() bool {
		m := env.tracker.LastServing()
		return m != nil && slices.ContainsFunc(m.Troubles, func(t sentinel.Trouble) bool {
			return t.Kind == "master-unchecked" && strings.Contains(t.Text, "+info")
		})
	}
	eventually(t, "the trouble", reported)
	admin.doExpect(ok, "ACL", "SETUSER", "own", "+info")
	eventually(t, "the end of the trouble", func() bool { return !reported() })
}
