package proxy

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel"
)

// TestServerInfoIsRequestedOncePerUser checks that a user who is denied COMMAND does not try again,
// and that the first successful result is used for all users.
func TestServerInfoIsRequestedOncePerUser(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	var mu sync.Mutex
	var requestedBy []string  // the users that sent COMMAND
	users := map[int]string{} // by connection ID
	withLock := func(do func()) {
		mu.Lock()
		defer mu.Unlock()
		do()
	}
	a.Handle("HELLO", func(c *redistest.Conn, args []string) {
		withLock(func() {
			if len(args) > 3 {
				users[c.ID()] = args[3]
			}
		})
		c.WriteRaw([]byte(array(bulk("server"), bulk("redis"), bulk("role"), bulk("master"), bulk("id"), integer(c.ID()))))
	})
	a.Handle("AUTH", redistest.OK)
	a.Handle("COMMAND", func(c *redistest.Conn, _ []string) {
		user := ""
		withLock(func() {
			user = users[c.ID()]
			requestedBy = append(requestedBy, user)
		})
		if user != "admin" {
			c.WriteError("NOPERM no")
			return
		}
		c.WriteRaw([]byte(array(commandRow("get", "+readonly"))))
	})
	for range 3 {
		for _, user := range []string{"weak", "frail", "admin", "late"} {
			c := env.dial()
			c.doExpect(ok, "AUTH", user, "pw")
			c.doExpect("$-1\r\n", "GET", "k")
			c.close()
		}
	}
	withLock(func() {
		if got := strings.TrimSpace(strings.Join(requestedBy, " ")); got != "weak frail admin" {
			t.Errorf("COMMAND was sent by %q, want each user up to admin once", got)
		}
	})
}

// TestServerInfoIsLoadedAfterBusyNode covers a new master that is running a script when holdfast
// first connects to it.
func TestServerInfoIsLoadedAfterBusyNode(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	a.Handle("EVAL", redistest.OK)
	var busy, loaded atomic.Bool
	busy.Store(true)
	unlessBusy := func(reply string) redistest.Handler {
		return func(c *redistest.Conn, args []string) {
			if args[len(args)-1] == "KILL" {
				redistest.OK(c, args)
				return
			}
			if busy.Load() {
				c.WriteError("BUSY running a script")
				return
			}
			if args[0] == "SCRIPT" {
				loaded.Store(true)
			}
			c.WriteRaw([]byte(reply))
		}
	}
	b.Handle("COMMAND", unlessBusy(array(commandRow("get", "+readonly"))))
	b.Handle("SCRIPT", unlessBusy(bulk("sha")))
	b.Handle("GET", unlessBusy(bulk("v")))
	c := env.dial()
	c.doExpect(ok, "EVAL", "return 1", "0")
	env.switchMaster(b.Addr())
	c.doExpect(ok, "SCRIPT", "KILL") // must reach a busy node
	c.doExpect("-BUSY running a script\r\n", "GET", "k")
	busy.Store(false)
	c.doExpect(bulk("v"), "GET", "k")
	if !loaded.Load() {
		t.Error("the script was not loaded")
	}
}

// A connection that was opened while the node was busy must not become a spare, because its next
// client would not wait for the scripts.
func TestScriptsAreLoadedAfterKilledScript(t *testing.T) {
	env, a, b := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Shared })
	a.Handle("EVAL", redistest.OK)
	var killed, loaded atomic.Bool
	b.Handle("SCRIPT", func(c *redistest.Conn, args []string) {
		if args[1] == "KILL" {
			killed.Store(true)
		} else if !killed.Load() {
			c.WriteError("BUSY running a script")
			return
		}
		loaded.Store(args[1] == "LOAD")
		redistest.OK(c, args)
	})
	b.Handle("EVALSHA", func(c *redistest.Conn, args []string) {
		if !loaded.Load() {
			c.WriteError("NOSCRIPT No matching script")
			return
		}
		redistest.OK(c, args)
	})
	c := env.dial()
	c.doExpect(ok, "EVAL", "return 1", "0")
	env.switchMaster(b.Addr())
	c.doExpect(ok, "SCRIPT", "KILL")
	c.doExpect(ok, "EVALSHA", "sha", "0")
}

// A node refuses SCRIPT LOAD while it loads its data, which the probe does not see if it cannot log
// in. No command may reach the node before the scripts.
func TestScriptsAreLoadedAfterLoadingNode(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	a.Handle("EVAL", redistest.OK)
	var attempts atomic.Int32
	b.Handle("COMMAND", func(c *redistest.Conn, _ []string) { c.WriteRaw([]byte(array(commandRow("get", "+readonly")))) })
	b.Handle("SCRIPT", func(c *redistest.Conn, _ []string) {
		if attempts.Add(1) == 1 {
			c.WriteError("LOADING Redis is loading the dataset in memory")
			return
		}
		c.WriteRaw([]byte(bulk("sha")))
	})
	b.Handle("EVALSHA", func(c *redistest.Conn, args []string) {
		if attempts.Load() < 2 {
			c.WriteError("NOSCRIPT No matching script")
			return
		}
		redistest.OK(c, args)
	})
	c := env.dial()
	c.doExpect(ok, "EVAL", "return 1", "0")
	env.switchMaster(b.Addr())
	c.doExpect(ok, "EVALSHA", "sha", "0")
}

// A client may be migrated with its upstream, so the new process needs a command table before its
// first handshake, even if the old one was about to load the table again.
func TestOutdatedCommandTableIsInherited(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	env.dial().doExpect(ok, "SET", "k", "v")
	old := &master{name: "m"}
	for _, info := range env.proxy.ServerInfos() {
		(&Proxy{masters: []*master{old}}).InheritServerInfos(map[string]ServerInfo{"m": info})
	}
	restarted := &sentinel.View{Seq: 1, RunID: "restarted"}
	if !old.server.CanLoad(restarted, "") {
		t.Fatal("the old process does not load the server info of a restarted node")
	}

	next := &master{name: "m"}
	(&Proxy{masters: []*master{next}}).InheritServerInfos((&Proxy{masters: []*master{old}}).ServerInfos())
	if !next.isRepeatable([]byte(encodeCommand("GET k"))) {
		t.Error("the command table is not inherited, so an unanswered read would get -UNCERTAIN")
	}
	if !next.server.CanLoad(restarted, "") {
		t.Error("the new process does not load the server info of the restarted node")
	}
}
